use bytes::Bytes;

/// Returns the first key after all keys with this prefix. There is no such key if the prefix has only 0xff bytes: then it
/// returns etcd's end of an open range.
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
    fn a_prefix_ends_before_the_next_key_of_its_length() {
        for (prefix, end) in [(&b"a"[..], &b"b"[..]), (b"a\xff", b"b"), (b"\xff\xff", b"\0"), (b"/a/", b"/a0")] {
            assert_eq!(prefix_end(prefix), end);
        }
    }
}
