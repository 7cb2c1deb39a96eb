//! Resolve rule against a view that lags behind the directory, and sockets that record their
//! messages.

mod batches;
mod broadcasts;
mod lists;
mod lost_streams;
mod moves;
mod no_store;
mod reachability;
mod sequences;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use switchboard_directory::{
    Batch, Command, ConnectionId, Directory, Entry, Epoch, GatewayAddresses, Op, OpenSession,
    Policy, Reason, Register, Revision,
};
use switchboard_peer::links::Routes;
use switchboard_runtime::net::http::Client;
use switchboard_wire::delivery::{
    self, BroadcastTotals, Delivery, DeliveryFailure, DeliveryResult, Message, Payload, Receipt,
    Recipients,
};
use switchboard_wire::peer::{Ack, TargetStatus, Who};

use super::*;
use crate::view::{
    AtRevision, ConnectionCounts, Drains, Endpoints, FormerConnections, FreshnessError,
    LocatedConnection, Reachability, SessionLoad, View, Waiters,
};

/// View of a process, beside the true state of the directory.
#[derive(Default)]
struct LaggingView {
    truth: Mutex<Directory>,
    known: Mutex<Directory>,
    no_quorum: Mutex<bool>,
    outage: view::Outage,
    /// Error for users who are not in memory when no node can be asked.
    nobody_to_ask: Mutex<Option<FreshnessError>>,
    /// User with more connections than an answer takes.
    crowded: Mutex<Option<&'static str>>,
    linearized: Mutex<u32>,
    /// Whether waits for a revision fail at once, as in a node whose log has stopped.
    is_stopped: Mutex<bool>,
    refused_waits: Mutex<u32>,
    age: Mutex<Duration>,
    departed: FormerConnections,
    reachability: Reachability,
    waiters: Waiters,
}

impl LaggingView {
    fn apply(&self, command: Command) {
        let mut truth = self.truth.lock().unwrap();
        let revision = truth.revision() + 1;
        let applied = truth.apply(
            revision,
            &Entry {
                at_ms: 0,
                commands: vec![command],
            },
        );
        self.departed.note(revision, &applied.events);
        self.reachability.note(&applied.events);
    }

    fn catch_up(&self) {
        *self.known.lock().unwrap() = self.truth.lock().unwrap().clone();
    }

    fn open(&self, gateway: &str, peer: Option<&str>) -> Epoch {
        self.open_at(
            gateway,
            GatewayAddresses {
                peer: peer.map(Into::into),
                ..GatewayAddresses::default()
            },
        )
    }

    fn open_at(&self, gateway: &str, addresses: GatewayAddresses) -> Epoch {
        let nonce = "n".into();
        self.apply(Command::OpenSession(OpenSession {
            gateway: gateway.into(),
            nonce,
            attempt: 1,
            lease_ms: 3000,
            addresses,
        }));
        self.truth.lock().unwrap().revision()
    }

    fn register(&self, epoch: Epoch, serial: u64, user: &str, device: &str) -> ConnectionId {
        let register = Register {
            serial,
            user: user.into(),
            device: device.into(),
            policy: Policy::multi(9),
            since: None,
            connected_at_ms: 0,
            remote: None,
            meta: None,
        };
        self.apply(Command::Batch(Batch {
            epoch,
            seq: None,
            ops: vec![Op::Register(register)],
        }));
        ConnectionId { epoch, serial }
    }

    fn unregister(&self, id: ConnectionId) {
        let ops = vec![Op::Unregister {
            serial: id.serial,
            reason: Reason::Closed,
        }];
        self.apply(Command::Batch(Batch {
            epoch: id.epoch,
            seq: None,
            ops,
        }));
    }
}

fn found(live: switchboard_directory::LiveConnection<'_>) -> LocatedConnection {
    LocatedConnection {
        id: live.id,
        connection: live.connection,
        session: Arc::clone(live.session),
    }
}

