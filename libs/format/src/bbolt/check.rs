//! Consistency check, like `bbolt check`: every page must be free or belong to exactly one tree, and all keys must be
//! in order.

use bytes::Bytes;

use super::Error;
use super::layout::{COUNT_OVERFLOW, ELEMENTS_MIN, FREELIST, HEADER_BYTES, Header, NO_FREELIST, u64_at};
use super::reader::{DEPTH_MAX, Page, Reader, Root};

/// Counts the nodes with fewer elements than bbolt leaves in one. Releases up to cec0e9d6 wrote them. Such a file is
/// readable, but etcd should get a copy of its rows from [`Writer`](super::Writer).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnderfullNodes {
    /// bbolt panics when the only child of a branch shrinks.
    pub branches: u64,
    /// Leaves with one row make the file larger than etcd's.
    pub leaves: u64,
}

/// Which pages have been visited, by page number.
struct VisitedPages(Vec<bool>);

/// Placeholder page number for an inline bucket, which lies within its parent's page. Page 0 is a meta page, so no tree
/// uses it.
const INLINE: u64 = 0;

/// A page that is still to be checked, and the range of keys it may hold.
struct PendingPage {
    page: u64,
    depth: usize,
    /// The lowest key allowed.
    from: Option<Bytes>,
    /// Exclusive upper bound of the keys.
    to: Option<Bytes>,
}

impl Reader {
    /// Reads the whole file and returns the first inconsistency.
    pub fn check(&self) -> Result<(), Error> {
        self.check_balance().map(drop)
    }

    /// Like [`Reader::check`], and also counts the underfull nodes.
    pub fn check_balance(&self) -> Result<UnderfullNodes, Error> {
        let mut underfull = UnderfullNodes::default();
        let pages = usize::try_from(self.pages()).map_err(|_| Error::Invalid)?;
        let mut visited = VisitedPages(vec![false; pages]);
        visited.mark(0, 1)?;
        visited.mark(1, 1)?;
        self.check_freelist(&mut visited)?;

        let mut pending = vec![PendingPage { page: self.meta.root, depth: 0, from: None, to: None }];
        while let Some(next) = pending.pop() {
            let page = self.page(next.page)?;
            if next.depth == DEPTH_MAX {
                return Err(page.corrupt("the tree is too deep"));
            }
            visited.mark(next.page, u64::from(page.header.overflow) + 1)?;
            check_page(&page, &next, &mut pending)?;
            if page.len() < ELEMENTS_MIN {
                let is_root = next.from.is_none();
                underfull.branches += u64::from(!page.is_leaf());
                underfull.leaves += u64::from(page.is_leaf() && !is_root);
            }
        }
        match visited.0.iter().position(|visited| !visited) {
            Some(page) if self.meta.freelist != NO_FREELIST => {
                Err(Error::Damaged { page: page as u64, reason: "neither reachable nor free" })
            }
            _ => Ok(underfull),
        }
    }

    fn check_freelist(&self, visited: &mut VisitedPages) -> Result<(), Error> {
        if self.meta.freelist == NO_FREELIST {
            return Ok(());
        }
        let id = self.meta.freelist;
        let corrupt = |reason| Error::Damaged { page: id, reason };
        let bytes = self.page_bytes(id)?;
        let header = Header::parse(&bytes)
            .filter(|header| header.flags == FREELIST)
            .ok_or_else(|| corrupt("not a list of free pages"))?;
        visited.mark(id, u64::from(header.overflow) + 1)?;
        let (start, count) = match header.count {
            COUNT_OVERFLOW => (HEADER_BYTES + 8, u64_at(&bytes, HEADER_BYTES).ok_or_else(|| corrupt("too short"))?),
            count => (HEADER_BYTES, u64::from(count)),
        };
        let capacity = (bytes.len() - start) as u64 / 8;
        if count > capacity {
            return Err(corrupt("its count is too high"));
        }
        for at in 0..count as usize {
            let free = u64_at(&bytes, start + 8 * at).ok_or_else(|| corrupt("too short"))?;
            visited.mark(free, 1)?;
        }
        Ok(())
    }
}

fn check_page(page: &Page, bounds: &PendingPage, pending: &mut Vec<PendingPage>) -> Result<(), Error> {
    let outside = |key: &Bytes| {
        bounds.from.as_ref().is_some_and(|from| key < from) || bounds.to.as_ref().is_some_and(|to| key >= to)
    };
    let mut last: Option<Bytes> = None;
    for at in 0..page.len() {
        let (key, children) = match page.is_leaf() {
            false => {
                let (key, child) = page.child(at)?;
                let to = if at + 1 < page.len() { Some(page.child(at + 1)?.0) } else { bounds.to.clone() };
                let child = PendingPage { page: child, depth: bounds.depth + 1, from: Some(key.clone()), to };
                (key, Some(child))
            }
            true => {
                let row = page.row(at)?;
                let child = match row.is_bucket {
                    // bbolt never writes a bucket within an inline bucket. Accepting them would let a malicious file
                    // cause unbounded recursion.
                    true if bounds.page == INLINE => return Err(page.corrupt("a bucket within an inline bucket")),
                    true => match Root::parse(row.value, page.header.id)? {
                        Root::Page(root) => {
                            Some(PendingPage { page: root, depth: bounds.depth + 1, from: None, to: None })
                        }
                        Root::Inline(inline) => {
                            check_page(
                                &inline,
                                &PendingPage { page: INLINE, depth: DEPTH_MAX, from: None, to: None },
                                &mut Vec::new(),
                            )?;
                            None
                        }
                    },
                    false => None,
                };
                (row.key, child)
            }
        };
        if last.as_ref().is_some_and(|last| *last >= key) || outside(&key) {
            return Err(page.corrupt("keys out of order"));
        }
        last = Some(key);
        pending.extend(children);
    }
    Ok(())
}

impl VisitedPages {
    fn mark(&mut self, page: u64, pages: u64) -> Result<(), Error> {
        for page in page..page.saturating_add(pages) {
            match usize::try_from(page).ok().and_then(|page| self.0.get_mut(page)) {
                None => return Err(Error::Damaged { page, reason: "outside of the file" }),
                Some(true) => return Err(Error::Damaged { page, reason: "used twice" }),
                Some(visited) => *visited = true,
            }
        }
        Ok(())
    }
}
