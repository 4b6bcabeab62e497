//! The Import page. `console.js` reads the file and uploads it in chunks.

use bytes::Bytes;

use crate::html::{Html, html};
use crate::link::Link;
use crate::text;

pub(crate) fn import(prefix: &Bytes) -> Html {
    html!(
        "<div class=\"head\"><div><h1>Import keys</h1><p class=\"muted\">The file has a JSON object on each line, as \
         Export writes it: <code>{}</code></p></div></div><section class=\"card\"><form class=\"body\" \
         data-import=\"import\"><label>File<input type=\"file\" required data-first></label><label class=\"check\">\
         <input type=\"checkbox\" name=\"replace\">overwrite existing keys</label><p \
         role=\"status\" data-result>Nothing is written until you confirm the preview.</p><progress max=\"1\" \
         value=\"0\" hidden></progress><div class=\"row\"><button class=\"primary\">Preview</button><button \
         type=\"button\" class=\"primary danger\" data-write hidden>Import</button><a class=\"button\" href=\"{}\">\
         Cancel</a></div></form></section>",
        "{\"key\": \"/a\", \"value\": \"1\"}",
        Link::to("keys").with("prefix", prefix)
    )
}

/// Returns the file stem for an export of `prefix`.
pub(crate) fn file_name(prefix: &[u8]) -> String {
    let sanitize = |ch: char| if ch.is_ascii_alphanumeric() || ch == '.' { ch } else { '-' };
    let name: String = text::printable(prefix).chars().map(sanitize).take(60).collect();
    let name = name.trim_matches('-');
    if name.is_empty() { "keys".to_owned() } else { name.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn export_file_is_named_after_prefix() {
        assert_eq!(file_name(b"/app/config.jsonl"), "app-config.jsonl");
        assert_eq!(file_name(b""), "keys");
        assert_eq!(file_name(b"\"\r\n"), "r-n");
    }
}
