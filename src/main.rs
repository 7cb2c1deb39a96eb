//! The program `switchboard`: starts the async runtime and runs the command line.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use switchboard_runtime::{log_queue, platform, threads};

/// Allocator that takes less CPU time than that of the C library.
#[cfg(all(feature = "mimalloc", target_os = "linux"))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

// SAFETY: mimalloc declares this function so, and permits calls from any thread at any time.
#[cfg(all(feature = "mimalloc", target_os = "linux"))]
#[expect(unsafe_code, reason = "the allocator has no safe interface for it")]
unsafe extern "C" {
    /// Gives the freed memory of this thread back. Otherwise only later allocations do that.
    safe fn mi_collect(force: bool);
}

/// Longest wait for blocking threads at the end of the process. A stalled disk must not keep a
/// process alive.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Longest wait at the end of the process for a reader of the log that takes no line.
const LOG_PATIENCE: Duration = Duration::from_secs(5);

/// Limits the lookup of host names to the two sources that a static glibc contains. For others in
/// `nsswitch.conf`, it would load modules of the machine, and those of another glibc can crash it.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
#[expect(unsafe_code, reason = "glibc has no safe interface for it")]
fn use_builtin_resolvers() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: `nss.h` declares it so. Both strings end with NUL, and no other thread runs.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
}

fn main() -> ExitCode {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    use_builtin_resolvers();

    platform::disable_huge_pages();
    #[cfg(all(feature = "mimalloc", target_os = "linux"))]
    threads::tidy_with(|| mi_collect(false));

    let arguments: Vec<OsString> = std::env::args_os().collect();
    switchboard_program::process_list::hide_secrets(&arguments);

    match threads::runtime().build() {
        Ok(runtime) => {
            let code = runtime.block_on(switchboard_program::command_line::run(arguments));
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
            log_queue::flush(LOG_PATIENCE);
            code
        }
        Err(error) => {
            eprintln!("switchboard: can't start: {error}");
            ExitCode::FAILURE
        }
    }
}
