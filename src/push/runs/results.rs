//! Results of a sequence, as its sender gets them.

use switchboard_wire::delivery::SmallList;

use crate::request::{PushRequest, PushResult};

/// Push of a sequence, with its result.
#[derive(Debug)]
pub struct FinishedPush<'a> {
    /// Tag with which the push was added.
    pub tag: usize,
    /// The push.
    pub request: &'a PushRequest,
    /// Its result.
    pub result: PushResult,
}

/// Results of at least one push of a sequence.
pub type RunResults<'a> = SmallList<FinishedPush<'a>>;

/// Receiver of the results of a sequence, in any order.
pub type OnResults<'a> = dyn Fn(RunResults<'_>) + Sync + 'a;
