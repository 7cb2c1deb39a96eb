//! Pushes that a server sends for its clients: in order, and again after the loss of their stream.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};
use switchboard::directory::Serial;

use super::carriers::{Carriers, StreamId};
use super::table::Table;

/// Id of the first push. Those of the other requests stay below it.
const FIRST_ID: u64 = 1 << 40;

struct Push {
    client: Serial,
    /// Frame of the client, with an `id` and the `body` of the push.
    request: Value,
    sendings: u64,
}

/// Pushes without a response.
#[derive(Default)]
pub(super) struct Pushes {
    waiting: VecDeque<Push>,
    open: BTreeMap<u64, Push>,
    /// Stream of the open pushes.
    stream: Option<StreamId>,
    sent: u64,
}

impl Pushes {
    pub(super) fn add(&mut self, client: Serial, request: Value) {
        self.waiting.push_back(Push {
            client,
            request,
            sendings: 0,
        });
    }

    /// Sends the waiting pushes, unless a former stream still has open ones.
    pub(super) fn advance(&mut self, carriers: &Carriers) {
        if self.stream.is_some_and(|stream| !carriers.is_open(stream)) {
            let lost = std::mem::take(&mut self.open).into_values();
            for push in lost.rev() {
                self.waiting.push_front(push);
            }
        }
        if self.open.is_empty() {
            self.stream = carriers.current();
        }

        let Some(stream) = self.stream.filter(|_| self.stream == carriers.current()) else {
            return;
        };
        for mut push in self.waiting.drain(..) {
            let id = FIRST_ID + self.sent;
            let body = &push.request["body"];
            carriers.send(stream, json!({ "type": "push", "id": id, "body": body }));

            self.sent += 1;
            push.sendings += 1;
            self.open.insert(id, push);
        }
    }

    /// Passes a response on to its client. Returns `false` if it is not that of a push.
    pub(super) fn settle(&mut self, id: u64, answer: &Value, table: &Table) -> bool {
        if let Some(push) = self.open.remove(&id) {
            let re = &push.request["id"];
            let sendings = push.sendings;
            let done = json!({ "type": "done", "re": re, "answer": answer, "sendings": sendings });
            table.send(push.client, done);
        }
        id >= FIRST_ID
    }
}
