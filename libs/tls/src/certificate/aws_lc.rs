//! FFI to AWS-LC's X.509 verifier. [`verify`] checks signatures, validity periods, key usages, CA constraints and
//! policies, and rejects unknown critical extensions.

use std::ffi::{CStr, c_int, c_long, c_uint, c_ulong};
use std::ptr::{self, NonNull};

use aws_lc_sys as lc;

use super::rejection::Role;

/// Maximum number of intermediates in a chain. It bounds the work that a malicious peer can cause.
const MAX_INTERMEDIATES: c_int = 10;
/// As in Go, any trusted certificate is a trust anchor even if it isn't self-signed, and policies are checked.
const FLAGS: c_int = lc::X509_V_FLAG_PARTIAL_CHAIN | lc::X509_V_FLAG_POLICY_CHECK;

/// Owning pointer to an AWS-LC object, which is freed on drop.
pub struct Owned<T> {
    object: NonNull<T>,
    free: unsafe extern "C" fn(*mut T),
}

pub type X509Handle = Owned<lc::X509>;

#[derive(Debug)]
pub struct VerifyError {
    /// One of the constants `X509_V_ERR_…`.
    pub code: c_int,
    /// Index of the offending certificate in the list passed to [`verify`], if known.
    pub index: Option<usize>,
}

impl<T> Owned<T> {
    /// Returns `None` for a null pointer, by which AWS-LC reports a failure.
    ///
    /// # Safety
    ///
    /// The object must be valid and have no other owner, and `free` must be the function that frees it.
    unsafe fn new(object: *mut T, free: unsafe extern "C" fn(*mut T)) -> Option<Self> {
        NonNull::new(object).map(|object| Self { object, free })
    }

    fn get(&self) -> *mut T {
        self.object.as_ptr()
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: the caller of `new` guarantees that the object is valid and has no other owner.
        unsafe { (self.free)(self.get()) }
    }
}

impl X509Handle {
    /// Parses DER. Returns `None` if the certificate or an extension that AWS-LC knows is malformed, or if other bytes
    /// follow.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let mut end = der.as_ptr();
        let len = c_long::try_from(der.len()).ok()?;
        // SAFETY: `len` bytes can be read from `end`, which the function moves to the end of the certificate. It
        // returns a new object.
        let object = unsafe { Self::new(lc::d2i_X509(ptr::null_mut(), &raw mut end, len), lc::X509_free) };
        // SAFETY: the object is valid.
        let flags = |object: &Self| unsafe { lc::X509_get_extension_flags(object.get()) }.cast_signed();
        object.filter(|object| end == der.as_ptr_range().end && flags(object) & lc::EXFLAG_INVALID == 0)
    }

    /// Returns true if the extended key usage permits this role or is absent.
    pub fn permits_role(&self, side: Role) -> bool {
        let role = match side {
            Role::Server => lc::XKU_SSL_SERVER,
            Role::Client => lc::XKU_SSL_CLIENT,
        };
        // SAFETY: the object is valid. Without a restriction, all bits of the result are set.
        let purposes = unsafe { lc::X509_get_extended_key_usage(self.get()) };
        purposes.cast_signed() & (role | lc::XKU_ANYEKU) != 0
    }

    /// Returns true if this is the issuer of `other` by name, but lacks the key usage `keyCertSign`.
    pub fn lacks_cert_sign_for(&self, other: &Self) -> bool {
        // SAFETY: both objects are valid.
        let code = unsafe { lc::X509_check_issued(self.get(), other.get()) };
        code == lc::X509_V_ERR_KEYUSAGE_NO_CERTSIGN
    }
}

/// Verifies a chain at Unix time `now`. `list` holds the leaf, then candidate intermediates in any order, then a
/// trusted CA.
pub fn verify(list: &[&X509Handle], now: i64) -> Result<(), VerifyError> {
    try_verify(list, now, false).or_else(|_| try_verify(list, now, true))
}

