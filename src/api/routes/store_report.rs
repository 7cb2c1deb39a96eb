//! State and room of the message store, for `GET /v1/message-store`.

use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_push::storage::store::{MessageStore, state_of};
use switchboard_wire::http::{MessageStoreReport, StoreEngine, StoreState};
use switchboard_wire::stored::Usage;

/// Asks the store, and adds the answer or its absence to a report that names the store.
pub(super) async fn complete(
    report: &mut MessageStoreReport,
    store: &dyn MessageStore,
    within: Duration,
) {
    let holder = match report.place.engine {
        Some(StoreEngine::Redis) => "Redis",
        _ => "the leader of the directory",
    };

    let Ok(usage) = Deadline::after(within).limit(store.usage()).await else {
        let ms = within.as_millis();
        report.state = Some(StoreState::Unknown);
        report.message = Some(format!(
            "{holder} serves the message store, and did not answer within {ms} ms; check that it runs, and look at its \
             disk and at the network to it"
        ));
        return;
    };

    report.state = Some(state_of(&usage));
    report.message = match usage {
        Ok(Some(Usage {
            bytes,
            bytes_max,
            refusal,
            full_apps,
        })) => {
            report.bytes = Some(bytes);
            report.bytes_max = bytes_max;
            report.full_apps = full_apps;
            refusal.or_else(|| shares_refusal(&report.full_apps))
        }
        Ok(None) => Some(String::from(
            "Redis answers, but its INFO does not show used_memory",
        )),
        Err(error) => Some(error.to_string()),
    };
}

fn shares_refusal(apps: &[String]) -> Option<String> {
    let remedy = "lower the limits of their message rules, or delete streams; `switchboard messages streams` lists the largest";
    (!apps.is_empty()).then(|| {
        format!(
            "these apps have filled their shares of the store: {}; {remedy}",
            apps.join(", ")
        )
    })
}
