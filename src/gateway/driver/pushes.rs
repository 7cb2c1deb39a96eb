//! Translation of pushes into the frames of another protocol, once for all clients of a broadcast.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use serde::Deserialize;
use serde_json::value::RawValue;
use switchboard_runtime::lock::Lock;
use switchboard_wire::client::{PushTail, push_frame};

/// Broadcasts that are remembered in their translated form. Clients write them at nearly the same
/// time, so a few are enough.
const REMEMBERED_MAX: usize = 16;

/// Fields of a push.
#[derive(Deserialize)]
pub(crate) struct PushFields<'a> {
    #[serde(borrow)]
    pub(crate) id: Cow<'a, str>,
    #[serde(borrow, default)]
    pub(crate) topic: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    pub(crate) event: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    pub(crate) data: Option<&'a RawValue>,
    #[serde(borrow, default)]
    pub(crate) data_b64: Option<Cow<'a, str>>,
}

/// Latest broadcasts in their translated form `T`, the oldest first.
#[derive(Debug)]
pub(crate) struct Translations<T>(Lock<VecDeque<(Weak<PushTail>, Arc<T>)>>);

impl<T> Default for Translations<T> {
    fn default() -> Self {
        Self(Lock::default())
    }
}

impl<T> Translations<T> {
    /// Translates a push. `None` if another process has sent something else, or `encode` refuses.
    pub(crate) fn of(&self, tail: &Arc<PushTail>, encode: impl FnOnce(PushFields<'_>) -> Option<T>) -> Option<Arc<T>> {
        let translate = || {
            let (_, rest) = push_frame(0, 0, tail);
            encode(serde_json::from_str(&format!("{{{rest}")).ok()?).map(Arc::new)
        };
        if !tail.is_shared() {
            return translate();
        }
        // A weak reference keeps the address from being used again.
        let is_same = |(known, _): &&(Weak<PushTail>, _)| std::ptr::eq(known.as_ptr(), Arc::as_ptr(tail));
        if let Some((_, push)) = self.0.lock().iter().rev().find(is_same) {
            return Some(Arc::clone(push));
        }
        let push = translate()?;
        let mut broadcasts = self.0.lock();
        broadcasts.retain(|(known, _)| known.strong_count() > 0);
        if broadcasts.len() >= REMEMBERED_MAX {
            broadcasts.pop_front();
        }
        broadcasts.push_back((Arc::downgrade(tail), Arc::clone(&push)));
        Some(push)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broadcast_is_encoded_once_and_not_mistaken_for_another() {
        let translations = Translations::default();
        let translate = |tail: &Arc<PushTail>| translations.of(tail, |push| Some(push.data?.get().to_owned())).unwrap();
        let shared = |data: &str| Arc::new(PushTail::new("m-1", None, None, ("data", data), false).shared(7));
        let first = shared("1");
        assert!(Arc::ptr_eq(&translate(&first), &translate(&first)));
        for data in (0..100).map(|number| number.to_string()) {
            assert_eq!(*translate(&shared(&data)), data);
            assert!(translations.0.lock().len() <= REMEMBERED_MAX);
        }
    }
}