impl View for LaggingView {
    fn outage(&self) -> &view::Outage {
        &self.outage
    }

    fn users<'a>(
        &'a self,
        users: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<AtRevision<Vec<LocatedConnection>>>, FreshnessError>> {
        Box::pin(async move {
            if let Some(stale) = *self.nobody_to_ask.lock().unwrap() {
                return Err(stale);
            }
            if self
                .crowded
                .lock()
                .unwrap()
                .is_some_and(|crowded| users.contains(&crowded))
            {
                return Err(FreshnessError::TooMany);
            }
            let known = self.known.lock().unwrap();
            let look = |user: &&str| known.connections_of(user).into_iter().map(found).collect();
            Ok(users
                .iter()
                .map(|user| AtRevision {
                    value: look(user),
                    revision: known.revision(),
                })
                .collect())
        })
    }

    fn endpoints(
        &self,
        whom: &mut dyn Iterator<Item = Who>,
    ) -> Option<delivery::SmallList<Endpoints>> {
        let look = |who| match who {
            Who::User(user) => Some(self.user(&user).now_or_never()?.ok()?.endpoints()),
            Who::Holder(id) => Some(self.connection(id).now_or_never()?.ok()?.endpoints()),
        };
        whom.map(look).collect()
    }

    fn connection(
        &self,
        id: ConnectionId,
    ) -> BoxFuture<'_, Result<AtRevision<Option<LocatedConnection>>, FreshnessError>> {
        Box::pin(async move {
            let known = self.known.lock().unwrap();
            Ok(AtRevision {
                value: known.connection(id).map(found),
                revision: known.revision(),
            })
        })
    }

    fn scan(&self, _: Option<ConnectionId>, _: usize) -> AtRevision<Vec<LocatedConnection>> {
        unreachable!("a push lists nothing")
    }

    fn sessions(&self) -> AtRevision<Vec<SessionLoad>> {
        let known = self.known.lock().unwrap();
        let value = known.sessions().map(SessionLoad::from).collect();
        AtRevision {
            value,
            revision: known.revision(),
        }
    }

    fn subscribed(&self, topic: &Arc<str>) -> Option<AtRevision<view::Sessions>> {
        let known = self.known.lock().unwrap();
        let session = |epoch| Some((epoch, Arc::clone(known.session(epoch)?.session)));
        Some(AtRevision {
            value: known
                .sessions_of(topic)
                .into_iter()
                .filter_map(session)
                .collect(),
            revision: known.revision(),
        })
    }

    fn drains(&self) -> Drains {
        unreachable!("a push drains nothing")
    }

    fn former_connections(&self) -> &FormerConnections {
        &self.departed
    }

    fn waiters(&self) -> &Waiters {
        &self.waiters
    }

    fn reachability(&self) -> &Reachability {
        &self.reachability
    }

    fn counts(&self) -> AtRevision<ConnectionCounts> {
        unreachable!("a push counts nothing")
    }

    fn revision(&self) -> Revision {
        self.known.lock().unwrap().revision()
    }

    fn staleness(&self) -> Option<Duration> {
        Some(*self.age.lock().unwrap())
    }

    fn linearize(&self) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            *self.linearized.lock().unwrap() += 1;
            if *self.no_quorum.lock().unwrap() {
                return Err(FreshnessError::NoQuorum);
            }
            self.catch_up();
            Ok(())
        })
    }

    fn reach(&self, _: Revision, _: Duration) -> BoxFuture<'_, Result<(), FreshnessError>> {
        if *self.is_stopped.lock().unwrap() {
            *self.refused_waits.lock().unwrap() += 1;
            return Box::pin(ready(Err(FreshnessError::Timeout)));
        }
        Box::pin(ready(Ok(())))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DetachedStatus {
    Away,
    Moved(ConnectionId),
}

