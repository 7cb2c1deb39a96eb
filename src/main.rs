//! The program `switchboard`: starts the async runtime and runs the command line.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

/// Allocator that takes less CPU time than that of the C library.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Longest wait for blocking threads at the end of the process. A stalled disk must not keep a
/// process alive.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

fn main() -> ExitCode {
    // A huge page is resident as a whole, which doubles the memory of many small objects. A kernel
    // without the option has no such pages.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    let arguments: Vec<OsString> = std::env::args_os().collect();
    switchboard::process_list::hide_secrets(&arguments);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    match runtime {
        Ok(runtime) => {
            let code = runtime.block_on(switchboard::command_line::run(arguments));
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
            code
        }
        Err(error) => {
            eprintln!("switchboard: can't start: {error}");
            ExitCode::FAILURE
        }
    }
}
