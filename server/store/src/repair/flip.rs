//! Finds the flipped bit that gave a block a wrong XXH3 hash, without hashing the whole block for each of its bits.
//!
//! XXH3 adds up 64-bit numbers in eight lanes and scrambles each lane after every 1024 bytes. A bit affects only two
//! lanes, so only these two are calculated again. For a block of 1 MiB, this takes seconds instead of minutes.

use twox_hash::XxHash3_64;

const LANES: usize = 8;
const STRIPE_BYTES: usize = 8 * LANES;
const CHUNK_BYTES: usize = 16 * STRIPE_BYTES;
/// XXH3 uses a different algorithm for inputs shorter than this.
const LONG_BYTES: usize = 241;

/// Offsets in XXH3's secret at which the keys for each part of the hash begin.
const SCRAMBLE: usize = 128;
const LAST_STRIPE: usize = 121;
const MERGE: usize = 11;

const INITIAL_LANES: [u64; LANES] = [
    0xc2b2_ae3d,
    0x9e37_79b1_85eb_ca87,
    0xc2b2_ae3d_27d4_eb4f,
    0x1656_67b1_9e37_79f9,
    0x85eb_ca77_c2b2_ae63,
    0x85eb_ca77,
    0x27d4_eb2f_1656_67c5,
    0x9e37_79b1,
];

/// Returns the first bit whose flip gives `block` a hash for which `is_valid` returns true. Leaves `block` unchanged.
pub fn find(block: &mut [u8], is_valid: impl Fn(u64) -> bool) -> Option<usize> {
    if block.len() < LONG_BYTES {
        return brute_force(block, 0, &is_valid);
    }
    // XXH3 hashes 64-byte stripes, and the last stripe may overlap the previous one. The incremental search can't
    // handle that, so bits in the last stripe are tested by rehashing the whole block.
    let last = (block.len() - STRIPE_BYTES) / 8 * 8;
    let accumulators = Accumulators::new(block);
    (0..last / 8)
        .find_map(|word| accumulators.flip(block, word, &is_valid))
        .or_else(|| brute_force(block, last, &is_valid))
}

fn brute_force(block: &mut [u8], from: usize, is_valid: &impl Fn(u64) -> bool) -> Option<usize> {
    (from * 8..block.len() * 8).find(|bit| {
        block[bit / 8] ^= 1 << (bit % 8);
        let is_found = is_valid(XxHash3_64::oneshot(block));
        block[bit / 8] ^= 1 << (bit % 8);
        is_found
    })
}

fn word(bytes: &[u8], at: usize) -> u64 {
    bytes[at..].first_chunk().copied().map_or(0, u64::from_le_bytes)
}

fn product(value: u64, key: u64) -> u64 {
    let keyed = value ^ key;
    (keyed & 0xffff_ffff).wrapping_mul(keyed >> 32)
}

fn scramble(lane: u64, key: u64) -> u64 {
    (lane ^ (lane >> 47) ^ key).wrapping_mul(0x9e37_79b1)
}

struct Accumulators {
    secret: Box<[u8]>,
    /// For each 1024-byte chunk of input, the amount that it adds to each of XXH3's eight accumulators (lanes).
    added: Vec<[u64; LANES]>,
    /// XXH3's eight accumulators after each 1024-byte chunk of input, before XXH3's scramble step mixes their bits.
    after: Vec<[u64; LANES]>,
}

impl Accumulators {
    fn new(block: &[u8]) -> Self {
        let secret = XxHash3_64::new().into_secret();
        let chunks = (block.len() - 1) / CHUNK_BYTES + 1;
        let mut added = vec![[0_u64; LANES]; chunks];
        let mut add = |chunk: usize, from: usize, keys: usize| {
            for lane in 0..LANES {
                let value = word(block, from + 8 * lane);
                let accumulators = &mut added[chunk];
                accumulators[lane ^ 1] = accumulators[lane ^ 1].wrapping_add(value);
                accumulators[lane] = accumulators[lane].wrapping_add(product(value, word(&secret, keys + 8 * lane)));
            }
        };
        for from in (0..block.len() - 1).step_by(STRIPE_BYTES).filter(|from| from + STRIPE_BYTES < block.len()) {
            add(from / CHUNK_BYTES, from, from % CHUNK_BYTES / 8);
        }
        add(chunks - 1, block.len() - STRIPE_BYTES, LAST_STRIPE);
        let mut lanes = INITIAL_LANES;
        let mut after = Vec::with_capacity(chunks);
        for (chunk, added) in added.iter().enumerate() {
            for (lane, value) in lanes.iter_mut().enumerate() {
                let before = if chunk == 0 { *value } else { scramble(*value, word(&secret, SCRAMBLE + 8 * lane)) };
                *value = before.wrapping_add(added[lane]);
            }
            after.push(lanes);
        }
        Self { secret, added, after }
    }

