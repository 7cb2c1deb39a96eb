//! Preloaded library that records every attempt to connect to an IPv4 address.
//!
//! Each call of `connect` appends a line to the file `CONNECTS_FILE`: the id of the process, a
//! space, and `ip:port`.

use std::ffi::{c_char, c_int, c_uint, c_void};
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::net::Ipv4Addr;
use std::sync::OnceLock;

const AF_INET: u16 = 2;
const RTLD_NEXT: *mut c_void = -1isize as *mut c_void;

unsafe extern "C" {
    fn dlsym(handle: *mut c_void, name: *const c_char) -> *mut c_void;
}

/// First fields of `struct sockaddr_in`.
#[repr(C)]
pub struct SocketAddress {
    family: u16,
    port: [u8; 2],
    ip: [u8; 4],
}

type Connect = unsafe extern "C" fn(c_int, *const SocketAddress, c_uint) -> c_int;

fn record(address: &SocketAddress) {
    static FILE: OnceLock<Option<File>> = OnceLock::new();
    let open = || {
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(std::env::var_os("CONNECTS_FILE")?)
            .ok()
    };
    let Some(mut file) = FILE.get_or_init(open).as_ref() else {
        return;
    };
    let line = format!(
        "{} {}:{}\n",
        std::process::id(),
        Ipv4Addr::from(address.ip),
        u16::from_be_bytes(address.port)
    );
    // One write, so that lines of different processes do not mix.
    let _ = file.write_all(line.as_bytes());
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn connect(
    socket: c_int,
    address: *const SocketAddress,
    length: c_uint,
) -> c_int {
    unsafe {
        if length as usize >= size_of::<SocketAddress>() && (*address).family == AF_INET {
            record(&*address);
        }
        std::mem::transmute::<*mut c_void, Connect>(dlsym(RTLD_NEXT, c"connect".as_ptr()))(
            socket, address, length,
        )
    }
}
