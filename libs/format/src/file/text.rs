//! Decodes text files in UTF-8, or in UTF-16, which PowerShell's `>` writes.

/// Reason why a file can't be read as text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("line {line} isn't UTF-8, but probably {encoding}: save the file as UTF-8")]
    Encoding { line: usize, encoding: &'static str },
    #[error("line {line} isn't valid UTF-16: save the file again, as UTF-8")]
    Utf16 { line: usize },
}

/// Decodes a file and strips its byte order mark (BOM).
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(Error::Encoding { line: 1, encoding: "UTF-32" }),
        [0xff, 0xfe, text @ ..] => from_utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => from_utf16(text, u16::from_be_bytes),
        // Without a BOM, the zero bytes of the first two characters reveal UTF-16 and its byte order.
        [1..=0xff, 0, 1..=0xff, 0, ..] => from_utf16(bytes, u16::from_le_bytes),
        [0, 1..=0xff, 0, 1..=0xff, ..] => from_utf16(bytes, u16::from_be_bytes),
        _ => {
            let text = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            str::from_utf8(text).map(str::to_owned).map_err(|error| Error::Encoding {
                line: line_at(text, error.valid_up_to()),
                encoding: likely_encoding(text),
            })
        }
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

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Error> {
    let (units, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(units.len());
    for decoded in char::decode_utf16(units.iter().map(|bytes| unit(*bytes))) {
        let Ok(character) = decoded else { return Err(Error::Utf16 { line: line_at(text.as_bytes(), text.len()) }) };
        text.push(character);
    }
    match rest.is_empty() {
        true => Ok(text),
        false => Err(Error::Utf16 { line: line_at(text.as_bytes(), text.len()) }),
    }
}

/// Guesses the encoding of bytes that aren't valid UTF-8.
fn likely_encoding(text: &[u8]) -> &'static str {
    let is_kana = |pair: &[u8]| matches!(pair, [0x82 | 0x83, 0x40..=0x7e | 0x80..=0xfc]);
    // In Western languages, non-ASCII letters occur next to ASCII letters.
    let touches_ascii = |pair: &[u8]| match pair {
        [first, second] if first.is_ascii() => first.is_ascii_alphabetic() && !second.is_ascii(),
        [_, second] => second.is_ascii_alphabetic(),
        _ => false,
    };
    let pairs = || text.windows(2);
    let words = || text.split(u8::is_ascii).filter(|word| !word.is_empty());
    if pairs().any(is_kana) {
        "Shift_JIS"
    } else if pairs().any(touches_ascii) || words().all(|word| word.len() == 1) {
        "Windows-1252"
    } else if words().flatten().all(|character| matches!(character, 0xa8 | 0xb8 | 0xc0..)) {
        "Windows-1251"
    } else {
        "GB18030 or EUC-KR"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf8_and_utf16_decode_with_or_without_bom() {
        let text = "name: m\u{e9}\r\n# \u{1f642}\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        for (bom, bytes) in [
            (&b""[..], text.as_bytes()),
            (b"\xef\xbb\xbf", text.as_bytes()),
            (b"\xff\xfe", &little),
            (b"\xfe\xff", &big),
            (b"", &little),
            (b"", &big),
        ] {
            assert_eq!(decode(&[bom, bytes].concat()).as_deref(), Ok(text), "{bom:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode(&[b"\xff\xfe", &little[..little.len() - 5]].concat()), Err(Error::Utf16 { line: 2 }));
        assert_eq!(decode(b"\xff\xfe\n\0\0\xd8\n\0"), Err(Error::Utf16 { line: 2 }));
    }

    #[test]
    fn error_reports_line_and_likely_encoding() {
        for (bytes, encoding) in [
            (&b"r\xe9glage"[..], "Windows-1252"),
            (b"Gr\xf6\xdfe", "Windows-1252"),
            (b"20 \xb0", "Windows-1252"),
            (b"\xcd\xe0\xf1\xf2\xf0\xee\xe9\xea\xe8", "Windows-1251"),
            (b"\xc5\xe4\xd6\xc3\xce\xc4\xbc\xfe", "GB18030 or EUC-KR"),
            (b"\xbc\xb3\xc1\xa4 \xc6\xc4\xc0\xcf", "GB18030 or EUC-KR"),
            (b"\x90\xdd\x92\xe8\x83t\x83@", "Shift_JIS"),
        ] {
            let file = [b"a: b\r\nc: d\n# ", bytes, b"\n"].concat();
            assert_eq!(decode(&file), Err(Error::Encoding { line: 3, encoding }), "{bytes:x?}");
        }
        assert!(matches!(decode(b"\xff\xfe\0\0n\0\0\0"), Err(Error::Encoding { line: 1, encoding: "UTF-32" })));
    }

    #[test]
    fn line_at_handles_lf_cr_and_crlf() {
        assert_eq!([0, 2, 4, 6].map(|offset| line_at(b"a\nb\rc\r\nd", offset)), [1, 2, 3, 3]);
        assert_eq!(line_at(b"a\nb\rc\r\nd", 7), 4);
    }
}
