//! Decodes text files in UTF-8, or in UTF-16 with a byte order mark, which PowerShell's `>` writes.

use encoding_rs::UTF_8;

/// A file isn't text in an encoding that we accept.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line} isn't valid {encoding}: save the file as UTF-8")]
pub struct Error {
    line: usize,
    encoding: &'static str,
}

/// Decodes a file and strips its byte order mark (BOM). A file without one is UTF-8.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    // Zero bytes are valid UTF-8, but they come from UTF-16 without a BOM, or from UTF-32.
    match text.find(|character| character == '\0' || is_malformed && character == char::REPLACEMENT_CHARACTER) {
        Some(offset) => Err(Error { line: line_at(text.as_bytes(), offset), encoding: encoding.name() }),
        None => Ok(text.into_owned()),
    }
}

/// Returns the 1-based line number at `offset`. Accepts LF, CRLF and CR line endings.
pub fn line_at(text: &[u8], offset: usize) -> usize {
    let is_end = |at: usize| match text.get(at) {
        Some(b'\n') => true,
        Some(b'\r') => text.get(at + 1) != Some(&b'\n'),
        _ => false,
    };
    1 + (0..offset).filter(|at| is_end(*at)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf8_and_utf16_with_bom_decode() {
        let text = "name: m\u{e9}\r\n# \u{1f642}\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        for (bom, bytes) in [
            (&b""[..], text.as_bytes()),
            (b"\xef\xbb\xbf", text.as_bytes()),
            (b"\xff\xfe", &little),
            (b"\xfe\xff", &big),
        ] {
            assert_eq!(decode(&[bom, bytes].concat()).as_deref(), Ok(text), "{bom:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn error_names_the_first_line_that_is_not_text() {
        for (bytes, line, encoding) in [
            (&b"a: b\r\nc: d\n# r\xe9glage\n"[..], 3, "UTF-8"),
            (b"a\0:\0", 1, "UTF-8"),
            (b"\xff\xfe\n\0\0\xd8\n\0", 2, "UTF-16LE"),
            (b"\xfe\xff\0\n\0", 2, "UTF-16BE"),
            (b"\xff\xfe\0\0n\0\0\0", 1, "UTF-16LE"),
        ] {
            assert_eq!(decode(bytes), Err(Error { line, encoding }), "{bytes:x?}");
        }
    }

    #[test]
    fn line_at_handles_lf_cr_and_crlf() {
        assert_eq!([0, 2, 4, 6].map(|offset| line_at(b"a\nb\rc\r\nd", offset)), [1, 2, 3, 3]);
        assert_eq!(line_at(b"a\nb\rc\r\nd", 7), 4);
    }
}
