//! Frames of deliveries. Before version 14 a frame has one delivery, and all frames of a link keep
//! their order.

use std::sync::Arc;

use postcard::Result;
use smallvec::smallvec;
use switchboard_directory::ConnectionId;
use switchboard_runtime::net::framed::Frame;

use super::client_events::with_senders;
use super::forms::{self, Deliver, DeliverFrame, Delivered, Pick, Reached, Targets, Whereabouts};
use crate::delivery::{
    Batch, BatchResults, BroadcastFilter, BroadcastTotals, Delivery, DeliveryBatch,
    DeliveryFailure, DeliveryResult, DetachedRecipients, EarlyResults, Message, PusherOrigin,
    Receipt, Recipients,
};
use crate::frames::STOP_NOTICE;
use crate::peer::FRAME_BYTES_MAX;
use crate::receipt::{Ack, ReplyError, TargetStatus};
use crate::tagged;
use crate::trace::Trace;
use crate::versions::{BINARY_PAYLOADS, ORDERED_SENDERS, REPLIES, TAGGED_FRAMES, TRACES};

/// Connections of one delivery. The largest payload leaves a quarter of a positional frame, and a
/// connection id takes at most 20 bytes there.
pub const CONNECTIONS_MAX: usize = FRAME_BYTES_MAX / 4 / 20 - 1000;

/// Most bytes of an answer beside the texts of replies, for each result and for each receipt: in
/// the positional form, and in the tagged one.
const POSITIONAL_OVERHEAD: usize = 12;
const TAGGED_OVERHEAD: usize = 100;

/// Id of the message that tells detached clients of a miss. Gateways never send it to them.
const MISSED: &str = "m-missed";

/// Frame to a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkRequest {
    /// Form since version 14.
    Tagged(DeliveryBatch),
    /// Earlier form.
    Positional(DeliverFrame),
}

/// Answer to the [`LinkRequest`] with the same id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkAnswer {
    /// Form since version 14.
    Tagged(BatchResults),
    /// Earlier form.
    Positional(Delivered),
}

impl LinkRequest {
    /// Deliveries of each frame on a link with this version.
    pub fn split(version: u8, deliveries: &[Delivery]) -> impl Iterator<Item = &[Delivery]> {
        let per_frame = if Self::are_ordered(version) {
            1
        } else {
            usize::MAX
        };
        deliveries.chunks(per_frame)
    }

    /// Whether a gateway with this version can take these deliveries. An earlier one would drop the
    /// sender of a published message, so its clients would take it for the message of a service.
    /// Client events of the Pusher protocol pass: such a gateway has always had them, and their
    /// names mark them.
    pub fn fits(version: u8, deliveries: &[Delivery]) -> bool {
        let needs_sender = |of: &Message| {
            of.sender_connection.is_some() && of.pusher_origin != Some(PusherOrigin::Client)
        };
        version >= TAGGED_FRAMES || !deliveries.iter().any(|of| needs_sender(&of.message))
    }

    /// Whether the sender relies on the order of its frames.
    pub fn are_ordered(version: u8) -> bool {
        version < TAGGED_FRAMES
    }

    /// Creates the frame for one part of [`Self::split`].
    pub fn new(version: u8, id: u64, deliveries: &[Delivery], trace: Option<&Arc<Trace>>) -> Self {
        let trace = trace.filter(|_| version >= TRACES).cloned();
        let known_form = |delivery: &Delivery| {
            let mut delivery = delivery.clone();
            if version < BINARY_PAYLOADS {
                delivery.message = delivery.message.as_text();
            }
            delivery
        };

        match deliveries {
            [one] if version < TAGGED_FRAMES => Self::Positional(DeliverFrame {
                deliver: deliver(id, &known_form(one)),
                trace,
            }),
            _ => Self::Tagged(DeliveryBatch {
                id,
                deliveries: deliveries.iter().map(known_form).collect(),
                trace,
                ..DeliveryBatch::default()
            }),
        }
    }

    /// Whether a gateway with this version keeps the order of a sender's frames.
    pub fn keeps_order(version: u8) -> bool {
        Self::are_ordered(version) || version >= ORDERED_SENDERS
    }

    /// Sets the fields that only the tagged form has.
    #[must_use]
    pub fn with(mut self, set: impl FnOnce(&mut DeliveryBatch)) -> Self {
        if let Self::Tagged(batch) = &mut self {
            set(batch);
        }
        self
    }
}

