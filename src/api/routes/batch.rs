//! Operations of a session's batch: conversion from and to JSON.

use std::sync::Arc;

use serde_json::value::RawValue;
use switchboard_directory::limits::OP_TOPICS_MAX;
use switchboard_directory::{
    BatchDone, ConnectionId, Epoch, Handover, Op, OpOutcome, Per, Policy, Reason, Register, Serial,
};
use switchboard_runtime::clock;
use switchboard_wire::http::{BatchAnswer, OpAnswer, OpBody};

use crate::Error;
use crate::spelling::start_of;

/// Default maximum of connections per user.
const CONNECTIONS_MAX: u32 = 16;

/// Converts the body at `index` into an operation.
///
/// An invalid body refuses the whole batch before any of it is proposed. Names beyond their limits
/// are refused by the directory, one by one.
pub(crate) fn op(index: usize, body: OpBody) -> Result<Op, Error> {
    let refused = |why: &str| Error::bad_request(format!("ops[{index}]: {why}"));
    let serial = body.serial.ok_or_else(|| refused("serial is missing"));

    match body.op.as_str() {
        "register" => Ok(Op::Register(register(index, serial?, body)?)),
        "unregister" => Ok(Op::Unregister {
            serial: serial?,
            reason: body.reason.unwrap_or(Reason::Closed),
        }),
        "meta" => {
            let meta = body
                .meta
                .as_deref()
                .ok_or_else(|| refused("meta is missing"))?;
            let meta = object(meta).ok_or_else(|| refused("meta is not a JSON object"))?;
            Ok(Op::Meta {
                serial: serial?,
                meta,
                if_version: body.if_version,
            })
        }
        // The directory records topics by session, not by connection. So a serial is ignored here.
        "join" => Ok(Op::Join {
            topics: topics(index, body.topics)?,
        }),
        "leave" => Ok(Op::Leave {
            topics: topics(index, body.topics)?,
        }),
        other => {
            let why = format!(
                "op: {:?} is none of register, unregister, meta, join, leave",
                start_of(other)
            );
            Err(refused(&why))
        }
    }
}

/// Name in the default app. A text with control characters could be a stored name of another app.
/// The empty name takes its place, so that the directory refuses this operation alone.
fn unscoped(name: String) -> Arc<str> {
    if name.contains(char::is_control) {
        Arc::default()
    } else {
        name.into()
    }
}

fn topics(index: usize, topics: Option<Vec<String>>) -> Result<Vec<Arc<str>>, Error> {
    let topics = topics.unwrap_or_default();
    match topics.len() {
        0 => Err(Error::bad_request(format!(
            "ops[{index}]: topics is missing, or names none"
        ))),
        1..=OP_TOPICS_MAX => Ok(topics.into_iter().map(unscoped).collect()),
        many => Err(Error::too_large(format!(
            "ops[{index}]: topics: {many}; at most {OP_TOPICS_MAX} an operation"
        ))),
    }
}

fn register(index: usize, serial: Serial, body: OpBody) -> Result<Register, Error> {
    let refused = |why: &str| Error::bad_request(format!("ops[{index}]: {why}"));
    let policy = policy(&body).map_err(refused)?;
    let meta = match body.meta.as_deref() {
        None => None,
        Some(meta) => Some(object(meta).ok_or_else(|| refused("meta is not a JSON object"))?),
    };

    Ok(Register {
        serial,
        user: body
            .user
            .map(unscoped)
            .ok_or_else(|| refused("user is missing"))?,
        device: body.device.unwrap_or_default().into(),
        policy,
        connected_at_ms: clock::wall_ms(),
        remote: body.remote.map(Arc::from),
        meta,
        since: body.since,
    })
}

/// Parses the policy. Fields that do not apply to the chosen policy are checked, too, so that a
/// misspelt value is never ignored.
fn policy(body: &OpBody) -> Result<Policy, &'static str> {
    let per = match body.per.as_deref() {
        None | Some("user") => Per::User,
        Some("device") => Per::Device,
        Some(_) => return Err("per is neither user nor device"),
    };
    let handover = match body.handover.as_deref() {
        None | Some("wait") => Handover::Wait,
        Some("immediate") => Handover::Immediate,
        Some(_) => return Err("handover is neither wait nor immediate"),
    };
    let max = body.max.unwrap_or(CONNECTIONS_MAX);
    if max == 0 {
        return Err("max is at least 1");
    }

    match body.policy.as_deref() {
        None | Some("multi") => Ok(Policy::Multi { max, per }),
        Some("newest_wins") => Ok(Policy::NewestWins { per, handover }),
        Some("oldest_wins") => Ok(Policy::OldestWins { per }),
        Some(_) => Err("policy is none of multi, newest_wins, oldest_wins"),
    }
}

/// Text of a JSON object; `None` for other values.
pub(crate) fn object(meta: &RawValue) -> Option<Arc<str>> {
    meta.get().starts_with('{').then(|| meta.get().into())
}

/// Converts the outcomes of operations into the answer. `serials` are those of the operations.
pub(crate) fn answer(epoch: Epoch, serials: &[Option<Serial>], done: &BatchDone) -> BatchAnswer {
    let results = serials
        .iter()
        .zip(done.ops.iter())
        .map(|(serial, outcome)| op_answer(epoch, *serial, outcome));
    BatchAnswer {
        revision: done.revision,
        results: results.collect(),
    }
}

fn op_answer(epoch: Epoch, serial: Option<Serial>, outcome: &OpOutcome) -> OpAnswer {
    let ok = OpAnswer {
        ok: Some(true),
        ..OpAnswer::default()
    };
    let connection = || serial.map(|serial| ConnectionId { epoch, serial }.to_string());

    match outcome {
        OpOutcome::Registered {
            granted,
            superseded,
        } => OpAnswer {
            connection: connection(),
            granted: Some(*granted),
            superseded: Some(superseded.iter().map(ToString::to_string).collect()),
            ..ok
        },
        OpOutcome::Unregistered { existed } => OpAnswer {
            existed: Some(*existed),
            ..ok
        },
        OpOutcome::MetaSet { version } => OpAnswer {
            meta_version: Some(*version),
            ..ok
        },
        OpOutcome::Pending => OpAnswer {
            connection: connection(),
            pending: Some(true),
            ..ok
        },
        OpOutcome::Topics { .. } => ok,
        OpOutcome::Refused(why) => OpAnswer {
            error: Some(Error::of_op(why)),
            ..OpAnswer::default()
        },
    }
}
