//! A frame's length field: the record's size in the low 56 bits, and the padding's size in the highest byte, whose top
//! bit is set if there is padding.

use crate::protobuf::VARINT_LEN_MAX;

pub(crate) const LENGTH_FIELD_BYTES: usize = 8;

/// The unit of atomic disk writes, so a torn write lacks whole sectors. This is etcd's `minSectorSize`.
pub(crate) const SECTOR_BYTES: u64 = 512;

/// Maximum number of bytes that a frame adds to an entry's data: length field, record fields, entry fields and padding.
pub const FRAME_OVERHEAD_BYTES_MAX: usize =
    LENGTH_FIELD_BYTES + 2 + 6 + 1 + VARINT_LEN_MAX + 2 + 3 * (1 + VARINT_LEN_MAX) + 7;

const LENGTH_MASK: u64 = (1 << 56) - 1;
const PADDED: u64 = 0x80;

/// The content of a length field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Length {
    pub(crate) record_bytes: u64,
    /// From 0 to 7.
    pub(crate) padding_bytes: u64,
}

impl Length {
    pub(crate) fn new(record_bytes: usize) -> Self {
        let record_bytes = record_bytes as u64;
        Self { record_bytes, padding_bytes: record_bytes.wrapping_neg() % 8 }
    }

    pub(crate) fn to_field(self) -> [u8; LENGTH_FIELD_BYTES] {
        let mark = if self.padding_bytes == 0 { 0 } else { PADDED | self.padding_bytes };
        (self.record_bytes | mark << 56).to_le_bytes()
    }

    /// Returns `None` if the padding in the highest byte doesn't fit the record's size.
    pub(crate) fn from_field(field: [u8; LENGTH_FIELD_BYTES]) -> Option<Self> {
        let record_bytes = u64::from_le_bytes(field) & LENGTH_MASK;
        let length = Self { record_bytes, padding_bytes: record_bytes.wrapping_neg() % 8 };
        (length.to_field() == field).then_some(length)
    }

    /// Returns the size of record and padding, without the length field.
    pub(crate) fn body_bytes(self) -> u64 {
        self.record_bytes + self.padding_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_field_encodes_padding_like_etcd() {
        assert_eq!(Length::new(16).to_field(), [16, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Length::new(4).to_field(), [4, 0, 0, 0, 0, 0, 0, 0x84]);
        assert_eq!(Length::new(0x1_0001).to_field(), [1, 0, 1, 0, 0, 0, 0, 0x87]);
    }

    #[test]
    fn length_field_with_wrong_padding_is_rejected() {
        assert_eq!(Length::from_field([16, 0, 0, 0, 0, 0, 0, 0x84]), None);
        assert_eq!(Length::from_field([4, 0, 0, 0, 0, 0, 0, 0]), None);
        assert_eq!(Length::from_field([4, 0, 0, 0, 0, 0, 0, 0xc4]), None);
        assert_eq!(Length::from_field([4, 0, 0, 0, 0, 0, 0, 0x84]), Some(Length::new(4)));
    }
}
