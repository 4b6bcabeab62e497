//! Shortens rustc's proofs of `Send` and `Sync`.

/// Implements `Send` and `Sync` for a newtype, and fails to compile unless its field has both.
///
/// rustc otherwise walks all types behind the newtype again in every `#[async_trait]` method that holds it.
#[macro_export]
macro_rules! send_and_sync {
    ($newtype:ident) => {
        const _: fn($newtype) = |$newtype(field)| {
            fn check(_: impl Send + Sync) {}
            check(field);
        };
        // SAFETY: The constant above proves that the only field is `Send`.
        unsafe impl Send for $newtype {}
        // SAFETY: The constant above proves that the only field is `Sync`.
        unsafe impl Sync for $newtype {}
    };
}