    /// Tries to flip each bit of the 64-bit word at position `number`. Returns the position in `block` of the bit that
    /// was found.
    fn flip(&self, block: &[u8], number: usize, is_valid: &impl Fn(u64) -> bool) -> Option<usize> {
        let (at, chunk, lane) = (8 * number, 8 * number / CHUNK_BYTES, number % LANES);
        let (value, key) = (word(block, at), word(&self.secret, at % CHUNK_BYTES / STRIPE_BYTES * 8 + 8 * lane));
        let (mut own, mut adjacent) = ([self.after[chunk][lane]; 64], [self.after[chunk][lane ^ 1]; 64]);
        for bit in 0..64 {
            let flipped = value ^ (1 << bit);
            own[bit] = own[bit].wrapping_add(product(flipped, key)).wrapping_sub(product(value, key));
            adjacent[bit] = adjacent[bit].wrapping_add(flipped).wrapping_sub(value);
        }
        for (lane, values) in [(lane, &mut own), (lane ^ 1, &mut adjacent)] {
            let key = word(&self.secret, SCRAMBLE + 8 * lane);
            for added in &self.added[chunk + 1..] {
                for value in values.iter_mut() {
                    *value = scramble(*value, key).wrapping_add(added[lane]);
                }
            }
        }
        let mut lanes = self.after.last().copied().unwrap_or(INITIAL_LANES);
        let found = (0..64).find(|&bit| {
            (lanes[lane], lanes[lane ^ 1]) = (own[bit], adjacent[bit]);
            is_valid(self.merge(&lanes, block.len()))
        })?;
        Some(8 * at + found)
    }

    fn merge(&self, lanes: &[u64; LANES], bytes: usize) -> u64 {
        let start = (bytes as u64).wrapping_mul(INITIAL_LANES[1]);
        let hash = (0..LANES).step_by(2).fold(start, |hash, lane| {
            let keyed = |lane: usize| u128::from(lanes[lane] ^ word(&self.secret, MERGE + 8 * lane));
            let product = keyed(lane) * keyed(lane + 1);
            hash.wrapping_add(product as u64 ^ (product >> 64) as u64)
        });
        let hash = (hash ^ (hash >> 37)).wrapping_mul(0x1656_6791_9e37_79f9);
        hash ^ (hash >> 32)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn finds_flipped_bit_in_block_of_any_size(
            mut block in proptest::collection::vec(any::<u8>(), 1..5000),
            bit: prop::sample::Index,
        ) {
            let (expected, bit) = (XxHash3_64::oneshot(&block), bit.index(8 * block.len()));
            block[bit / 8] ^= 1 << (bit % 8);
            let flipped = block.clone();
            prop_assert_eq!(find(&mut block, |hash| hash == expected), Some(bit));
            prop_assert_eq!(block, flipped);
        }
    }

    #[test]
    fn finds_flipped_bit_at_stripe_and_chunk_boundaries() {
        for bytes in [1, 240, 241, 255, 256, 257, 1023, 1024, 1025, 1088, 1089, 2048, 2049, 3072] {
            let mut block: Vec<u8> = (0..bytes).map(|at| (at * 31 % 251) as u8).collect();
            let expected = XxHash3_64::oneshot(&block);
            for bit in [0, 4 * bytes, 8 * bytes - 1] {
                block[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(find(&mut block, |hash| hash == expected), Some(bit), "{bytes} bytes");
                block[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }
}
