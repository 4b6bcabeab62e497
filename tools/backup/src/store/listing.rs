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

type Objects<'a> = BoxStream<'a, Result<ObjectMeta>>;

struct Listing<'a> {
    objects: Objects<'a>,
    /// The name after which `objects` should start.
    offset: Option<Path>,
    highest: Option<Path>,
    count: usize,
}

/// Lists the objects below `prefix`, in any order. After a full page, it asks for the rest by name.
pub fn list<'a>(store: &'a dyn ObjectStore, prefix: impl Into<Path>) -> Objects<'a> {
    let prefix = prefix.into();
    complete(store.list(Some(&prefix)), move |offset| store.list_with_offset(Some(&prefix), offset))
}

fn complete<'a>(objects: Objects<'a>, list_after: impl Fn(&Path) -> Objects<'a> + Send + 'a) -> Objects<'a> {
    let first = Listing { objects, offset: None, highest: None, count: 0 };
    stream::try_unfold((first, list_after), |(mut listing, list_after)| async move {
        loop {
            match (listing.objects.try_next().await?, listing.highest.take()) {
                (Some(object), _) if listing.offset.as_ref().is_some_and(|offset| object.location <= *offset) => {
                    return Err(Error::Generic { store: "S3", source: REPEATS_OBJECTS.into() });
                }
                (Some(object), highest) => {
                    (listing.highest, listing.count) = (highest.max(Some(object.location.clone())), listing.count + 1);
                    return Ok(Some((object, (listing, list_after))));
                }
                (None, Some(highest)) if listing.count.is_multiple_of(PAGE_STEP) => {
                    listing = Listing { objects: list_after(&highest), offset: Some(highest), highest: None, count: 0 };
                }
                (None, _) => return Ok(None),
            }
        }
    })
    .boxed()
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::report::Reason;

    async fn store_with(count: usize) -> InMemory {
        let store = InMemory::new();
        for number in 0..count {
            store.put(&format!("{number:04}").into(), "".into()).await.unwrap();
        }
        store
    }

    #[tokio::test]
    async fn listing_without_continuation_token_is_completed() {
        for count in [0, 99, 100, 101, 300, 350] {
            let store = store_with(count).await;
            let page = |objects: Objects<'static>| objects.take(PAGE_STEP).boxed();
            let all = complete(page(store.list(None)), |offset| page(store.list_with_offset(None, offset)));
            assert_eq!(all.try_collect::<Vec<_>>().await.unwrap().len(), count);
        }
    }

    #[tokio::test]
    async fn store_that_always_returns_its_first_page_is_refused() {
        let store = store_with(150).await;
        let first_page = || store.list(None).take(PAGE_STEP).boxed();
        let error = complete(first_page(), |_| first_page()).try_collect::<Vec<_>>().await.unwrap_err();
        assert_eq!(crate::store::reason(&error), Reason::StoreMisconfigured);
    }
}
