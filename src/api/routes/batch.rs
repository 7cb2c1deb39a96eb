//! Operations of a session's batch: conversion from and to JSON.

use std::sync::Arc;

use serde_json::value::RawValue;
use switchboard_directory::limits::{OP_TOPICS_MAX, is_user};
use switchboard_directory::scope::Membership;
use switchboard_directory::{
    BatchDone, ConnectionId, Epoch, Handover, Op, OpOutcome, OpRefused, Per, Policy, Reason,
    Register, Revision, Serial,
};
use switchboard_runtime::clock;
use switchboard_wire::http::OpAnswer;

use super::op_body::OpBody;
use crate::Error;
use crate::spelling::start_of;

/// Default maximum of connections per user.
const CONNECTIONS_MAX: u32 = 16;

const MEMBERSHIP_LIMIT: &str = "the app has reached its limit of memberships (--memberships-max)";

/// Subject of an operation, which its result names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OpSubject {
    Connection(Serial),
    NewMember,
    Session,
}

impl OpSubject {
    pub(crate) fn of(body: &OpBody) -> Self {
        if body.op == "join_member" {
            Self::NewMember
        } else {
            body.serial.map_or(Self::Session, Self::Connection)
        }
    }
}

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
        "join" | "leave" if body.user.is_some() => Err(refused(
            "user: topics belong to the whole session; a user has `join_member` and `leave_member`",
        )),
        // The directory records topics by session, not by connection. So a serial is ignored here.
        "join" => Ok(Op::Join {
            topics: topics(index, body.topics)?,
        }),
        "leave" => Ok(Op::Leave {
            topics: topics(index, body.topics)?,
        }),
        "join_member" => Ok(Op::Join {
            topics: vec![membership(&body).map_err(refused)?],
        }),
        "leave_member" => Ok(Op::Leave {
            topics: vec![membership(&body).map_err(refused)?],
        }),
        "members_reported" => Ok(Op::MembersReported {
            version: body.version.ok_or_else(|| refused("version is missing"))?,
            except_apps: Vec::new(),
        }),
        other => {
            let why = format!(
                "op: {:?} is none of register, unregister, meta, join, leave, join_member, \
                 leave_member, members_reported",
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

/// Name of a membership in the default app. As in [`unscoped`], an invalid one is empty.
fn membership(body: &OpBody) -> Result<Arc<str>, &'static str> {
    let topic = body.topic.as_deref().ok_or("topic is missing")?;
    let user = body.user.as_deref().ok_or("user is missing")?;

    if is_user(topic) && is_user(user) {
        Ok(Membership::of_rule(topic, user).topic())
    } else {
        Ok(Arc::default())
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

/// Results of the operations of a batch.
pub(crate) struct AppliedBatch {
    pub(super) revision: Revision,
    pub(super) results: Vec<OpAnswer>,
}

/// Converts the outcomes of operations into the answer. `subjects` are those of the operations.
pub(crate) fn answer(epoch: Epoch, subjects: &[OpSubject], done: &BatchDone) -> AppliedBatch {
    let results = subjects
        .iter()
        .zip(done.ops.iter())
        .map(|(subject, outcome)| op_answer(epoch, *subject, outcome));
    AppliedBatch {
        revision: done.revision,
        results: results.collect(),
    }
}

fn op_answer(epoch: Epoch, subject: OpSubject, outcome: &OpOutcome) -> OpAnswer {
    let ok = OpAnswer {
        ok: Some(true),
        ..OpAnswer::default()
    };
    let connection = || match subject {
        OpSubject::Connection(serial) => Some(ConnectionId { epoch, serial }.to_string()),
        OpSubject::NewMember | OpSubject::Session => None,
    };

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
        OpOutcome::Refused(OpRefused::TopicLimit) if subject == OpSubject::NewMember => OpAnswer {
            error: Some(Error::too_large(MEMBERSHIP_LIMIT).into_body().error),
            ..OpAnswer::default()
        },
        OpOutcome::Refused(why) => OpAnswer {
            error: Some(Error::of_op(why)),
            ..OpAnswer::default()
        },
    }
}