/// Sockets of one gateway.
#[derive(Default)]
struct Sockets {
    epoch: Mutex<Option<Epoch>>,
    open: Mutex<BTreeSet<u64>>,
    sent: Mutex<Vec<(u64, Arc<str>)>>,
    fenced: Mutex<bool>,
    /// Connection whose results take a second.
    late: Mutex<Option<u64>>,
    /// Revision that the sender of the latest broadcast knew.
    resolved: Mutex<Revision>,
    /// Clients that are detached or have moved. `kept` has the messages that wait for them.
    away: Mutex<BTreeMap<u64, DetachedStatus>>,
    kept: Mutex<Vec<(u64, Arc<str>)>>,
    /// Number of messages that arrived, each for any number of targets.
    taken: Mutex<usize>,
    /// Number of messages in each frame.
    frames: Mutex<Vec<usize>>,
    /// Whether the `Idempotency-Key` of all messages was used with another body.
    key_reused: Mutex<bool>,
    /// Single connections for which the key was used with another body.
    key_reused_at: Mutex<BTreeSet<ConnectionId>>,
}

impl Sockets {
    fn take(&self, delivery: &Delivery) -> DeliveryResult {
        *self.taken.lock().unwrap() += 1;
        let is_reused_at = |id| self.key_reused_at.lock().unwrap().contains(id);
        if *self.key_reused.lock().unwrap() || delivery.connections().iter().any(is_reused_at) {
            return DeliveryFailure::KeyReused.into();
        }
        let targets = match &delivery.to {
            Recipients::Connections(targets) => targets,
            Recipients::Broadcast(_) => {
                *self.resolved.lock().unwrap() = delivery.resolved;
                return self.broadcast(&delivery.message);
            }
            Recipients::Detached(to) => {
                let id = if to.may_wait {
                    Arc::<str>::from(&*delivery.message.id)
                } else {
                    "missed".into()
                };
                let keep =
                    |target: &ConnectionId| match self.away.lock().unwrap().get(&target.serial) {
                        Some(DetachedStatus::Away) => {
                            self.kept
                                .lock()
                                .unwrap()
                                .push((target.serial, Arc::clone(&id)));
                            Receipt::new(*target, TargetStatus::Queued)
                        }
                        Some(DetachedStatus::Moved(to)) => Receipt {
                            moved_to: Some(*to),
                            ..Receipt::new(*target, TargetStatus::Gone)
                        },
                        None => Receipt::new(*target, TargetStatus::Gone),
                    };
                return to.connections.iter().map(keep).collect();
            }
        };
        let status = |target: &ConnectionId| {
            if !self.open.lock().unwrap().contains(&target.serial) {
                return TargetStatus::Gone;
            }
            if *self.fenced.lock().unwrap() {
                return TargetStatus::Fenced;
            }
            self.sent
                .lock()
                .unwrap()
                .push((target.serial, Arc::<str>::from(&*delivery.message.id)));
            TargetStatus::Written
        };
        targets
            .iter()
            .map(|target| Receipt::new(*target, status(target)))
            .collect()
    }
}

impl Local for Sockets {
    fn epoch(&self) -> Option<Epoch> {
        *self.epoch.lock().unwrap()
    }

    async fn deliver(
        &self,
        deliveries: &[Delivery],
        entered: impl FnOnce() + Send,
        on_early: early_results::OnEarlyResults<'_>,
    ) -> delivery::SmallList<DeliveryResult> {
        self.frames.lock().unwrap().push(deliveries.len());
        let late = *self.late.lock().unwrap();
        let late_until = switchboard_deadline::Deadline::after(Duration::from_secs(1));

        let mut pending = Vec::new();
        for delivery in deliveries {
            let result = self.take(delivery);
            let is_late = delivery
                .connections()
                .iter()
                .any(|id| Some(id.serial) == late);
            pending.push(async move {
                if is_late {
                    late_until.passed().await;
                }
                result
            });
        }
        entered();

        let linger = switchboard_deadline::Deadline::after(early_results::LINGER);
        early_results::collect(pending.into_iter(), linger, on_early).await
    }
}

