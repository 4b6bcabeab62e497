//! Fuzz target for value rendering in etcdctl's web console.

use quorate_console::render_all_formats;

use crate::Verdict;

/// Checks that every rendering of a value is complete and HTML-escaped (no XSS).
pub fn value(input: &[u8]) -> Verdict {
    let formats = render_all_formats(input);
    for (text, html) in &formats {
        let mut pieces = html.split('<');
        let mut plain = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            // The only tags allowed are spans for syntax highlighting.
            let (tag, rest) = piece.split_once('>').unwrap_or_default();
            assert!(tag == "/span" || tag.starts_with("span class=\""), "{piece:?}");
            plain.push_str(rest);
        }
        let escapes = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#39;", "'"), ("&amp;", "&")];
        let unescaped =
            escapes.iter().fold(plain, |unescaped, (escape, character)| unescaped.replace(escape, character));
        assert_eq!(&unescaped, text);
    }
    // The hex view works for any bytes, so it proves nothing. The input counts as accepted only if the console can also
    // show it in another format, such as JSON.
    if formats.len() > 1 { Verdict::Accepted } else { Verdict::Rejected }
}
