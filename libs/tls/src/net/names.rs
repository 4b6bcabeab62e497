//! How a static program looks up names.

#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
use std::ffi::{CStr, c_char, c_int};

/// Makes the program look up hosts in `/etc/hosts` and with name servers, and users in `/etc/passwd`, whatever `/etc/nsswitch.conf` says.
/// Other services are libraries of the machine. A static program has a C library of its own, and may crash when it loads a library that
/// belongs to another version. Programs call this before they start threads. It has no effect on a program with shared libraries.
pub fn look_up_without_libraries() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    configure(&[(c"hosts", c"files dns"), (c"passwd", c"files")]);
}

/// Sets the services for each kind of name.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
fn configure(rules: &[(&CStr, &CStr)]) {
    unsafe extern "C" {
        // The C library declares it in `nss.h`. The crate libc lacks it.
        fn __nss_configure_lookup(kind: *const c_char, services: *const c_char) -> c_int;
    }
    for (kind, services) in rules {
        // SAFETY: both texts end with a zero byte, and the C library copies what it keeps.
        let _is_set = unsafe { __nss_configure_lookup(kind.as_ptr(), services.as_ptr()) };
    }
}

#[cfg(all(test, target_env = "gnu", target_feature = "crt-static"))]
mod tests {
    use std::net::ToSocketAddrs;

    use super::*;

    #[test]
    fn a_library_of_the_machine_is_not_asked() {
        let is_known = || ("localhost", 1).to_socket_addrs().is_ok();
        configure(&[(c"hosts", c"absent [UNAVAIL=return]")]);
        assert!(!is_known());
        look_up_without_libraries();
        assert!(is_known());
    }
}
