//! Bulk-loads a B+tree bottom-up from rows in key order.
//!
//! The nodes have the shapes that bbolt's splits and merges leave: at least [`ELEMENTS_MIN`] elements, and either one
//! page or at most [`UNSPLIT_ELEMENTS_MAX`] elements.

use std::cmp::Reverse;
use std::io::{self, Write};

use super::layout::{BRANCH, ELEMENT_BYTES, ELEMENTS_MIN, HEADER_BYTES, Header, LEAF, PAGE_BYTES};

/// bbolt doesn't split a node with this many elements, whatever its size.
const UNSPLIT_ELEMENTS_MAX: usize = 2 * ELEMENTS_MIN;
/// bbolt addresses a node's data with 31 bits. Only a single row may exceed this.
const DATA_BYTES_MAX: usize = 1 << 30;

/// Appends pages to the file and assigns their numbers.
pub(super) struct Pages<W> {
    pub(super) out: W,
    pub(super) next: u64,
}

/// One level of a tree that is being built. It keeps little more than one node in memory.
#[derive(Default)]
pub(super) struct Tree {
    /// The elements that aren't written yet.
    elements: Vec<Element>,
    /// Their keys and values.
    data: Vec<u8>,
    /// The level above. It exists once this one has written a node.
    parent: Option<Box<Tree>>,
}

struct Element {
    kind: Kind,
    key_bytes: usize,
    /// Where its data ends in [`Tree::data`].
    end: usize,
}

#[derive(Clone, Copy)]
enum Kind {
    Row { flags: u32 },
    Child { page: u64 },
}

impl Tree {
    /// Adds a row. The caller has checked the key order and the sizes.
    pub(super) fn put<W: Write>(
        &mut self,
        pages: &mut Pages<W>,
        flags: u32,
        key: &[u8],
        value: &[u8],
    ) -> io::Result<()> {
        self.push(pages, Kind::Row { flags }, key, value)
    }

    /// Writes the remaining nodes and returns the root's page number. The root of an empty tree is an empty leaf.
    pub(super) fn finish<W: Write>(mut self, pages: &mut Pages<W>) -> io::Result<u64> {
        while !self.is_one_node(self.elements.len()) {
            self.split(pages)?;
        }
        let page = self.write(pages, self.elements.len())?;
        let Some(mut parent) = self.parent.take() else { return Ok(page) };
        parent.push(pages, Kind::Child { page }, &self.data[..self.elements[0].key_bytes], &[])?;
        parent.finish(pages)
    }

    fn push<W: Write>(&mut self, pages: &mut Pages<W>, kind: Kind, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        self.elements.push(Element { kind, key_bytes: key.len(), end: self.data.len() });
        // The newest element is left out, so that a node can be full and still leave two for the next one.
        while !self.is_one_node(self.elements.len() - 1) {
            self.split(pages)?;
        }
        Ok(())
    }

    /// Writes a node of the first elements, and leaves enough for another node.
    fn split<W: Write>(&mut self, pages: &mut Pages<W>) -> io::Result<()> {
        // Prefer full pages, and then few. etcd counts the file's size against its quota: two rows of 4.1 KiB take three
        // pages, but four take only five.
        let rank = |count: &usize| {
            let bytes = self.node_bytes(*count);
            let padded_bytes = bytes.next_multiple_of(PAGE_BYTES);
            (bytes as u64 * 100 / padded_bytes as u64, Reverse(padded_bytes))
        };
        let counts = (ELEMENTS_MIN..=self.elements.len() - ELEMENTS_MIN).filter(|count| self.is_one_node(*count));
        let count = counts.max_by_key(rank).unwrap_or(1);
        let (page, written) = (self.write(pages, count)?, self.data_bytes(count));
        let first_key = &self.data[..self.elements[0].key_bytes];
        self.parent.get_or_insert_default().push(pages, Kind::Child { page }, first_key, &[])?;
        self.data.drain(..written);
        self.elements.drain(..count);
        self.elements.iter_mut().for_each(|element| element.end -= written);
        Ok(())
    }

    /// Returns whether the first `count` elements may share a node.
    fn is_one_node(&self, count: usize) -> bool {
        match count {
            0 | 1 => true,
            ELEMENTS_MIN..=UNSPLIT_ELEMENTS_MAX => self.data_bytes(count) <= DATA_BYTES_MAX,
            _ => self.node_bytes(count) <= PAGE_BYTES,
        }
    }

    fn data_bytes(&self, count: usize) -> usize {
        self.elements[..count].last().map_or(0, |last| last.end)
    }

    fn node_bytes(&self, count: usize) -> usize {
        HEADER_BYTES + count * ELEMENT_BYTES + self.data_bytes(count)
    }

    /// Appends a node of the first `count` elements to the file, and returns its page number.
    fn write<W: Write>(&self, pages: &mut Pages<W>, count: usize) -> io::Result<u64> {
        let (id, used_bytes) = (pages.next, self.node_bytes(count));
        let page_count = used_bytes.div_ceil(PAGE_BYTES);
        let flags = match self.elements.first().map(|first| first.kind) {
            Some(Kind::Child { .. }) => BRANCH,
            Some(Kind::Row { .. }) | None => LEAF,
        };
        let header = Header { id, flags, count: count as u16, overflow: (page_count - 1) as u32 };
        pages.out.write_all(&header.to_bytes())?;

        for (at, &Element { kind, key_bytes, end }) in self.elements[..count].iter().enumerate() {
            let start = self.data_bytes(at);
            // An element stores the distance from itself to its data.
            let position = ((count - at) * ELEMENT_BYTES + start) as u32;
            let fields = match kind {
                Kind::Row { flags } => [flags, position, key_bytes as u32, (end - start - key_bytes) as u32],
                Kind::Child { page } => [position, key_bytes as u32, page as u32, (page >> 32) as u32],
            };
            pages.out.write_all(fields.map(u32::to_le_bytes).as_flattened())?;
        }
        pages.out.write_all(&self.data[..self.data_bytes(count)])?;
        pages.out.write_all(&[0; PAGE_BYTES][..page_count * PAGE_BYTES - used_bytes])?;
        pages.next += page_count as u64;
        Ok(id)
    }
}