struct Bench {
    view: Arc<LaggingView>,
    sockets: Arc<Sockets>,
    router: Router<LaggingView, Sockets>,
    here: Epoch,
}

impl Bench {
    fn new() -> Self {
        let (view, sockets) = (Arc::<LaggingView>::default(), Arc::<Sockets>::default());
        let here = view.open("here", None);
        *sockets.epoch.lock().unwrap() = Some(here);
        let links = Links::new("test", "a test", Routes::new("test", "a test"));
        let router = Router::new(
            Arc::clone(&view),
            Arc::clone(&sockets),
            links,
            Client::new(),
            Arc::new(no_store::NoStore),
            "test".into(),
        );
        Self {
            view,
            sockets,
            router,
            here,
        }
    }

    async fn push(&self, request: PushRequest) -> PushResult {
        self.router.push(&[request]).await.remove(0)
    }

    async fn reach_detached(&self, request: &PushRequest, result: PushResult) -> PushResult {
        let context = router::BatchContext {
            trace: None,
            run: None,
            deadline: switchboard_deadline::Deadline::after(Duration::MAX),
        };
        self.router.reach_detached(request, result, context).await
    }

    fn frames(&self) -> Vec<usize> {
        self.sockets.frames.lock().unwrap().clone()
    }

    /// Registers a client with an open socket on this gateway.
    fn client(&self, serial: u64, user: &str, device: &str) -> ConnectionId {
        self.sockets.open.lock().unwrap().insert(serial);
        self.view.register(self.here, serial, user, device)
    }

    fn leaves(&self, id: ConnectionId) {
        self.sockets.open.lock().unwrap().remove(&id.serial);
        self.view.unregister(id);
    }

    fn sent(&self) -> Vec<(u64, String)> {
        self.sockets
            .sent
            .lock()
            .unwrap()
            .iter()
            .map(|(serial, id)| (*serial, id.to_string()))
            .collect()
    }

    fn linearized(&self) -> u32 {
        *self.view.linearized.lock().unwrap()
    }
}

fn request(target: Target, id: &str) -> PushRequest {
    PushRequest::new(
        target,
        Message {
            id: id.into(),
            data: Payload::Json("1".into()),
            timeout_ms: 200,
            ..Message::default()
        },
    )
}

fn to_user(user: &str, id: &str) -> PushRequest {
    request(Target::User(user.into()), id)
}

fn statuses(pushed: &PushReport) -> Vec<(u64, TargetStatus)> {
    pushed
        .results
        .iter()
        .map(|result| (result.id.serial, result.status))
        .collect()
}

#[tokio::test]
async fn what_is_known_is_used_without_asking() {
    let bench = Bench::new();
    bench.client(1, "a", "web");
    bench.client(2, "a", "ios");
    bench.view.catch_up();
    let pushed = bench.push(to_user("a", "m")).await.unwrap();
    assert_eq!(
        statuses(&pushed),
        [(1, TargetStatus::Written), (2, TargetStatus::Written)]
    );
    assert_eq!((pushed.revision, bench.linearized()), (3, 0));
}

#[tokio::test]
async fn who_has_moved_is_found_by_one_linearizable_read() {
    let bench = Bench::new();
    let old = bench.client(1, "a", "web");
    bench.client(2, "a", "ios");
    bench.view.catch_up();
    bench.leaves(old);
    bench.client(3, "a", "web");
    let pushed = bench.push(to_user("a", "m")).await.unwrap();
    // A connection that is confirmed to be gone is no target. The other one does not get the
    // message twice.
    assert_eq!(
        statuses(&pushed),
        [(2, TargetStatus::Written), (3, TargetStatus::Written)]
    );
    assert_eq!((bench.sent().len(), bench.linearized()), (2, 1));
}

