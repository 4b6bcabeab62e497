use bytes::Bytes;

/// Returns the `range_end` that covers all keys with this prefix. If the prefix has only 0xff bytes, that is etcd's
/// open range end, a zero byte.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end.into()
        }
        None => Bytes::from_static(b"\0"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_end_increments_last_byte_below_0xff() {
        for (prefix, end) in [(&b"a"[..], &b"b"[..]), (b"a\xff", b"b"), (b"\xff\xff", b"\0"), (b"/a/", b"/a0")] {
            assert_eq!(prefix_end(prefix), end);
        }
    }
}
