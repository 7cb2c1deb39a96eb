//! Behaviour of the processes: none may panic, end by itself, fail to recover from a fault, lose
//! acknowledged entries, or receive a frame that it can't decode. No server may report a broken
//! promise.

use std::path::Path;

use serde_json::Value;

use crate::history::History;
use crate::run::nemesis::{OLD_COPY, VIOLATION};
use crate::server::BROKEN_PROMISE;
use crate::verdict::{Anomaly, CheckResult};

/// Text of a panic message.
const PANIC: &str = "panicked at";

/// Text of the warning about a frame that a process could not decode.
pub const UNDECODABLE: &str = "a frame can't be decoded";

/// Text of a leader's error about a member whose log went backwards.
pub const LOST_ENTRIES: &str = "has lost entries that it acknowledged";

/// Checks the violations that the nemesis recorded, and the logs in the folder of the run.
pub fn check(history: &History, folder: &Path) -> CheckResult {
    let mut anomalies = Vec::new();
    for event in history.events.iter().filter(|event| event.f == VIOLATION) {
        let what = event
            .value
            .as_str()
            .map_or_else(|| event.value.to_string(), str::to_owned);
        anomalies.push(Anomaly {
            name: "misbehaved process".to_owned(),
            what,
            events: vec![event.index],
        });
    }
    let mut signs = vec![
        (PANIC, "panic"),
        (UNDECODABLE, "undecodable frame"),
        (BROKEN_PROMISE, BROKEN_PROMISE),
    ];
    // A node on an old copy has lost entries, and its leader is right to say so.
    if history.faults().iter().all(|fault| fault.f() != OLD_COPY) {
        signs.push((LOST_ENTRIES, "lost entries"));
    }
    let (mut logs, mut lines) = (0_u64, 0_u64);
    for file in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = file.path();
        if path.extension().is_none_or(|extension| extension != "log") {
            continue;
        }
        let text = std::fs::read(&path).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let name = file.file_name().to_string_lossy().into_owned();
        logs += 1;
        lines += text.lines().count() as u64;
        for (sign, kind) in signs.iter().copied() {
            for line in text.lines().filter(|line| line.contains(sign)) {
                anomalies.push(Anomaly {
                    name: kind.to_owned(),
                    what: format!("{name}: {line}"),
                    events: Vec::new(),
                });
            }
        }
    }
    let summary = match anomalies.len() {
        0 => format!(
            "No process panicked, ended by itself, stayed away or misread a frame; {logs} logs were read."
        ),
        count => format!(
            "{count} times a process panicked, ended by itself, or did not do what it must."
        ),
    };
    let checked = CheckResult::new("processes", &[], summary, anomalies);
    checked
        .figure("logs", Value::from(logs))
        .figure("log_lines", Value::from(lines))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::history::{Kind, Recorder};
    use crate::verdict::Verdict;

    #[test]
    fn panics_and_violations_are_anomalies() {
        let folder = tempfile::tempdir().unwrap();
        let recorder = Recorder::default();
        std::fs::write(folder.path().join("node-1.log"), "INFO all is well\n").unwrap();
        std::fs::write(folder.path().join("history.jsonl"), "panicked at\n").unwrap();
        let checked = check(&recorder.history(), folder.path());
        assert_eq!(
            (checked.verdict, &checked.figures["logs"]),
            (Verdict::Valid, &json!(1))
        );
        recorder.fault(Kind::Info, VIOLATION, json!("node-2 did not come back"));
        std::fs::write(
            folder.path().join("node-1.log"),
            "thread 'main' panicked at src/main.rs:1:1:\nwhy\n",
        )
        .unwrap();
        let checked = check(&recorder.history(), folder.path());
        assert_eq!(
            (checked.verdict, checked.anomalies.len()),
            (Verdict::Invalid, 2)
        );
        assert!(
            checked.anomalies[0].what.contains("node-2")
                && checked.anomalies[1].what.contains("node-1.log")
        );
    }

    #[test]
    fn a_frame_that_is_not_decoded_is_an_anomaly() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(
            folder.path().join("gw-1.log"),
            format!("WARN {UNDECODABLE} stream=watch\n"),
        )
        .unwrap();
        let checked = check(&History::default(), folder.path());
        assert_eq!(
            (checked.verdict, checked.anomalies[0].name.as_str()),
            (Verdict::Invalid, "undecodable frame")
        );
    }
}