#[tokio::test]
async fn offline_is_said_after_a_linearizable_read_only() {
    let bench = Bench::new();
    let id = bench.client(1, "a", "web");
    bench.view.catch_up();
    bench.leaves(id);
    *bench.view.no_quorum.lock().unwrap() = true;
    for request in [
        to_user("a", "m"),
        to_user("nobody", "m"),
        request(Target::Connection(id), "m"),
    ] {
        assert_eq!(
            bench.push(request).await,
            Err(PushRefused::Unavailable(FreshnessError::NoQuorum))
        );
    }
    *bench.view.no_quorum.lock().unwrap() = false;
    *bench.view.nobody_to_ask.lock().unwrap() = Some(FreshnessError::NoQuorum);
    let unknown = bench.push(to_user("nobody", "m")).await;
    assert_eq!(
        unknown,
        Err(PushRefused::Unavailable(FreshnessError::NoQuorum)),
        "who is not in memory is not offline"
    );
    *bench.view.nobody_to_ask.lock().unwrap() = None;
    for request in [
        to_user("a", "m"),
        to_user("nobody", "m"),
        request(Target::Connection(id), "m"),
    ] {
        assert_eq!(
            bench.push(request).await,
            Err(PushRefused::Offline {
                as_of: 3,
                queued: 0,
                is_stale: false
            })
        );
    }
    assert_eq!(bench.sent(), []);
}

#[tokio::test]
async fn without_a_quorum_what_was_reached_is_told_with_what_was_not() {
    let bench = Bench::new();
    let gone = bench.client(1, "a", "web");
    bench.client(2, "a", "ios");
    bench.view.catch_up();
    bench.leaves(gone);
    *bench.view.no_quorum.lock().unwrap() = true;
    let pushed = bench.push(to_user("a", "m")).await.unwrap();
    assert_eq!(
        statuses(&pushed),
        [(1, TargetStatus::Gone), (2, TargetStatus::Written)]
    );
}

#[tokio::test]
async fn a_fenced_gateway_is_told_as_such_also_without_a_quorum() {
    let bench = Bench::new();
    bench.client(1, "a", "web");
    bench.view.catch_up();
    *bench.sockets.fenced.lock().unwrap() = true;
    for no_quorum in [false, true] {
        *bench.view.no_quorum.lock().unwrap() = no_quorum;
        let pushed = bench.push(to_user("a", "m")).await.unwrap();
        assert_eq!(statuses(&pushed), [(1, TargetStatus::Fenced)]);
    }
    assert_eq!((bench.linearized(), bench.sent()), (2, Vec::new()));
}

#[tokio::test]
async fn a_batch_keeps_its_order_also_when_its_target_has_to_be_found_again() {
    let bench = Bench::new();
    let old = bench.client(1, "a", "web");
    bench.client(2, "b", "web");
    bench.view.catch_up();
    bench.leaves(old);
    bench.client(3, "a", "web");
    let requests: Vec<_> = (0..20)
        .map(|n| to_user(if n % 4 == 0 { "b" } else { "a" }, &format!("m-{n:02}")))
        .collect();
    let pushed = bench.router.push(&requests).await;
    let written = |pushed: &Result<PushReport, PushRefused>| {
        pushed
            .as_ref()
            .is_ok_and(|p| p.results[0].status == TargetStatus::Written)
    };
    assert!(pushed.iter().all(written), "{pushed:?}");
    for serial in [2, 3] {
        let of_one: Vec<String> = bench
            .sent()
            .into_iter()
            .filter(|sent| sent.0 == serial)
            .map(|sent| sent.1)
            .collect();
        assert!(
            of_one.is_sorted() && of_one.len() == if serial == 3 { 15 } else { 5 },
            "{of_one:?}"
        );
    }
    assert_eq!(
        bench.linearized(),
        1,
        "what waits for one target shares its read"
    );
}

