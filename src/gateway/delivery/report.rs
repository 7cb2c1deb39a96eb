//! Report of a delivery: the replies of its clients, and its form on a link.

use switchboard_push::ClientReply;
use switchboard_wire::peer::{
    BroadcastResult, Delivery, DeliveryReport, FRAME_BYTES_MAX, ReplyError, ReplyErrors, TargetStatus,
};
use switchboard_wire::versions::{REPLIES, REPLY_ERRORS};

/// Most bytes of a frame beside the texts of replies: for the frame itself, and for each target.
const FRAME_OVERHEAD: usize = 64;
const TARGET_OVERHEAD: usize = 12;

/// Report of a delivery to named connections.
pub(super) fn of_named(statuses: Vec<TargetStatus>, answers: Vec<(usize, ClientReply)>) -> DeliveryReport {
    let (mut replies, mut reply_errors) = (Vec::new(), ReplyErrors::default());
    // An acknowledgement can arrive between the timeout and this call.
    for (target, answer) in answers.into_iter().filter(|(target, _)| statuses[*target] == TargetStatus::Acked) {
        let target = u32::try_from(target).expect("a message has far less than 2^32 targets");
        match answer {
            Ok(reply) => replies.push((target, reply)),
            Err(error) => reply_errors.add(target, error),
        }
    }
    let delivery = if replies.is_empty() { Delivery::Each(statuses) } else { Delivery::Replied { statuses, replies } };
    DeliveryReport { delivery, reply_errors }
}

/// Adapts a report to a link with this version of the protocol.
pub(crate) fn for_link(version: u8, mut report: DeliveryReport) -> DeliveryReport {
    fit_into_frame(version, &mut report);
    let reply_errors = if version < REPLY_ERRORS { ReplyErrors::default() } else { report.reply_errors };
    DeliveryReport { delivery: in_version(version, report.delivery), reply_errors }
}

/// Removes the replies that exceed a frame, which would end the link. A process that knows no
/// errors of replies gets `Timeout` for these targets.
fn fit_into_frame(version: u8, DeliveryReport { delivery, reply_errors }: &mut DeliveryReport) {
    let Delivery::Replied { statuses, replies } = delivery else { return };
    let mut room = FRAME_BYTES_MAX.saturating_sub(FRAME_OVERHEAD + statuses.len() * TARGET_OVERHEAD);
    replies.retain(|(target, reply)| {
        let rest = room.checked_sub(reply.len());
        match rest {
            Some(rest) => room = rest,
            None if version < REPLY_ERRORS => statuses[*target as usize] = TargetStatus::Timeout,
            None => reply_errors.add(*target, ReplyError::TooLarge),
        }
        rest.is_some()
    });
}

/// Adapts a result to the protocol version of the other side. Older versions know no answers of
/// clients, and get `Timeout` for a message that the client rejects.
fn in_version(version: u8, delivery: Delivery) -> Delivery {
    let known = |status| match status {
        TargetStatus::Refused if version < REPLIES => TargetStatus::Timeout,
        status => status,
    };
    let delivery = if version < REPLIES { delivery.without_replies() } else { delivery };
    match delivery {
        Delivery::Each(statuses) => Delivery::Each(statuses.into_iter().map(known).collect()),
        Delivery::Many(reached) => {
            let results = reached.results.into_iter().map(|(id, status)| (id, known(status))).collect();
            Delivery::Many(BroadcastResult { results, ..reached })
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use switchboard_directory::ConnectionId;
    use switchboard_runtime::net::framed::encode;
    use switchboard_wire::frames::DeliveredFrame;

    use super::*;

    #[test]
    fn an_older_process_gets_a_timeout_for_a_refused_message() {
        let id = ConnectionId { epoch: 1, serial: 1 };
        let many = |status| {
            Delivery::Many(BroadcastResult { failed: 1, results: vec![(id, status)], ..BroadcastResult::default() })
        };
        for (version, status) in [(4, TargetStatus::Timeout), (5, TargetStatus::Refused)] {
            let each = in_version(version, Delivery::Each(vec![TargetStatus::Refused, TargetStatus::Written]));
            assert_eq!(each, Delivery::Each(vec![status, TargetStatus::Written]));
            assert_eq!(in_version(version, many(TargetStatus::Refused)), many(status));
        }
    }

    #[test]
    fn replies_beyond_a_frame_become_errors_or_for_an_older_process_timeouts() {
        const TARGETS: usize = 50_000;
        let reply: Arc<str> = "7".repeat(200).into();
        let answers = (0..TARGETS).map(|target| (target, Ok(Arc::clone(&reply)))).collect();
        let whole = of_named(vec![TargetStatus::Acked; TARGETS], answers);
        for version in [REPLY_ERRORS - 1, REPLY_ERRORS] {
            let report = for_link(version, whole.clone());
            assert!(encode(&DeliveredFrame { id: u64::MAX, report: report.clone() }).len() <= FRAME_BYTES_MAX);
            let Delivery::Replied { statuses, replies } = report.delivery else { panic!("no reply is left") };
            let acked = statuses.iter().filter(|status| **status == TargetStatus::Acked).count();
            assert_eq!(acked, replies.len() + report.reply_errors.listed.len());
            assert_eq!(acked == TARGETS, version == REPLY_ERRORS);
        }
    }
}
