//! Preloaded library that resolves the host name `IP.test` to the address `IP`.
//!
//! While the file `NAMES_GONE_FILE` exists, no such name resolves.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::path::Path;

const EAI_NONAME: c_int = -2;
const RTLD_NEXT: *mut c_void = -1isize as *mut c_void;

unsafe extern "C" {
    fn dlsym(handle: *mut c_void, name: *const c_char) -> *mut c_void;
}

type Resolve =
    unsafe extern "C" fn(*const c_char, *const c_char, *const c_void, *mut c_void) -> c_int;

#[unsafe(no_mangle)]
pub unsafe extern "C" fn getaddrinfo(
    name: *const c_char,
    service: *const c_char,
    hints: *const c_void,
    result: *mut c_void,
) -> c_int {
    unsafe {
        let resolve: Resolve = std::mem::transmute(dlsym(RTLD_NEXT, c"getaddrinfo".as_ptr()));
        let text = if name.is_null() {
            c""
        } else {
            CStr::from_ptr(name)
        };
        let Some(ip) = text.to_bytes().strip_suffix(b".test") else {
            return resolve(name, service, hints, result);
        };

        if std::env::var_os("NAMES_GONE_FILE").is_some_and(|file| Path::new(&file).exists()) {
            return EAI_NONAME;
        }
        let ip = CString::new(ip).expect("a part of a C string has no NUL");
        resolve(ip.as_ptr(), service, hints, result)
    }
}
