//! Callers of a batch, each of which gets its result as soon as that has arrived.

use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use tokio::sync::oneshot;

use super::{Reply, Response, Route, batch, locked};

/// Maximum size of a line, in bytes. The result of a push to a topic can have many replies.
const LINE_BYTES_MAX: usize = 64 << 20;

/// Reader for the body of a successful answer to a batch. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct ResultReader(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    /// Callers by the index of their push, until they have a result.
    callers: Vec<Option<oneshot::Sender<Route>>>,
    /// Results that their callers have not got yet.
    arrived: Vec<ArrivedResult>,
    /// Beginning of the next line.
    rest: BytesMut,
}

#[derive(Debug)]
struct ArrivedResult {
    caller: oneshot::Sender<Route>,
    reply: Reply,
}

impl ResultReader {
    pub(super) fn new(callers: impl Iterator<Item = oneshot::Sender<Route>>) -> Self {
        Self(Arc::new(Mutex::new(State {
            callers: callers.map(Some).collect(),
            arrived: Vec::new(),
            rest: BytesMut::new(),
        })))
    }

    /// Takes the next part of the body from the API with this number.
    pub(crate) fn feed(&self, api: usize, part: &[u8]) {
        let state = &mut *locked(&self.0);
        for piece in part.split_inclusive(|byte| *byte == b'\n') {
            if state.rest.len() < LINE_BYTES_MAX {
                state.rest.extend_from_slice(piece);
            }
            if piece.ends_with(b"\n") {
                state.end_line(api);
            }
        }

        // The last callers stay for the end of the body, which keeps the connection usable.
        if state.callers.iter().any(Option::is_some) {
            state.pass_on();
        }
    }

    /// Whether any push has a result.
    pub(super) fn has_results(&self) -> bool {
        locked(&self.0).callers.iter().any(Option::is_none)
    }

    /// Ends the body, and returns the callers without a result.
    pub(super) fn finish(&self, api: usize) -> Vec<oneshot::Sender<Route>> {
        let state = &mut *locked(&self.0);
        if !state.rest.is_empty() {
            state.end_line(api);
        }

        state.pass_on();
        state.callers.drain(..).flatten().collect()
    }
}

impl State {
    fn end_line(&mut self, api: usize) {
        let line = self.rest.split().freeze();
        if let Some((index, result)) = batch::indexed_result(&line) {
            self.settle(index, api, result);
        }
    }

    fn settle(&mut self, index: usize, api: usize, result: Response) {
        if let Some(caller) = self.callers.get_mut(index).and_then(Option::take) {
            let answer = Ok(result);
            let reply = Reply { api, answer };
            self.arrived.push(ArrivedResult { caller, reply });
        }
    }

    fn pass_on(&mut self) {
        for ArrivedResult { caller, reply } in self.arrived.drain(..) {
            // The caller may be gone.
            drop(caller.send(Route::Gathered(reply)));
        }
    }
}
