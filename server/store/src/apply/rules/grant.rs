//! How etcd adds a permission to a role.

use bytes::Bytes;
use quorate_proto::authpb::Permission;

/// Only the first permission with the same key can be updated; otherwise the role gets another one. So the order of
/// equal keys determines what later grants do.
pub fn grant(granted: &mut Vec<Permission>, permission: Permission) {
    match granted.iter_mut().find(|first| first.key == permission.key) {
        Some(first) if first.range_end == permission.range_end => first.perm_type = permission.perm_type,
        _ => {
            granted.push(permission);
            sort(granted, None, true);
        }
    }
}

/// Sorts a list whose last element is new, and orders equal keys as Go's unstable pdqsort does. `floor` is the key
/// before `list`. The shuffle after a very uneven split is missing, because it depends on the Go release.
fn sort(list: &mut [Permission], floor: Option<&Bytes>, may_be_sorted: bool) {
    // For other lengths, Go ends up with an insertion sort.
    if !(13..50).contains(&list.len()) || may_be_sorted && list.is_sorted_by_key(|one| &one.key) {
        return list.sort_by(|one, other| one.key.cmp(&other.key));
    }
    let mut samples = [1, 2, 3].map(|quarter| list.len() / 4 * quarter);
    samples.sort_by_key(|at| &list[*at].key);
    list.swap(0, samples[1]);
    let pivot = list[0].key.clone();
    if floor == Some(&pivot) {
        let (equal, _) = partition(&mut list[1..], |key| *key <= pivot);
        return sort(&mut list[1 + equal..], floor, may_be_sorted);
    }
    let (less, was_partitioned) = partition(&mut list[1..], |key| *key < pivot);
    list.swap(0, less);
    let is_left_shorter = less < list.len() - less;
    sort(&mut list[..less], floor, was_partitioned || is_left_shorter);
    sort(&mut list[less + 1..], Some(&pivot), was_partitioned || !is_left_shorter);
}

/// Hoare's partition. Returns the length of the left part, and whether nothing had to move.
fn partition(list: &mut [Permission], is_left: impl Fn(&Bytes) -> bool) -> (usize, bool) {
    let count = list.iter().filter(|one| is_left(&one.key)).count();
    let (left, right) = list.split_at_mut(count);
    let was_partitioned = left.iter().all(|one| is_left(&one.key));
    let from_left = left.iter_mut().filter(|one| !is_left(&one.key));
    let from_right = right.iter_mut().rev().filter(|one| is_left(&one.key));
    from_left.zip(from_right).for_each(|(one, other)| std::mem::swap(one, other));
    (count, was_partitioned)
}
