//! Shows bytes as `hexdump -C` does.

use std::fmt::Write;

const LINE_BYTES: usize = 16;

pub(super) fn dump(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() * 5);
    for (number, line) in bytes.chunks(LINE_BYTES).enumerate() {
        let digits: Vec<String> = line.iter().map(|byte| format!("{byte:02x}")).collect();
        let chars =
            line.iter().map(|byte| if byte.is_ascii_graphic() || *byte == b' ' { char::from(*byte) } else { '.' });
        // Writing to a string can't fail.
        let _ = writeln!(
            out,
            "{:08x}  {:<width$}  {}",
            number * LINE_BYTES,
            digits.join(" "),
            chars.collect::<String>(),
            width = LINE_BYTES * 3 - 1,
        );
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_dump_has_sixteen_bytes_per_line() {
        let dump = dump(b"0123456789abcdef\0\xff z");
        let expected = "00000000  30 31 32 33 34 35 36 37 38 39 61 62 63 64 65 66  0123456789abcdef\n00000010  00 ff 20 \
                      7a                                      .. z\n";
        assert_eq!(dump, expected);
    }
}
