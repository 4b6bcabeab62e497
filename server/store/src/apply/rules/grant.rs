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
            sort(granted, None, Split::InOrder);
        }
    }
}

/// How the partition went that has left a list as its longer part.
#[derive(Clone, Copy, PartialEq)]
enum Split {
    InOrder,
    Reordered,
    Uneven,
}

/// Sorts a list whose last element is new, and orders equal keys as Go's unstable pdqsort does. `floor` is the key
/// before `list`. Go's fallback to heapsort, after four or more uneven splits, is missing.
fn sort(list: &mut [Permission], floor: Option<&Bytes>, split: Split) {
    // For other lengths, Go ends up with an insertion sort.
    if !(13..50).contains(&list.len()) || split == Split::InOrder && list.is_sorted_by_key(|one| &one.key) {
        return list.sort_by(|one, other| one.key.cmp(&other.key));
    }
    if split == Split::Uneven {
        shuffle_middle(list);
    }
    let mut samples = [1, 2, 3].map(|quarter| list.len() / 4 * quarter);
    samples.sort_by_key(|at| &list[*at].key);
    list.swap(0, samples[1]);
    let pivot = list[0].key.clone();
    if floor == Some(&pivot) {
        let (equal, _) = partition(&mut list[1..], |key| *key <= pivot);
        return sort(&mut list[1 + equal..], floor, split);
    }
    let (less, was_partitioned) = partition(&mut list[1..], |key| *key < pivot);
    list.swap(0, less);
    let rest = list.len() - less;
    let split = match was_partitioned {
        _ if less.min(rest) < list.len() / 8 => Split::Uneven,
        true => Split::InOrder,
        false => Split::Reordered,
    };
    let (left, right) = if less < rest { (Split::InOrder, split) } else { (split, Split::InOrder) };
    sort(&mut list[..less], floor, left);
    sort(&mut list[less + 1..], Some(&pivot), right);
}

/// Swaps the three middle elements with others, which a xorshift generator picks.
fn shuffle_middle(list: &mut [Permission]) {
    let (length, middle) = (list.len(), list.len() / 4 * 2);
    let mut random = length;
    for at in middle - 1..=middle + 1 {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        list.swap(at, random % (length + 1).next_power_of_two() % length);
    }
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
