//! Parts of the sentences in findings about servers.

use super::groups::{Group, UNNAMED};
use crate::diagnosis::phrases::{counted, quoted};

/// Time up to now, rounded up, such as `the last 2 minutes`.
pub(super) fn last(ms: u64) -> String {
    match ms.div_ceil(60_000) {
        0 | 1 => "the last minute".to_owned(),
        minutes => format!("the last {minutes} minutes"),
    }
}

/// Words that follow "servers", such as ` of chat in the app shop`.
pub(super) fn of_group(group: &Group<'_>) -> String {
    let name = match &*group.name {
        UNNAMED => String::new(),
        name => format!(" of {}", quoted(name)),
    };
    match &group.app {
        Some(app) => format!("{name} in the app {}", quoted(app)),
        None => name,
    }
}

/// Subject with the form of a verb that fits it, such as `4 servers of chat are`.
pub(super) fn servers(count: usize, group: &Group<'_>, [one, many]: [&str; 2]) -> String {
    let verb = if count == 1 { one } else { many };
    let servers = counted(count as u64, "server");
    format!("{servers}{} {verb}", of_group(group))
}
