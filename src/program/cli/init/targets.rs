//! Scrape targets for Prometheus, in the format of its `file_sd_configs`.

use serde_json::json;

use super::processes::Process;

/// Name of the file, in `--dir`.
pub(super) const TARGETS: &str = "targets.yaml";

/// Start of the only line that a later run changes.
const LIST: &str = "- targets: [";

/// Text of a new file. Most clusters have the default name, so the label has the first node, too.
pub(super) fn text(cluster: &str, processes: &[Process]) -> String {
    let first = processes
        .first()
        .map(|node| node.instance_name(&node.host))
        .unwrap_or_default();

    let lines = [
        String::from(
            "# Targets for Prometheus. Edits stay: a later `switchboard init` changes only `targets`.",
        ),
        list(processes),
        String::from("  labels:"),
        String::from(
            "    # Alerts and the dashboard tell the clusters of one Prometheus apart by this label.",
        ),
        format!("    namespace: {}", json!(format!("{cluster}-{first}"))),
    ];
    lines.join("\n") + "\n"
}

/// Text of an existing file with the current targets; `None` unless one line has the whole list.
pub(super) fn updated(text: &str, processes: &[Process]) -> Option<String> {
    let mut lists = text
        .lines()
        .filter(|line| line.starts_with(LIST) && line.trim_end().ends_with(']'));
    let only = lists.next()?;
    if lists.next().is_some() {
        return None;
    }

    Some(text.replace(only, &list(processes)))
}

fn list(processes: &[Process]) -> String {
    let apis: Vec<String> = processes
        .iter()
        .map(|process| json!(process.address(process.api_port())).to_string())
        .collect();
    format!("{LIST}{}]", apis.join(", "))
}
