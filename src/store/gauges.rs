//! Gauges of the store's state and room. Each process asks the store itself, so that an alert needs
//! no pushes, and also finds a single process that is cut off or lacks the URL of Redis.

use std::sync::Arc;
use std::time::Duration;

use metrics::gauge;
use switchboard_directory::StoreChoice;
use switchboard_push::storage::store::state_of;
use switchboard_push::view::View;
use switchboard_runtime::{clock, random};
use switchboard_wire::http::StoreState;
use switchboard_wire::stored::{StoreError, Usage};
use tokio::time::sleep;

/// Interval between two questions to the store.
const EVERY: Duration = Duration::from_secs(2);

/// Keeps the gauges up to date. They begin with the first message rule. After the removal of the
/// last one no push needs the store, and no state is shown.
pub(crate) async fn keep_updated<F>(process: Arc<str>, view: Arc<dyn View>, usage: impl Fn() -> F)
where
    F: Future<Output = Result<Option<Usage>, StoreError>>,
{
    let mut shown = None;
    loop {
        let rules = view.message_rules();
        let is_used = rules.apps().any(|app| !app.rules.is_empty());
        let name = |store: StoreChoice| {
            if store.is_external {
                "redis"
            } else {
                "embedded"
            }
        };
        let engine = rules.store().filter(|_| is_used).map(name);
        if let Some(former) = shown.take_if(|former| Some(*former) != engine) {
            show(&process, former, None, None);
        }

        if let Some(engine) = engine {
            let usage = usage().await;
            let ratio = usage
                .as_ref()
                .ok()
                .and_then(Option::as_ref)
                .and_then(used_ratio);
            show(&process, engine, Some(state_of(&usage)), ratio);
            shown = Some(engine);
            sleep(random::jittered(EVERY, 0.2)).await;
            continue;
        }

        clock::rest_tick().await;
    }
}

/// Used part of the limit, if there is one.
pub(crate) fn used_ratio(usage: &Usage) -> Option<f64> {
    usage
        .bytes_max
        .map(|bytes_max| usage.bytes as f64 / bytes_max as f64)
}

fn show(process: &Arc<str>, engine: &'static str, current: Option<StoreState>, ratio: Option<f64>) {
    for state in StoreState::ALL {
        gauge!("switchboard_store_state", "process" => Arc::clone(process), "state" => state.name())
            .set(u8::from(current == Some(state)));
    }
    gauge!("switchboard_store_used_ratio", "process" => Arc::clone(process), "engine" => engine)
        .set(ratio.unwrap_or(f64::NAN));
}
