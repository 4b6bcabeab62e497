//! Builds the response to a range request.

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_proto::{
    EncodedKeyValue,
    served::etcdserverpb::{
        self as pb,
        range_request::{SortOrder, SortTarget},
    },
};

use super::{ReadSource, Selection, selection::SelectedVersion};
use crate::kv::revision::Revision;
use crate::kv::row::{KeyValueRef, parse_row};
use crate::{
    apply::header,
    error::{Error, RequestError},
};

/// Serves a range request. Sorts and filters by the data in the index, and then reads only the rows that the response
/// contains. To sort by value, it must read all rows in the range.
pub(crate) fn range_response(source: &impl ReadSource, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
    range_response_with(source, request, |found| {
        Ok(source.rows(&revisions(&found))?.into_iter().map(EncodedKeyValue::from).collect())
    })
}

/// Like [`range_response`]. Unless the request is for keys only or sorts by value, `read_pairs` reads its pairs.
pub(super) fn range_response_with(
    source: &impl ReadSource,
    request: &pb::RangeRequest,
    read_pairs: impl FnOnce(Vec<SelectedVersion>) -> Result<Vec<EncodedKeyValue>, Error>,
) -> Result<pb::RangeResponse, Error> {
    let now = source.revision();
    let at = if request.revision > 0 { request.revision } else { now };
    if at > now {
        return Err(RequestError::FutureRevision.into());
    }
    if at < source.compacted() {
        return Err(RequestError::Compacted.into());
    }
    let mut selection = Selection::new(request);
    let count = source.select(&mut selection)?;
    let mut response = pb::RangeResponse { header: header(now), kvs: Vec::new(), more: false, count };
    if request.count_only {
        return Ok(response);
    }
    let mut found = selection.into_found();
    let by_value = request.sort_target() == SortTarget::Value;
    let mut rows = Vec::new();
    if by_value {
        rows = rows_sorted_by_value(source, &found, request.sort_order())?;
    } else {
        sort(&mut found, request);
    }
    if let Ok(limit) = usize::try_from(request.limit)
        && limit > 0
        && found.len() > limit
    {
        found.truncate(limit);
        truncate(source, &mut rows, limit)?;
        response.more = true;
    }
    if !by_value {
        source.announce_pairs(&found)?;
    }
    response.kvs = match (request.keys_only, by_value) {
        // As in etcd since release 3.7, this response comes from the index alone. The lease isn't in the index and
        // stays 0.
        (true, false) => found.iter().map(key_only).collect(),
        (true, true) => rows.iter().map(without_value).collect::<Result<_, _>>()?,
        (false, true) => rows.into_iter().map(EncodedKeyValue::from).collect(),
        (false, false) => read_pairs(found)?,
    };
    Ok(response)
}

pub(super) fn revisions(found: &[SelectedVersion]) -> Vec<Revision> {
    found.iter().map(|found| found.version.modified).collect()
}

/// Copies the remaining rows if they are few, because they share their buffers with the others.
fn truncate(source: &impl ReadSource, rows: &mut Vec<Bytes>, limit: usize) -> Result<(), Error> {
    let bytes = |rows: &[Bytes]| rows.iter().map(Bytes::len).sum::<usize>();
    let before = bytes(rows);
    rows.truncate(limit);
    if bytes(rows) < before / 2 {
        source.reserve(bytes(rows))?;
        *rows = rows.iter().map(|row| Bytes::copy_from_slice(row)).collect();
    }
    Ok(())
}

/// Sorts by the requested field. Keys with equal fields stay in key order.
fn sort(found: &mut [SelectedVersion], request: &pb::RangeRequest) {
    let by =
        |field: fn(&SelectedVersion) -> i64| move |a: &SelectedVersion, b: &SelectedVersion| field(a).cmp(&field(b));
    match request.sort_target() {
        SortTarget::Key | SortTarget::Value => {}
        SortTarget::Version => sort_by(found, request.sort_order(), by(|found| found.version.version)),
        SortTarget::Create => sort_by(found, request.sort_order(), by(|found| found.version.created)),
        SortTarget::Mod => sort_by(found, request.sort_order(), by(|found| found.version.modified.main)),
    }
}

fn sort_by<T>(items: &mut [T], order: SortOrder, by: impl Fn(&T, &T) -> Ordering) {
    match order {
        // Without a requested order, the results are sorted in ascending order.
        SortOrder::None | SortOrder::Ascend => items.sort_by(by),
        SortOrder::Descend => items.sort_by(|a, b| by(b, a)),
    }
}

fn rows_sorted_by_value(
    source: &impl ReadSource,
    found: &[SelectedVersion],
    order: SortOrder,
) -> Result<Vec<Bytes>, Error> {
    source.announce_pairs(found)?;
    let unsorted = source.rows(&revisions(found))?;
    // For the list, the sort's buffer, and the pairs of a `keys_only` response.
    source.reserve(found.iter().map(|found| 2 * size_of::<(Bytes, Bytes)>() + found.key.len()).sum())?;
    let mut rows = Vec::with_capacity(found.len());
    for row in unsorted {
        let value = row.slice_ref(parse_row(&row)?.value);
        rows.push((value, row));
    }
    sort_by(&mut rows, order, |a, b| a.0.cmp(&b.0));
    Ok(rows.into_iter().map(|(_, row)| row).collect())
}

fn key_only(found: &SelectedVersion) -> EncodedKeyValue {
    let pair = KeyValueRef {
        key: &found.key,
        create_revision: found.version.created,
        mod_revision: found.version.modified.main,
        version: found.version.version,
        ..KeyValueRef::default()
    };
    pair.encode().into()
}

fn without_value(row: &Bytes) -> Result<EncodedKeyValue, Error> {
    Ok(KeyValueRef { value: &[], ..parse_row(row)? }.encode().into())
}