fn deliver(id: u64, delivery: &Delivery) -> Deliver {
    let link = delivery.message.link;
    let mut message = forms::Message::from(&*delivery.message);

    let targets = match delivery.to.clone() {
        Recipients::Connections(connections) => Targets::Each(connections.into_vec()),
        Recipients::Broadcast(filter) => Targets::Many(Pick {
            devices: filter.devices.to_vec(),
            except: filter.except.to_vec(),
            rate_per_s: filter.rate_per_s,
        }),
        Recipients::Detached(detached) => {
            // This form has no `may_wait`: a message that is kept for 0 ms is a notice.
            if !detached.may_wait {
                let id = link.map_or_else(|| MISSED.into(), |link| link.message_id(MISSED).into());
                message = forms::Message {
                    id,
                    ack: Ack::None,
                    keep_ms: 0,
                    ..message
                };
            }
            Targets::Away(detached.devices.to_vec(), detached.connections)
        }
    };

    Deliver {
        id,
        message: Arc::new(message),
        targets,
        resolved: delivery.resolved,
    }
}

impl From<LinkRequest> for DeliveryBatch {
    fn from(request: LinkRequest) -> Self {
        let DeliverFrame { deliver, trace } = match request {
            LinkRequest::Tagged(batch) => return with_senders(batch),
            LinkRequest::Positional(frame) => frame,
        };

        let to = match deliver.targets {
            Targets::Each(connections) => Recipients::Connections(connections.into()),
            Targets::Many(Pick {
                devices,
                except,
                rate_per_s,
            }) => Recipients::Broadcast(Arc::new(BroadcastFilter {
                devices: devices.into(),
                except: except.into(),
                rate_per_s,
                ..Default::default()
            })),
            Targets::Away(devices, connections) => {
                Recipients::Detached(Box::new(DetachedRecipients {
                    connections,
                    devices: devices.into(),
                    may_wait: deliver.message.keep_ms > 0,
                }))
            }
        };

        let delivery = Delivery {
            message: Arc::new(Message::from(&*deliver.message)),
            to,
            resolved: deliver.resolved,
            granted: 0,
        };
        with_senders(Self {
            id: deliver.id,
            deliveries: smallvec![delivery],
            trace,
            ..Self::default()
        })
    }
}

impl LinkAnswer {
    /// Creates the answer to a frame. Replies that exceed a frame, which would end the link, are
    /// lacking: a sender that knows no errors of replies gets `Timeout` for these connections.
    pub fn new(version: u8, batch: &DeliveryBatch, mut results: Batch<DeliveryResult>) -> Self {
        let id = batch.id;
        if version < TAGGED_FRAMES
            && let [delivery] = &*batch.deliveries
            && results.len() == 1
        {
            fit(&mut results, FRAME_BYTES_MAX, POSITIONAL_OVERHEAD, |cut| {
                cut.status = TargetStatus::Timeout;
            });
            let delivery = delivered(version, &delivery.to, &results[0]);
            return Self::Positional(Delivered { id, delivery });
        }

        let too_large = |cut: &mut Receipt| cut.reply = Some(Err(ReplyError::TooLarge));
        fit(
            &mut results,
            tagged::FRAME_BYTES_MAX,
            TAGGED_OVERHEAD,
            too_large,
        );
        Self::Tagged(BatchResults {
            id,
            results,
            early: None,
        })
    }

    /// Creates the last frame of a gateway that stops.
    pub fn stop_notice() -> Self {
        Self::Tagged(BatchResults {
            id: STOP_NOTICE,
            ..BatchResults::default()
        })
    }

    /// Creates an answer that precedes the last one to its frame.
    pub fn early(id: u64, results: EarlyResults) -> Self {
        Self::Tagged(BatchResults {
            id,
            results: Batch::new(),
            early: Some(results),
        })
    }

    /// Results of such an answer; `None` for the last one.
    pub fn early_results(&self) -> Option<&EarlyResults> {
        match self {
            Self::Tagged(answer) => answer.early.as_ref(),
            Self::Positional(_) => None,
        }
    }

    /// Number of the frame.
    pub fn id(&self) -> u64 {
        let (Self::Tagged(BatchResults { id, .. }) | Self::Positional(Delivered { id, .. })) = self;
        *id
    }

    /// Results of the deliveries of the frame.
    pub fn into_results(self, deliveries: &[Delivery]) -> Batch<DeliveryResult> {
        match self {
            Self::Tagged(answer) => answer.results,
            Self::Positional(answer) => {
                smallvec![result(answer.delivery, deliveries[0].connections())]
            }
        }
    }
}

/// Removes the replies that do not fit into `bytes_max`, and passes their receipts to `cut`.
fn fit(
    results: &mut [DeliveryResult],
    bytes_max: usize,
    overhead: usize,
    cut: impl Fn(&mut Receipt),
) {
    let entries: usize = results.iter().map(|result| 2 + result.receipts.len()).sum();
    let mut room = bytes_max.saturating_sub(entries * overhead);

    for receipt in results.iter_mut().flat_map(|result| &mut result.receipts) {
        let Some(Ok(reply)) = &receipt.reply else {
            continue;
        };
        match room.checked_sub(reply.len()) {
            Some(rest) => room = rest,
            None => {
                receipt.reply = None;
                cut(receipt);
            }
        }
    }
}

