//! Standard metrics of a process (`process_…`), read from `/proc`.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use rustix::process::{Resource, getrlimit};
use switchboard_runtime::threads;

/// Ticks per second of the times in `/proc`, fixed by the interface of Linux.
const TICKS: f64 = 100.0;

/// Prefixes under which each metric is published: the standard, and the one of all other metrics.
const PREFIXES: [&str; 2] = ["", "switchboard_"];

const CPU_SECONDS: &str = "process_cpu_seconds_total";

/// Gauge without a standard name.
const TASKS: &str = "switchboard_process_tasks";

/// Gauges with their units and help texts.
const GAUGES: [(&str, Unit, &str); 7] = [
    ("process_open_fds", Unit::Count, "Number of open file descriptors."),
    ("process_max_fds", Unit::Count, "Maximum number of open file descriptors."),
    ("process_virtual_memory_bytes", Unit::Bytes, "Virtual memory size in bytes."),
    ("process_virtual_memory_max_bytes", Unit::Bytes, "Maximum amount of virtual memory available in bytes."),
    ("process_resident_memory_bytes", Unit::Bytes, "Resident memory size in bytes."),
    ("process_start_time_seconds", Unit::Seconds, "Start time of the process since unix epoch in seconds."),
    ("process_threads", Unit::Count, "Number of OS threads in the process."),
];

/// Publishes the help texts.
pub(crate) fn describe() {
    describe_counter!(CPU_SECONDS, Unit::Seconds, "Total user and system CPU time spent in seconds.");
    describe_gauge!(TASKS, Unit::Count, "Unfinished async tasks of the process.");
    for (name, unit, help) in GAUGES {
        describe_gauge!(name, unit, help);
    }
}

/// Updates the metrics. One that can't be read keeps its value.
pub(crate) fn collect() {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let (stat, status) = (read("/proc/self/stat"), read("/proc/self/status"));
    if let Some(seconds) = cpu_seconds(&stat) {
        // A counter has whole numbers.
        PREFIXES.iter().for_each(|prefix| counter!(format!("{prefix}{CPU_SECONDS}")).absolute(seconds as u64));
    }
    gauge!(TASKS).set(threads::alive_tasks() as f64);
    let kib = |name| field(&status, name).map(|kib| kib * 1024);
    // Unlimited resources are 0.
    let limit = |resource| Some(getrlimit(resource).current.unwrap_or(0));
    let values = [
        std::fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64),
        limit(Resource::Nofile),
        kib("VmSize:"),
        limit(Resource::As),
        kib("VmRSS:"),
        started(&stat, &read("/proc/stat")),
        field(&status, "Threads:"),
    ];
    for ((name, ..), value) in GAUGES.iter().zip(values) {
        if let Some(value) = value {
            PREFIXES.iter().for_each(|prefix| gauge!(format!("{prefix}{name}")).set(value as f64));
        }
    }
}

/// Time of the `nth` field of a `stat` file, counted from 1, in seconds. The second field is a name
/// in parentheses, which may contain anything.
fn seconds(stat: &str, nth: usize) -> Option<f64> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let ticks: u64 = rest.split_whitespace().nth(nth - 3)?.parse().ok()?;
    Some(ticks as f64 / TICKS)
}

/// User and system time.
fn cpu_seconds(stat: &str) -> Option<f64> {
    Some(seconds(stat, 14)? + seconds(stat, 15)?)
}

/// Start of the process, in seconds since 1970.
fn started(stat: &str, system: &str) -> Option<u64> {
    Some(field(system, "btime")? + seconds(stat, 22)? as u64)
}

/// Number after a name at the beginning of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_behind_a_name_with_parentheses() {
        let stat = "7 (a) b (c)) S 1 7 7 0 -1 4194560 1 0 0 0 250 50 0 0 20 0 9 0 12345 1000 50";
        assert_eq!((cpu_seconds(stat), started(stat, "cpu 1 2\nbtime 1900000000\n")), (Some(3.0), Some(1_900_000_123)));
        assert_eq!((cpu_seconds(""), started("7 (a", "btime 1")), (None, None));
        assert_eq!(field("VmSize:\t 12 kB\nVmRSS:\t  7 kB\n", "VmRSS:"), Some(7));
    }
}
