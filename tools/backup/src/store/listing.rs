//! Lists objects, and notices a listing that was cut short.
//!
//! Some S3-compatible services send no continuation token, which the client takes for the end of the listing. The
//! newest changes sort last, so a restore would leave them out without seeing a gap.

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{Error, ObjectMeta, ObjectStore, Result};

/// The page sizes of all known services are multiples of this.
const PAGE_STEP: usize = 100;

pub(super) const REPEATS_OBJECTS: &str = "the store lists only the first page of its objects";

struct Listing<'a> {
    objects: BoxStream<'a, Result<ObjectMeta>>,
    /// The name after which `objects` should start.
    offset: Option<Path>,
    highest: Option<Path>,
    count: usize,
}

/// Lists the objects below `prefix`, in any order. After a full page, it asks for the rest by name.
pub fn list<'a>(store: &'a dyn ObjectStore, prefix: impl Into<Path>) -> BoxStream<'a, Result<ObjectMeta>> {
    let prefix = prefix.into();
    let first = Listing { objects: store.list(Some(&prefix)), offset: None, highest: None, count: 0 };
    stream::try_unfold((first, prefix), move |(mut listing, prefix)| async move {
        loop {
            match (listing.objects.try_next().await?, listing.highest.take()) {
                (Some(object), _) if listing.offset.as_ref().is_some_and(|offset| object.location <= *offset) => {
                    return Err(Error::Generic { store: "S3", source: REPEATS_OBJECTS.into() });
                }
                (Some(object), highest) => {
                    (listing.highest, listing.count) = (highest.max(Some(object.location.clone())), listing.count + 1);
                    return Ok(Some((object, (listing, prefix))));
                }
                (None, Some(highest)) if listing.count.is_multiple_of(PAGE_STEP) => {
                    let objects = store.list_with_offset(Some(&prefix), &highest);
                    listing = Listing { objects, offset: Some(highest), highest: None, count: 0 };
                }
                (None, _) => return Ok(None),
            }
        }
    })
    .boxed()
}
