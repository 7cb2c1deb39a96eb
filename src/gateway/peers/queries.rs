//! Queries of other processes about the connections and topics of this gateway.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{AbortHandle, abortable, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::Deadline;
use switchboard_directory::{AttachmentId, ConnectionId, Epoch, Session, scope};
use switchboard_runtime::net::framed::{self, FrameReader};
use switchboard_runtime::net::{ReadHalf, WriteHalf};
use switchboard_runtime::random::Hashing;
use switchboard_wire::call::Obstacle;
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk, GatewayRequest, GatewayResponse};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::context::PeerContext;
use super::{WRITE_QUEUE, WRITE_STALL, service_topics, stop_notice};
use crate::delivery::calls;
use crate::presence::subscribers;
use crate::recovery::resume;

/// Members in one answer, so that it fits into a frame with room to spare.
const MEMBERS_MAX: usize = 4096;

/// Topics in one answer.
const TOPICS_MAX: usize = 10_000;

/// Longest wait for the client of a probed connection. A slower one only makes a newcomer try
/// again.
pub(crate) const PROBE_WITHIN: Duration = Duration::from_secs(2);

/// Open calls of one link, or waits for changes of subscribers. Further ones are refused, because
/// the link has to be read for their cancellations.
const CALLS_MAX: usize = 100_000;

/// Answers the queries of a link, in any order. With the maximum of open ones beside calls and
/// waits, the link is not read. The end of the link cancels its calls. After `stop`, the remaining
/// answers and a stop notice end the link.
pub(crate) async fn serve(
    mut reader: FrameReader<ReadHalf>,
    writer: WriteHalf,
    context: &PeerContext,
    stop: &CancellationToken,
) -> io::Result<()> {
    let open_max = context.settings.peers.questions_max;
    let finish = async |id: u64, ask| (id, answer(context, ask).await);
    let (answers, mut queue) = mpsc::channel(WRITE_QUEUE);

    let read = async move {
        let mut open = FuturesUnordered::new();
        let mut open_calls = FuturesUnordered::new();
        let mut cancellations = HashMap::<u64, AbortHandle, Hashing>::default();
        let mut stopped = pin!(stop.cancelled());
        let mut is_stopping = false;

        loop {
            let has_room = !is_stopping && open.len() < open_max;
            let (id, answer) = tokio::select! {
                () = &mut stopped, if !is_stopping => {
                    is_stopping = true;
                    continue;
                }
                asked = reader.next::<GatewayRequest>(), if has_room => {
                    let Some(GatewayRequest { id, ask }) = asked? else {
                        return Ok(());
                    };

                    match ask {
                        ask if is_lasting(&ask) && open_calls.len() >= CALLS_MAX => {
                            context.connection_context.metrics.limit_exceeded("open_calls");
                            (id, GatewayAnswer::Called(Obstacle::Busy.into()))
                        }
                        ask if is_lasting(&ask) => {
                            let (outcome, cancellation) = abortable(carry_out(context, ask, stop));
                            cancellations.insert(id, cancellation);
                            // A cancelled call is answered, too.
                            open_calls.push(outcome.map(move |answer| {
                                (id, answer.unwrap_or(GatewayAnswer::Noted))
                            }));
                            continue;
                        }
                        GatewayAsk::CancelCall(call) => {
                            if let Some(cancellation) = cancellations.get(&call) {
                                cancellation.abort();
                            }
                            (id, GatewayAnswer::Noted)
                        }
                        ask => {
                            open.push(finish(id, ask));
                            continue;
                        }
                    }
                }
                Some(answered) = open.next() => answered,
                Some((id, answer)) = open_calls.next() => {
                    cancellations.remove(&id);
                    (id, answer)
                }
                else => break,
            };

            let frame = framed::encode(&GatewayResponse { id, answer });
            if answers.send(frame).await.is_err() {
                return Ok(());
            }
        }

        stop_notice::send(&GatewayResponse::STOP_NOTICE, answers, reader).await
    };

    tokio::try_join!(read, framed::write_all(writer, &mut queue, WRITE_STALL))?;
    Ok(())
}

