//! Values that etcdctl's console shows.

use quorate_console::in_all_forms;

use crate::Verdict;

/// Tests that a value is shown completely, and never as HTML.
pub fn value(input: &[u8]) -> Verdict {
    let forms = in_all_forms(input);
    for (text, page) in &forms {
        let mut pieces = page.split('<');
        let mut plain = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            // The only elements are marks for colours.
            let (mark, rest) = piece.split_once('>').unwrap_or_default();
            assert!(mark == "/span" || mark.starts_with("span class=\""), "{piece:?}");
            plain.push_str(rest);
        }
        let escapes = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#39;", "'"), ("&amp;", "&")];
        let read = escapes.iter().fold(plain, |read, (escape, letter)| read.replace(escape, letter));
        assert_eq!(&read, text);
    }
    // Every value has a form in hex.
    if forms.len() > 1 { Verdict::Taken } else { Verdict::Refused }
}
