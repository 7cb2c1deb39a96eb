//! Sessions with the same `deliver_url`. The worker processes of a web server behind one port each
//! register it, and then get each other's pushes.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;
use switchboard_directory::Epoch;
use switchboard_push::view::{SessionLoad, View};
use switchboard_runtime::net::http::location_of;

use super::owner_urls::REACH_WITHIN;

/// Names that a warning lists.
const NAMED_MAX: usize = 5;

/// Answer that may have a warning.
#[derive(Serialize)]
pub(super) struct Warned<T> {
    #[serde(flatten)]
    answer: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// Live sessions by the URL that they share with another one.
fn groups(view: &dyn View) -> impl Iterator<Item = Vec<(Epoch, Arc<str>)>> {
    let mut by_url = BTreeMap::<_, Vec<_>>::new();
    for SessionLoad { epoch, session, .. } in view.sessions().value {
        if let Some(url) = &session.addresses.deliver_url {
            by_url
                .entry(location_of(url).to_owned())
                .or_default()
                .push((epoch, Arc::clone(&session.gateway)));
        }
    }
    by_url.into_values().filter(|group| group.len() > 1)
}

/// Sorted names of all gateways that share a URL.
pub(super) fn names(view: &dyn View) -> Vec<String> {
    let mut names: Vec<_> = groups(view)
        .flatten()
        .map(|(_, name)| name.to_string())
        .collect();
    names.sort();
    names
}

/// Adds a warning to the answer that opens a session, if that session shares its URL.
pub(super) async fn warn<T>(view: &dyn View, epoch: Epoch, answer: T) -> Warned<T> {
    // The view needs the new session. A timeout costs only the warning.
    let _ = view.reach(epoch, REACH_WITHIN).await;
    let warning = shared_url_warning(view, epoch);
    Warned { answer, warning }
}

/// Logs and returns the warning, if the session shares its URL.
fn shared_url_warning(view: &dyn View, epoch: Epoch) -> Option<String> {
    let group = groups(view).find(|group| group.iter().any(|(member, _)| *member == epoch))?;
    let others: Vec<_> = group
        .iter()
        .filter(|(member, _)| *member != epoch)
        .map(|(_, name)| &**name)
        .take(NAMED_MAX)
        .collect();
    let others = others.join(", ");

    tracing::warn!(
        epoch,
        others,
        "a new session has the deliver_url of another live one"
    );
    Some(format!(
        "deliver_url: it is also that of {others}, so pushes may reach the wrong process; give \
         each process its own, or use a session stream"
    ))
}
