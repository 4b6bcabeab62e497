//! Fuzz target for value rendering in etcdctl's web console.

use quorate_console::render_all_formats;

use crate::Verdict;

/// Checks that every rendering of a value is complete and HTML-escaped (no XSS).
pub fn value(input: &[u8]) -> Verdict {
    let forms = render_all_formats(input);
    for (text, page) in &forms {
        let mut pieces = page.split('<');
        let mut plain = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            // The only tags allowed are spans for syntax highlighting.
            let (mark, rest) = piece.split_once('>').unwrap_or_default();
            assert!(mark == "/span" || mark.starts_with("span class=\""), "{piece:?}");
            plain.push_str(rest);
        }
        let escapes = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#39;", "'"), ("&amp;", "&")];
        let read = escapes.iter().fold(plain, |read, (escape, letter)| read.replace(escape, letter));
        assert_eq!(&read, text);
    }
    // Every value can be rendered as hex, so only a second format counts as accepted.
    if forms.len() > 1 { Verdict::Taken } else { Verdict::Refused }
}
