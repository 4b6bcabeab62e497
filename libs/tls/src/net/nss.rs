//! glibc NSS configuration for statically linked binaries.

#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
use std::ffi::{CStr, c_char, c_int};

/// Restricts host lookups to `/etc/hosts` and DNS, and user lookups to `/etc/passwd`, regardless of
/// `/etc/nsswitch.conf`. Other NSS services are shared libraries of the host, and a static binary may crash when it
/// loads one built for another glibc version.
///
/// Call this before spawning threads. It does nothing in a dynamically linked binary.
pub fn disable_nss_modules() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    configure(&[(c"hosts", c"files dns"), (c"passwd", c"files")]);
}

/// Sets the services of each NSS database.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
fn configure(rules: &[(&CStr, &CStr)]) {
    unsafe extern "C" {
        // Declared in glibc's `nss.h`, but missing from the libc crate.
        fn __nss_configure_lookup(kind: *const c_char, services: *const c_char) -> c_int;
    }
    for (kind, services) in rules {
        // SAFETY: both strings are NUL-terminated, and glibc copies what it retains.
        let _is_set = unsafe { __nss_configure_lookup(kind.as_ptr(), services.as_ptr()) };
    }
}

#[cfg(all(test, target_env = "gnu", target_feature = "crt-static"))]
mod tests {
    use std::net::ToSocketAddrs;

    use super::*;

    #[test]
    fn host_lookup_ignores_configured_nss_modules() {
        let is_known = || ("localhost", 1).to_socket_addrs().is_ok();
        configure(&[(c"hosts", c"absent [UNAVAIL=return]")]);
        assert!(!is_known());
        disable_nss_modules();
        assert!(is_known());
    }
}
