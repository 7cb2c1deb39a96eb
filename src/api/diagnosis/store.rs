//! Findings about the message store. A store that no rule needs has none.

use switchboard_wire::http::{MessageStoreReport, StoreEngine, StoreState};

use super::facts::Facts;
use super::finding::{Finding, STORED_PUSHES_FAIL, Subject};
use super::phrases::{sentence, size};

/// Used part of the room from which the store is nearly full, in percent, as in the alert.
const NEARLY_FULL: u64 = 85;

const MAY_FAIL: &str = "Stored pushes may fail";

fn needed(facts: &Facts) -> Option<&MessageStoreReport> {
    let store = facts.store.as_ref().ok();
    store.filter(|store| store.place.engine.is_some() && store.in_use != Some(false))
}

/// Whether stored pushes need a majority of the directory nodes.
pub(super) fn is_embedded(facts: &Facts) -> bool {
    needed(facts).is_some_and(|store| store.place.engine == Some(StoreEngine::Embedded))
}

pub(super) fn of(facts: &Facts) -> Option<Finding> {
    if let Err(error) = &facts.store
        && !error.is_withheld()
    {
        let title = "The state of the message store is not known";
        let finding = Finding::new(Subject::Store, "store_unknown", title);
        return Some(finding.effect(MAY_FAIL).text(sentence(&error.message)));
    }

    let store = needed(facts)?;
    let name = match store.place.engine {
        Some(StoreEngine::Redis) => "The message store in Redis",
        _ => "The message store",
    };
    let finding = |kind, state| {
        let text = sentence(store.message.as_deref().unwrap_or_default());
        Finding::new(Subject::Store, kind, format!("{name} {state}")).text(text)
    };

    Some(match store.state.unwrap_or(StoreState::Unknown) {
        StoreState::Full => finding("store_full", "is full").bad(STORED_PUSHES_FAIL),
        StoreState::Unavailable => {
            finding("store_unavailable", "is unavailable").bad(STORED_PUSHES_FAIL)
        }
        StoreState::Unknown => {
            finding("store_unknown", "does not report its state").effect(MAY_FAIL)
        }
        StoreState::Ready => {
            let room = store.bytes.zip(store.bytes_max);
            let (used, max) = room.filter(|(used, max)| *used > max / 100 * NEARLY_FULL)?;
            finding("store_nearly_full", "is nearly full")
                .text(format!(
                    "The store has {} of {} used.",
                    size(used),
                    size(max)
                ))
                .remedy("Give it more room, or lower the limits of the message rules.")
        }
    })
}
