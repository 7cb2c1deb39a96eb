//! Count of system calls, by `strace`.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{PTracer, Pid, Signal, kill_process, set_ptracer};

/// Counts the system calls of this thread during `work`. Waits for events do not count: their
/// number depends on the speed of the other side.
pub(super) fn of_this_thread(strace: &Path, work: impl FnOnce()) -> u64 {
    // Only kernels with Yama know this permission, and need it.
    let _ = set_ptracer(PTracer::Any);
    let thread = rustix::thread::gettid().as_raw_nonzero().to_string();
    let flags = [
        "--summary-only",
        "--summary-columns=calls",
        "--trace=!/^epoll_p?wait",
        "--attach",
        &thread,
    ];
    let mut tracer = Command::new(strace)
        .args(flags)
        .env("LC_ALL", "C")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut output, mut report) = (BufReader::new(tracer.stderr.take().unwrap()), String::new());
    output.read_line(&mut report).unwrap();
    assert!(report.trim_end().ends_with("attached"), "{report}");
    work();
    kill_process(Pid::from_child(&tracer), Signal::INT).unwrap();
    output.read_to_string(&mut report).unwrap();
    tracer.wait().unwrap();
    report
        .lines()
        .find_map(|line| line.strip_suffix(" total")?.trim().parse().ok())
        .expect("a line with the total")
}