#[tokio::test]
async fn a_batch_keeps_its_order_for_a_connection_however_that_is_named() {
    for is_known in [true, false] {
        let bench = Bench::new();
        let id = bench.client(1, "a", "web");
        let gone = bench.client(2, "a", "web");
        if is_known {
            bench.view.catch_up();
        }
        bench.leaves(gone);
        let targets = [
            Target::Connection(id),
            Target::User("a".into()),
            Target::Connection(gone),
        ];
        let requests: Vec<_> = (0..20)
            .map(|n| request(targets[n % 3].clone(), &format!("m-{n:02}")))
            .collect();
        let pushed = bench.router.push(&requests).await;
        for (n, pushed) in pushed.into_iter().enumerate() {
            match pushed {
                Ok(pushed) => assert_eq!(statuses(&pushed), [(1, TargetStatus::Written)]),
                Err(refused) => {
                    assert_eq!(
                        (n % 3, refused),
                        (
                            2,
                            PushRefused::Offline {
                                as_of: 4,
                                queued: 0,
                                is_stale: false
                            }
                        )
                    );
                }
            }
        }
        let sent: Vec<String> = bench.sent().into_iter().map(|sent| sent.1).collect();
        assert!(sent.is_sorted() && sent.len() == 14, "{sent:?}");
    }
}

#[tokio::test]
async fn a_gateway_that_refuses_is_unreachable_and_holds_nobody_up() {
    let bench = Bench::new();
    let dead = bench.view.open("dead", Some("127.0.0.1:1"));
    let nowhere = bench.view.open("nowhere", None);
    bench.view.register(dead, 1, "a", "");
    bench.view.register(nowhere, 1, "a", "");
    bench.client(2, "a", "");
    bench.view.catch_up();
    let pushed = bench.push(to_user("a", "m")).await.unwrap();
    let mut by_gateway: Vec<_> = pushed
        .results
        .iter()
        .map(|r| (r.gateway.to_string(), r.status))
        .collect();
    by_gateway.sort_by(|a, b| a.0.cmp(&b.0));
    let unreachable = |name: &str| (name.to_owned(), TargetStatus::Unreachable);
    assert_eq!(
        by_gateway,
        [
            unreachable("dead"),
            ("here".to_owned(), TargetStatus::Written),
            unreachable("nowhere")
        ]
    );
    assert_eq!(bench.linearized(), 1, "it may have moved meanwhile");
}

#[tokio::test]
async fn devices_exceptions_and_epochs_choose_among_the_connections() {
    let bench = Bench::new();
    let web = bench.client(1, "a", "web");
    bench.client(2, "a", "ios");
    bench.view.catch_up();
    let devices = |device: &str| PushRequest {
        devices: [device.into()].into(),
        ..to_user("a", "m")
    };
    assert_eq!(
        statuses(&bench.push(devices("ios")).await.unwrap()),
        [(2, TargetStatus::Written)]
    );
    assert_eq!(
        bench.push(devices("tv")).await,
        Err(PushRefused::Offline {
            as_of: 3,
            queued: 0,
            is_stale: false
        })
    );
    let except = |except: Vec<u64>| {
        let except = except
            .into_iter()
            .map(|serial| ConnectionId {
                epoch: bench.here,
                serial,
            })
            .collect();
        PushRequest {
            except,
            ..to_user("a", "m")
        }
    };
    assert_eq!(
        statuses(&bench.push(except(vec![2])).await.unwrap()),
        [(1, TargetStatus::Written)]
    );
    assert_eq!(
        statuses(&bench.push(except(vec![1, 2])).await.unwrap()),
        [],
        "excepted is not offline"
    );
    let if_match = |epoch| PushRequest {
        if_match: Some(epoch),
        ..request(Target::Connection(web), "m")
    };
    assert!(bench.push(if_match(bench.here)).await.is_ok());
    assert_eq!(
        bench.push(if_match(77)).await,
        Err(PushRefused::Fenced { epoch: bench.here })
    );
}

