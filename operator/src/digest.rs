//! Short hashes for detecting changes to desired objects.

use quorate_format::hex;
use sha2::{Digest, Sha256};

/// Returns the first eight bytes of the SHA-256, in hexadecimal. This is enough to notice changes, but not to rule out
/// deliberate collisions.
pub fn short(text: impl AsRef<[u8]>) -> String {
    hex(&Sha256::digest(text)[..8])
}
