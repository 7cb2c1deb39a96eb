//! Deliveries to a server: pushes, broadcasts, calls, notices of missed pushes, and releases.
//!
//! Only a message with a key is written once. So a checker sees every other repetition.

use serde_json::{Value, json};
use switchboard::directory::Serial;
use tokio::time::Instant;

use super::carriers::{Carriers, StreamId};
use super::table::Table;
use super::{millis, texts};

/// Stream and `seq` of a delivery.
type Origin = (StreamId, u64);

/// Result of a push for one connection.
enum Receipt {
    Status(&'static str),
    /// The client has to acknowledge the push with this `seq`.
    Awaited(Serial, u64),
}

/// Push without a result.
struct OpenPush {
    origin: Origin,
    deadline: Instant,
    receipts: Vec<(String, Receipt)>,
}

/// Call without an answer.
struct OpenCall {
    origin: Origin,
    deadline: Instant,
    id: Value,
    connection: String,
    serial: Serial,
}

/// Deliveries that wait for clients.
#[derive(Default)]
pub(super) struct Deliveries {
    pushes: Vec<OpenPush>,
    calls: Vec<OpenCall>,
}

impl Deliveries {
    /// Starts a delivery, and sends its result or its acknowledgement.
    pub(super) fn start(
        &mut self,
        origin: Origin,
        body: &Value,
        table: &mut Table,
        carriers: &Carriers,
    ) {
        let result = if body["call"].is_object() {
            self.call(origin, &body["call"], table)
        } else if body["type"] == "release" {
            table.release(body);
            Some(json!({}))
        } else if body["missed"].is_object() {
            tell_missed(&body["missed"], table);
            Some(json!({ "results": [] }))
        } else if texts(&body["connections"]).next().is_some() {
            self.push(origin, body, table)
        } else {
            Some(broadcast(body, table))
        };
        match result {
            Some(result) => respond(origin, &result, carriers),
            None => carriers.send(origin.0, json!({ "type": "ack", "seq": origin.1 })),
        }
    }

    fn push(&mut self, origin: Origin, body: &Value, table: &mut Table) -> Option<Value> {
        let write = |connection: &str| {
            let receipt = match table
                .find(connection)
                .map(|serial| (serial, table.write(serial, body)))
            {
                None => Receipt::Status("gone"),
                Some((_, None)) => Receipt::Status("fenced"),
                Some((serial, Some(seq))) if body["ack"] == "client" => {
                    Receipt::Awaited(serial, seq)
                }
                Some(_) => Receipt::Status("written"),
            };
            (connection.to_owned(), receipt)
        };
        let receipts = texts(&body["connections"]).map(write).collect();
        let push = OpenPush {
            origin,
            deadline: Instant::now() + millis(&body["timeout_ms"]),
            receipts,
        };
        let result = push.result(table);
        self.pushes.extend(result.is_none().then_some(push));
        result
    }

    fn call(&mut self, origin: Origin, call: &Value, table: &Table) -> Option<Value> {
        let connection = call["connection"].as_str().unwrap_or_default().to_owned();
        let serial = match table.find(&connection) {
            None => return Some(call_status("gone")),
            Some(serial) if !table.serves(serial) => return Some(call_status("fenced")),
            Some(serial) => serial,
        };
        let (id, deadline) = (
            call["id"].clone(),
            Instant::now() + millis(&call["timeout_ms"]),
        );
        table.send(
            serial,
            json!({ "type": "call", "id": id, "event": call["event"], "data": call["data"] }),
        );
        self.calls.push(OpenCall {
            origin,
            deadline,
            id,
            connection,
            serial,
        });
        None
    }

    /// Passes the answer of a client to its caller.
    pub(super) fn answer(&mut self, serial: Serial, frame: &Value, carriers: &Carriers) {
        for call in self
            .calls
            .extract_if(.., |call| call.serial == serial && call.id == frame["re"])
        {
            let mut result = call_status("answered");
            match frame.get("error") {
                Some(error) => result["call"]["error"] = error.clone(),
                None => result["call"]["reply"] = frame["data"].clone(),
            }
            respond(call.origin, &result, carriers);
        }
    }

    /// Cancels the call with this `seq` on a stream, or else all calls of the stream.
    pub(super) fn cancel(&mut self, stream: StreamId, seq: Option<u64>, table: &Table) {
        let is_meant = |call: &mut OpenCall| {
            call.origin.0 == stream && seq.is_none_or(|seq| seq == call.origin.1)
        };
        for call in self.calls.extract_if(.., is_meant) {
            table.send(
                call.serial,
                json!({ "type": "cancel", "re": call.id, "reason": "cancelled" }),
            );
        }
    }

    /// Sends the results of the deliveries whose wait is over.
    pub(super) fn advance(&mut self, table: &Table, carriers: &Carriers) {
        self.pushes.retain(|push| {
            push.result(table)
                .inspect(|result| respond(push.origin, result, carriers))
                .is_none()
        });
        self.calls.retain(|call| {
            call.result(table)
                .inspect(|result| respond(call.origin, result, carriers))
                .is_none()
        });
    }
}

impl OpenPush {
    /// Result of the push; `None` while a client may still acknowledge it.
    fn result(&self, table: &Table) -> Option<Value> {
        let result = |(connection, receipt): &(String, Receipt)| {
            let status = match *receipt {
                Receipt::Status(status) => status,
                Receipt::Awaited(serial, seq) => match table.is_acknowledged(serial, seq) {
                    Some(true) => "acked",
                    Some(false) if Instant::now() < self.deadline => return None,
                    Some(false) => "timeout",
                    None => "gone",
                },
            };
            Some(json!({ "connection": connection, "status": status }))
        };
        let results: Vec<Value> = self.receipts.iter().map(result).collect::<Option<_>>()?;
        Some(json!({ "results": results }))
    }
}

impl OpenCall {
    /// Result of a call that gets no answer any more.
    fn result(&self, table: &Table) -> Option<Value> {
        match table.find(&self.connection) {
            None => Some(call_status("disconnected")),
            Some(_) => (self.deadline <= Instant::now()).then(|| call_status("timeout")),
        }
    }
}

fn broadcast(body: &Value, table: &mut Table) -> Value {
    let topics: Vec<&str> = texts(&body["topics"])
        .chain(body["topic"].as_str())
        .collect();
    let audience = table.audience(&topics, body["all"] == true);
    let delivered = audience
        .iter()
        .filter_map(|serial| table.write(*serial, body))
        .count();
    json!({ "delivered": delivered, "failed": audience.len() - delivered })
}

fn tell_missed(notice: &Value, table: &Table) {
    let audience = table.audience(
        &texts(&notice["topics"]).collect::<Vec<_>>(),
        notice["all"] == true,
    );
    let named = texts(&notice["connections"]).filter_map(|connection| table.find(connection));
    named
        .chain(audience)
        .for_each(|serial| table.tell_missed(serial));
}

fn call_status(status: &str) -> Value {
    json!({ "call": { "status": status } })
}

fn respond((stream, seq): Origin, body: &Value, carriers: &Carriers) {
    carriers.send(stream, json!({ "type": "result", "re": seq, "body": body }));
}