#[tokio::test]
async fn what_may_wait_is_kept_for_a_client_that_is_away_and_nothing_else_is() {
    let bench = Bench::new();
    let (web, _ios) = (bench.client(1, "a", "web"), bench.client(2, "a", "ios"));
    bench.leaves(web);
    bench
        .sockets
        .away
        .lock()
        .unwrap()
        .insert(1, DetachedStatus::Away);
    let patient = |user, id| PushRequest {
        may_wait: true,
        ..to_user(user, id)
    };
    assert_eq!(
        statuses(&bench.push(to_user("a", "m-1")).await.unwrap()),
        [(2, TargetStatus::Written)]
    );
    let both = bench.push(patient("a", "m-2")).await.unwrap();
    assert_eq!(
        statuses(&both),
        [(2, TargetStatus::Written), (1, TargetStatus::Queued)]
    );
    let named = PushRequest {
        may_wait: true,
        ..request(Target::Connection(web), "m-3")
    };
    assert_eq!(
        statuses(&bench.push(named).await.unwrap()),
        [(1, TargetStatus::Queued)]
    );
    let excepted = PushRequest {
        except: [web].into(),
        ..patient("a", "m-4")
    };
    assert_eq!(
        statuses(&bench.push(excepted).await.unwrap()),
        [(2, TargetStatus::Written)]
    );
    assert!(matches!(
        bench.push(patient("b", "m-5")).await,
        Err(PushRefused::Offline { .. })
    ));
    assert_eq!(
        *bench.sockets.kept.lock().unwrap(),
        [(1, "missed".into()), (1, "m-2".into()), (1, "m-3".into())]
    );
    bench.push(to_user("a", "m-6")).await.unwrap();
    assert_eq!(
        bench.sockets.kept.lock().unwrap().len(),
        3,
        "the gateway hears of a miss once"
    );
}

#[tokio::test]
async fn a_message_follows_a_client_that_comes_back_and_reaches_it_once() {
    let bench = Bench::new();
    let here = bench.here;
    let first = bench.client(1, "a", "web");
    bench.leaves(first);
    bench.view.catch_up();
    // The client has moved twice, and this process has not seen either move.
    let second = bench.client(2, "a", "web");
    bench.leaves(second);
    bench.client(3, "a", "web");
    let moved = |serial| {
        DetachedStatus::Moved(ConnectionId {
            epoch: here,
            serial,
        })
    };
    bench
        .sockets
        .away
        .lock()
        .unwrap()
        .extend([(1, moved(2)), (2, moved(3))]);
    let request = |id| PushRequest {
        may_wait: true,
        ..to_user("a", id)
    };
    let pushed = bench
        .reach_detached(
            &request("m-1"),
            Err(PushRefused::Offline {
                as_of: 1,
                queued: 0,
                is_stale: false,
            }),
        )
        .await
        .unwrap();
    assert_eq!(statuses(&pushed), [(3, TargetStatus::Written)]);
    assert_eq!(
        statuses(&bench.push(request("m-2")).await.unwrap()),
        [(3, TargetStatus::Written)]
    );
    assert_eq!(bench.sent(), [(3, "m-1".to_owned()), (3, "m-2".to_owned())]);
}

#[tokio::test]
async fn an_old_view_is_confirmed_first_unless_the_caller_accepts_it() {
    let bench = Bench::new();
    bench.client(1, "a", "web");
    bench.view.catch_up();
    bench.client(2, "a", "ios");
    *bench.view.age.lock().unwrap() = 2 * view::VIEW_AGE_MAX;
    let reached = async |request| {
        bench
            .push(request)
            .await
            .map(|pushed| (pushed.results.len(), pushed.is_stale))
    };
    assert_eq!(
        (
            reached(PushRequest {
                is_cached: true,
                ..to_user("a", "m")
            })
            .await,
            bench.linearized()
        ),
        (Ok((1, false)), 0)
    );
    *bench.view.no_quorum.lock().unwrap() = true;
    assert_eq!(reached(to_user("a", "m")).await, Ok((1, true)));
    *bench.view.no_quorum.lock().unwrap() = false;
    assert_eq!(reached(to_user("a", "m")).await, Ok((2, false)));
}