fn try_verify(list: &[&X509Handle], now: i64, ignore_akid: bool) -> Result<(), VerifyError> {
    const SETUP_FAILED: VerifyError = VerifyError { code: lc::X509_V_ERR_OUT_OF_MEM, index: None };
    let [certificate, intermediates @ .., ca] = list else { return Err(SETUP_FAILED) };
    // SAFETY: these functions return new objects, each with the function that frees it.
    let (store, others, policies, context) = unsafe {
        (
            Owned::new(lc::X509_STORE_new(), lc::X509_STORE_free).ok_or(SETUP_FAILED)?,
            Owned::new(lc::OPENSSL_sk_new_null(), lc::OPENSSL_sk_free).ok_or(SETUP_FAILED)?,
            Owned::new(lc::OPENSSL_sk_new_null(), lc::OPENSSL_sk_free).ok_or(SETUP_FAILED)?,
            Owned::new(lc::X509_STORE_CTX_new(), lc::X509_STORE_CTX_free).ok_or(SETUP_FAILED)?,
        )
    };
    // SAFETY: all objects are valid until the end of this function, and only the context refers to the others. All
    // lists of AWS-LC are `OPENSSL_STACK`s; their other types exist only for C's compiler.
    unsafe {
        let is_prepared = intermediates.iter().all(|one| lc::OPENSSL_sk_push(others.get(), one.get().cast()) != 0)
            && lc::X509_STORE_add_cert(store.get(), ca.get()) == 1
            && lc::X509_STORE_CTX_init(context.get(), store.get(), certificate.get(), others.get().cast()) == 1;
        if !is_prepared {
            return Err(SETUP_FAILED);
        }
        let settings = lc::X509_STORE_CTX_get0_param(context.get());
        lc::X509_VERIFY_PARAM_set_flags(settings, FLAGS as c_ulong);
        lc::X509_VERIFY_PARAM_set_depth(settings, MAX_INTERMEDIATES);
        lc::X509_VERIFY_PARAM_set_time_posix(settings, now);
        // An empty list means any policy. Without a list, AWS-LC rejects every chain in which a CA requires a policy.
        if lc::X509_VERIFY_PARAM_set1_policies(settings, policies.get().cast()) != 1 {
            return Err(SETUP_FAILED);
        }
        // The CN isn't a host name, so DNS name constraints don't apply to it.
        lc::X509_VERIFY_PARAM_set_hostflags(settings, lc::X509_CHECK_FLAG_NEVER_CHECK_SUBJECT as c_uint);
        if ignore_akid {
            lc::X509_VERIFY_PARAM_set_flags(settings, lc::X509_V_FLAG_CB_ISSUER_CHECK as c_ulong);
            lc::X509_STORE_CTX_set_verify_cb(context.get(), Some(ignore_akid_mismatch));
        }
        if lc::X509_verify_cert(context.get()) != 1 {
            let faulty = lc::X509_STORE_CTX_get_current_cert(context.get());
            let index = list.iter().position(|one| one.get() == faulty);
            return Err(VerifyError { code: lc::X509_STORE_CTX_get_error(context.get()), index });
        }
        // AWS-LC doesn't enforce the path length constraint of a self-issued CA.
        let length = lc::OPENSSL_sk_num(lc::X509_STORE_CTX_get0_chain(context.get()).cast());
        match usize::try_from(lc::X509_get_pathlen(ca.get())) {
            Ok(max) if length.saturating_sub(2) > max => {
                Err(VerifyError { code: lc::X509_V_ERR_PATH_LENGTH_EXCEEDED, index: Some(list.len() - 1) })
            }
            // A negative path length means no limit.
            _ => Ok(()),
        }
    }
}

/// Verification callback that accepts a certificate whose Authority Key Identifier (AKID) doesn't match its CA. This
/// happens after a CA is renewed with the same key, which changes its serial number and possibly its key identifier. As
/// in Go, the signature must still be valid.
unsafe extern "C" fn ignore_akid_mismatch(is_accepted: c_int, context: *mut lc::X509_STORE_CTX) -> c_int {
    // SAFETY: AWS-LC passes its own context.
    unsafe {
        match lc::X509_STORE_CTX_get_error(context) {
            lc::X509_V_ERR_AKID_SKID_MISMATCH | lc::X509_V_ERR_AKID_ISSUER_SERIAL_MISMATCH => {
                // Clear the error, or a later callback could see it again and accept an unrelated failure.
                lc::X509_STORE_CTX_set_error(context, lc::X509_V_OK);
                1
            }
            _ => is_accepted,
        }
    }
}

/// Returns AWS-LC's message for an error code.
pub fn error_string(code: c_int) -> String {
    // SAFETY: the function returns a static C string for every code.
    let text = unsafe { CStr::from_ptr(lc::X509_verify_cert_error_string(c_long::from(code))) };
    text.to_string_lossy().into_owned()
}
