//! etcd's simple tokens. They are assigned through Raft, so every member knows them. As in etcd, they don't survive a
//! restart.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

/// Maximum number of tokens. If there are more, the oldest is removed, and its user must authenticate again.
const MAX_TOKENS: usize = 100_000;
/// Value of [`Token::used_ms`] before the first use of the token or the first call of [`Tokens::expire`].
const UNUSED: u64 = 0;

/// The valid tokens on this member. Callers supply the current time in milliseconds, which must be above 0.
#[derive(Debug, Default)]
pub struct Tokens(RwLock<BTreeMap<u64, Token>>);

#[derive(Debug)]
struct Token {
    value: String,
    user: String,
    used_ms: AtomicU64,
}

impl Tokens {
    /// Returns the Raft index of the entry that assigned a token, or under etcd's rules the index before it. Tokens have
    /// the format `<prefix>.<index>`.
    pub fn index(value: &str) -> Option<u64> {
        value.rsplit_once('.')?.1.parse().ok()
    }

    /// Creates a token for `user` and returns it.
    pub(crate) fn assign(&self, prefix: &str, index: u64, user: &str) -> String {
        let value = format!("{prefix}.{index}");
        let mut tokens = self.0.write();
        let token = Token { value: value.clone(), user: user.to_owned(), used_ms: AtomicU64::new(UNUSED) };
        tokens.insert(index, token);
        if tokens.len() > MAX_TOKENS {
            tokens.pop_first();
        }
        value
    }

    /// Returns the user to whom the token belongs, and records that it was used at `now_ms`.
    pub fn user(&self, value: &str, now_ms: u64) -> Option<String> {
        let tokens = self.0.read();
        let token = tokens.get(&Self::index(value)?).filter(|token| token.value == value)?;
        token.used_ms.store(now_ms, Ordering::Relaxed);
        Some(token.user.clone())
    }

    /// Removes the tokens that weren't used for `ttl_ms`.
    pub fn expire(&self, now_ms: u64, ttl_ms: u64) {
        self.0.write().retain(|_, token| {
            // The TTL of a token that was never used starts at the first call of this method.
            let first = token.used_ms.compare_exchange(UNUSED, now_ms, Ordering::Relaxed, Ordering::Relaxed);
            first.err().is_none_or(|used_ms| now_ms.saturating_sub(used_ms) < ttl_ms)
        });
    }

    pub fn is_empty(&self) -> bool {
        self.0.read().is_empty()
    }

    pub(crate) fn invalidate_user(&self, user: &str) {
        self.0.write().retain(|_, token| token.user != user);
    }

    pub(crate) fn invalidate_all(&self) {
        self.0.write().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_expires_after_idle_ttl() {
        let tokens = Tokens::default();
        let value = tokens.assign("abc", 7, "alice");
        assert_eq!((value.as_str(), Tokens::index(&value)), ("abc.7", Some(7)));
        tokens.expire(100, 50);
        tokens.expire(149, 50);
        assert_eq!(tokens.user(&value, 149).as_deref(), Some("alice"));
        tokens.expire(198, 50);
        assert_eq!(tokens.user(&value, 198).as_deref(), Some("alice"));
        tokens.expire(248, 50);
        assert_eq!(tokens.user(&value, 248), None);
    }

    #[test]
    fn token_lookup_requires_exact_match() {
        let tokens = Tokens::default();
        tokens.assign("abc", 7, "alice");
        for wrong in ["", ".7", "abd.7", "abc.8", "abc", "abc.7x", "abc.07", "x.abc.7"] {
            assert_eq!(tokens.user(wrong, 1), None, "{wrong}");
        }
    }

    #[test]
    fn invalidating_user_keeps_tokens_of_other_users() {
        let tokens = Tokens::default();
        let (one, two, other) =
            (tokens.assign("a", 1, "alice"), tokens.assign("b", 2, "alice"), tokens.assign("c", 3, "bob"));
        tokens.invalidate_user("alice");
        assert_eq!((tokens.user(&one, 1), tokens.user(&two, 1)), (None, None));
        assert!(tokens.user(&other, 1).is_some());
    }

    #[test]
    fn oldest_token_is_evicted_at_capacity() {
        let tokens = Tokens::default();
        let values: Vec<String> = (0..=MAX_TOKENS as u64).map(|index| tokens.assign("t", index, "u")).collect();
        assert_eq!(tokens.user(&values[0], 1), None);
        assert!(tokens.user(&values[1], 1).is_some());
    }
}
