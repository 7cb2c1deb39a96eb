//! Calls and names that only some files may use.

/// Which code a rule looks at.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Where {
    /// Everything that is shipped; tests and benchmarks may.
    Shipped,
    /// Tests only.
    Tests,
    /// Everything.
    All,
}

/// A word that has one home, or none.
pub(crate) struct Word {
    pub(crate) words: &'static [&'static str],
    pub(crate) code: Where,
    pub(crate) homes: &'static [&'static str],
    pub(crate) why: &'static str,
}

/// The failure tests act from outside, on real time and real sockets.
pub(crate) const JEPSEN: &str = "jepsen/";

/// Home of the calls that only Linux has.
pub(crate) const LINUX: &str = "src/runtime/platform/linux.rs";

pub(crate) const WORDS: [Word; 15] = [
    Word {
        words: &[
            "Boottime",
            "os::linux",
            "rustix::thread",
            "set_tcp_notsent_lowat",
            "set_tcp_user_timeout",
        ],
        code: Where::Shipped,
        // The SDK does not depend on the runtime.
        homes: &[LINUX, "src/client/clock.rs", JEPSEN],
        why: "a call that only Linux has needs a variant for macOS in src/runtime/platform",
    },
    Word {
        words: &["fsync(", "fdatasync(", "sync_file_range("],
        code: Where::Shipped,
        homes: &[JEPSEN],
        why: "on macOS, only sync_all and sync_data of a File empty the cache of the disk",
    },
    Word {
        words: &["DefaultHasher", "to_ne_bytes", "from_ne_bytes"],
        code: Where::Shipped,
        // These two indexes stay in memory, and no output depends on their order.
        homes: &[
            "src/directory/users.rs",
            "src/node/changes/user_index.rs",
            JEPSEN,
        ],
        why: "a value that is stored or sent must not depend on the version of Rust, or on the processor",
    },
    Word {
        words: &["std::time::Instant", "SystemTime", "UNIX_EPOCH"],
        code: Where::Shipped,
        homes: &["src/runtime/clock.rs", JEPSEN],
        why: "time goes through tokio's clock and src/runtime/clock.rs, so that it can be paused and simulated",
    },
    Word {
        words: &[
            "TcpListener",
            "TcpStream",
            "TcpSocket",
            "UdpSocket",
            "UnixStream",
            "UnixListener",
        ],
        code: Where::Shipped,
        // The SDK runs in programs of others, so no simulator stands in.
        homes: &["src/runtime/net/", "src/client/registry/dial.rs", JEPSEN],
        why: "every socket is opened by src/runtime/net, so that a simulator can stand in there",
    },
    Word {
        words: &[
            "fastrand",
            "rand::",
            "getrandom",
            "std::hash::RandomState",
            "BuildHasher, RandomState",
        ],
        code: Where::Shipped,
        // `ring` blinds RSA signatures with random numbers, which do not show in the result.
        homes: &[
            "src/runtime/random.rs",
            "src/client/random.rs",
            "src/gateway/tokens/signatures.rs",
            JEPSEN,
        ],
        why: "every choice comes from the one seeded source, so that a run can be repeated",
    },
    Word {
        words: &["openraft", "raft_log", "sled::"],
        code: Where::All,
        homes: &["raft/"],
        why: "the log engine is known to raft/ alone, so that its next version costs one crate",
    },
    Word {
        words: &["switchboard_raft"],
        code: Where::All,
        homes: &["src/node/", "raft/", JEPSEN],
        why: "only a directory node stands on the log",
    },
    Word {
        words: &[".unwrap()", "todo!", "unimplemented!", "dbg!"],
        code: Where::Shipped,
        homes: &[],
        why: "what is believed is said with expect, and nothing is left for later",
    },
    Word {
        words: &["println!", "eprintln!", "print!", "eprint!"],
        code: Where::Shipped,
        homes: &[
            "src/program/cli/",
            "src/program/roles/",
            "src/program/command_line.rs",
            "src/main.rs",
            JEPSEN,
        ],
        why: "a process logs; only what a person has typed prints",
    },
    Word {
        words: &[
            "tokio::spawn",
            "task::spawn(",
            "task::spawn_local",
            "mem::forget",
        ],
        code: Where::Shipped,
        homes: &[],
        why: "whoever spawns owns: tasks live in a set of their parent",
    },
    Word {
        words: &[
            "thread::spawn",
            "thread::Builder",
            "spawn_blocking",
            "block_in_place",
        ],
        code: Where::Shipped,
        homes: &[JEPSEN],
        why: "threads and blocking calls can't be simulated",
    },
    Word {
        words: &["thread::sleep", "process::exit", "process::abort"],
        code: Where::All,
        homes: &[],
        why: "a worker never sleeps, and a process ends by returning from main",
    },
    Word {
        words: &["timeout(", "timeout_at("],
        code: Where::Shipped,
        homes: &["src/deadline/", "raft/src/runtime.rs", JEPSEN],
        why: "a wait ends by a Deadline, which does not begin anew when a loop or a select! comes round",
    },
    Word {
        words: &["sleep("],
        code: Where::Tests,
        // The test kit pauses between two checks of a condition, and `let_pass` waits with a
        // reason. A benchmark keeps a pace, and looks again and again at processes.
        homes: &[
            "tests/kit/",
            "tests/cluster/harness/time.rs",
            "raft/tests/it/harness.rs",
            "benches/",
        ],
        why: "a test waits for a condition with a deadline, by the test kit, or pauses the clock",
    },
];