fn delivered(version: u8, to: &Recipients, result: &DeliveryResult) -> forms::Delivery {
    let status = |receipt: &Receipt| match receipt.status {
        TargetStatus::Refused if version < REPLIES => TargetStatus::Timeout,
        status => status,
    };
    let whereabouts = |receipt: &Receipt| match (receipt.moved_to, receipt.status) {
        (Some(to), _) => Whereabouts::Moved(to),
        (None, TargetStatus::Queued) => Whereabouts::Away,
        (None, _) => Whereabouts::Unknown,
    };

    match result.failure {
        Some(DeliveryFailure::Busy) => return forms::Delivery::Busy,
        // An empty list of statuses stands for a reused key.
        Some(_) => return forms::Delivery::Each(Vec::new()),
        None => {}
    }

    let receipts = result.receipts.iter();
    if let Some(totals) = &result.totals {
        return forms::Delivery::Many(Reached {
            delivered: totals.delivered,
            failed: totals.failed,
            excepted: totals.excepted,
            queued: totals.queued,
            results: receipts
                .map(|receipt| (receipt.id, status(receipt)))
                .collect(),
        });
    }
    if matches!(to, Recipients::Detached(_)) {
        return forms::Delivery::Away(receipts.map(whereabouts).collect());
    }

    let statuses = receipts.clone().map(status).collect();
    let reply = |(index, receipt): (u32, &Receipt)| Some((index, receipt.reply.clone()?.ok()?));
    let replies: Vec<_> = (0..).zip(receipts).filter_map(reply).collect();
    if replies.is_empty() || version < REPLIES {
        forms::Delivery::Each(statuses)
    } else {
        forms::Delivery::Replied { statuses, replies }
    }
}

fn result(delivery: forms::Delivery, connections: &[ConnectionId]) -> DeliveryResult {
    let receipt = |(id, status): (&ConnectionId, TargetStatus)| Receipt::new(*id, status);

    match delivery {
        forms::Delivery::Busy => DeliveryFailure::Busy.into(),
        forms::Delivery::Each(statuses) if statuses.is_empty() => DeliveryFailure::KeyReused.into(),
        forms::Delivery::Each(statuses) => connections.iter().zip(statuses).map(receipt).collect(),
        forms::Delivery::Replied { statuses, replies } => {
            let mut result: DeliveryResult =
                connections.iter().zip(statuses).map(receipt).collect();
            for (index, reply) in replies {
                if let Some(receipt) = result.receipts.get_mut(index as usize) {
                    receipt.reply = Some(Ok(reply));
                }
            }
            result
        }
        forms::Delivery::Away(all) => {
            let detached = |(id, whereabouts): (&ConnectionId, Whereabouts)| match whereabouts {
                Whereabouts::Away => Receipt::new(*id, TargetStatus::Queued),
                Whereabouts::Moved(to) => Receipt {
                    moved_to: Some(to),
                    ..Receipt::new(*id, TargetStatus::Gone)
                },
                Whereabouts::Unknown => Receipt::new(*id, TargetStatus::Gone),
            };
            connections.iter().zip(all).map(detached).collect()
        }
        forms::Delivery::Many(reached) => {
            let totals = BroadcastTotals {
                delivered: reached.delivered,
                failed: reached.failed,
                excepted: reached.excepted,
                queued: reached.queued,
                ..BroadcastTotals::default()
            };
            let receipts = reached
                .results
                .into_iter()
                .map(|(id, status)| Receipt::new(id, status))
                .collect();
            DeliveryResult {
                receipts,
                ..totals.into()
            }
        }
    }
}

/// Implements [`Frame`] for an enum with the variants `Tagged` and `Positional`.
macro_rules! in_both_forms {
    ($link:literal: $($frame:ty),+) => {$(
        impl Frame for $frame {
            const STREAM: &'static str = $link;

            fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
                match self {
                    Self::Tagged(frame) => tagged::append(frame, bytes),
                    Self::Positional(frame) => frame.append_to(bytes),
                }
            }

            fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
                if tagged::is_tagged(bytes) {
                    return Ok((Self::Tagged(tagged::read(bytes)?), &[]));
                }

                let (frame, rest) = Frame::take_from(bytes)?;
                Ok((Self::Positional(frame), rest))
            }
        }
    )+};
}
pub(super) use in_both_forms;

in_both_forms!("link": LinkRequest, LinkAnswer);