/// Whether a query can stay open for minutes.
fn is_lasting(ask: &GatewayAsk) -> bool {
    match ask {
        GatewayAsk::Carried(_, ask) => matches!(**ask, GatewayAsk::Presence { .. }),
        ask => matches!(ask, GatewayAsk::Call(_) | GatewayAsk::Presence { .. }),
    }
}

/// Answers a call or a wait. A call ends with its client, but a wait would outlast `stop`.
async fn carry_out(
    context: &PeerContext,
    ask: GatewayAsk,
    stop: &CancellationToken,
) -> GatewayAnswer {
    let GatewayAsk::Call(call) = ask else {
        let waited = Box::pin(stop.run_until_cancelled(answer(context, ask))).await;
        return waited.unwrap_or(GatewayAnswer::Noted);
    };

    GatewayAnswer::Called(match call.attachment {
        Some(_) => Box::pin(context.carrier.call(call)).await,
        None => {
            calls::carry_out(
                &context.table,
                &context.replica,
                context.settings.peers.reach,
                call,
            )
            .await
        }
    })
}

/// Sends a query to a gateway, which may be this one. `None` if the gateway can't be reached or
/// does not answer in time. It may have carried out the query all the same.
pub(crate) async fn ask(
    context: &PeerContext,
    epoch: Epoch,
    session: &Session,
    ask: GatewayAsk,
    within: Duration,
) -> Option<GatewayAnswer> {
    if context.lease.epoch() == Some(epoch) {
        return Deadline::after(within)
            .limit(answer(context, ask))
            .await
            .ok();
    }

    context.links.ask_session(epoch, session, ask, within).await
}

/// Answers a query.
#[expect(clippy::too_many_lines, reason = "one arm for each variant")]
pub(crate) async fn answer(context: &PeerContext, ask: GatewayAsk) -> GatewayAnswer {
    let subscriptions = context.table.subscriptions();
    match ask {
        GatewayAsk::Most { prefix, limit } => {
            let limit = TOPICS_MAX.min(limit as usize);
            // The directory ranks the other topics, by their numbers of gateways.
            let mut counts = subscriptions.shared_topics(&prefix);
            counts.retain(|(topic, _)| scope::has_prefix(topic, &prefix));
            GatewayAnswer::Most(largest(counts, limit))
        }
        GatewayAsk::Counts(topics) => GatewayAnswer::Counts(
            topics
                .iter()
                .map(|topic| subscriptions.count(topic) as u64)
                .collect(),
        ),
        GatewayAsk::Members {
            topic,
            after,
            limit,
        } => {
            let limit = MEMBERS_MAX.min(limit as usize);
            let (members, more) = subscribers::list(&context.table, &topic, after, limit);
            GatewayAnswer::Members { members, more }
        }
        GatewayAsk::Subscribe {
            connections,
            topics,
            begins,
            timeout_ms,
        } => {
            let deadline = Deadline::after(Duration::from_millis(timeout_ms.into()));
            let each = connections
                .into_iter()
                .map(|id| service_topics::change(context, id, &topics, begins, deadline));
            GatewayAnswer::Subscribed(join_all(each).await)
        }
        GatewayAsk::Presence {
            topic,
            known,
            timeout_ms,
        } => {
            let deadline = Deadline::after(Duration::from_millis(timeout_ms.into()));
            let whole = |known| subscribers::changed(&context.table, &topic, known, deadline);
            context.presence.sent_lists.answer(known, whole).await
        }
        GatewayAsk::Resumable {
            serial,
            proof,
            user,
            stops,
        } => GatewayAnswer::Offer(resume::resumable(context, serial, &proof, &user, stops).await),
        GatewayAsk::Resume {
            serial,
            proof,
            user,
            seq,
            onward,
        } => {
            let (missed, state) =
                resume::hand_over(context, serial, &proof, &user, seq, onward).await;
            GatewayAnswer::HandOver(missed, state)
        }
        GatewayAsk::LastEvent { topic, store: None } => {
            GatewayAnswer::LastEvent(context.event_cache.lock().get(&topic))
        }
        GatewayAsk::LastEvent {
            topic,
            store: Some(event),
        } => {
            context
                .event_cache
                .lock()
                .store(topic, event, context.connection_context.now_ms());
            GatewayAnswer::LastEvent(None)
        }
        GatewayAsk::Carried(id, ask) => Box::pin(ask_process(context, id, *ask)).await,
        GatewayAsk::Missed(_) | GatewayAsk::UnlistedCounts(_) => GatewayAnswer::Unanswered,
        GatewayAsk::Call(_) | GatewayAsk::CancelCall(_) => {
            unreachable!("the link takes these itself")
        }
        GatewayAsk::Probe(id) => GatewayAnswer::Probed(match context.table.get(id.serial) {
            Some(handle) if handle.belongs_to(id.epoch) => {
                handle.responds(Deadline::after(PROBE_WITHIN)).await
            }
            _ => false,
        }),
        GatewayAsk::LateBroadcasts {
            serial,
            user,
            known_at,
            messages,
        } => {
            resume::check_late_broadcasts(&context.table, serial, &user, known_at, &messages);
            GatewayAnswer::Noted
        }
        GatewayAsk::PushStats => GatewayAnswer::PushStats(context.pushes.stats(
            &*context.replica,
            &format!("gateway {}", context.settings.id),
        )),
        GatewayAsk::PushOutages => GatewayAnswer::PushOutages(
            context
                .pushes
                .outages(&format!("gateway {}", context.settings.id)),
        ),
        GatewayAsk::Report => GatewayAnswer::Report {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            report: Box::new(context.report()),
        },
        GatewayAsk::CloseCode(serial) => {
            GatewayAnswer::CloseCode(context.table.close_codes.of(serial))
        }
        GatewayAsk::Streams => GatewayAnswer::Streams(context.carrier.report()),
        GatewayAsk::Post(post) => {
            GatewayAnswer::Posted(context.mailboxes.post(post, &context.settings.clients))
        }
        GatewayAsk::Detached(ask) => GatewayAnswer::Detached(context.table.answer_detached(&ask)),
        GatewayAsk::TopicsOf(connections) => GatewayAnswer::Most(topics_of(context, &connections)),
    }
}

/// Passes a query on to a process. Its subscribers go on as changes, like those of this gateway.
async fn ask_process(context: &PeerContext, id: AttachmentId, ask: GatewayAsk) -> GatewayAnswer {
    let GatewayAsk::Presence {
        topic,
        known,
        timeout_ms,
    } = ask
    else {
        return context.carrier.ask(id, ask).await;
    };

    let whole = |known| {
        context.carrier.ask(
            id,
            GatewayAsk::Presence {
                topic,
                known,
                timeout_ms,
            },
        )
    };
    context.presence.sent_lists.answer(known, whole).await
}

/// Topics of some connections, each with the number of its subscribers among them.
fn topics_of(context: &PeerContext, connections: &[ConnectionId]) -> Vec<(Arc<str>, u64)> {
    let is_here = |id: &&ConnectionId| {
        context
            .table
            .get(id.serial)
            .is_some_and(|handle| handle.belongs_to(id.epoch))
    };

    let mut counts = BTreeMap::new();
    for id in connections.iter().filter(is_here) {
        for topic in context.table.subscriptions().of_connection(id.serial) {
            *counts.entry(topic).or_default() += 1;
        }
    }
    largest(counts.into_iter().collect(), TOPICS_MAX)
}

/// Topics with their numbers of subscribers, the largest first, then by name.
fn largest(counts: Vec<(Arc<str>, u64)>, limit: usize) -> Vec<(Arc<str>, u64)> {
    let mut most = BinaryHeap::with_capacity(limit + 1);
    for (topic, count) in counts {
        most.push((Reverse(count), topic));
        if most.len() > limit {
            most.pop();
        }
    }

    most.into_sorted_vec()
        .into_iter()
        .map(|(Reverse(count), topic)| (topic, count))
        .collect()
}
