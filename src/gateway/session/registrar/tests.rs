//! Registrar against an in-memory directory. Whatever gets lost on the way, in the end the
//! directory has exactly the connections with open sockets, and each of them knows its grant.

mod members;

use switchboard_directory::{Command, Handover, Per};

use super::*;
use crate::connection::handle::{ClientInfo, ConnectionContext};
use crate::lease::Lease;
use crate::metrics::GatewayMetrics;
use crate::session::directory_events::DirectoryEventHandler;
use crate::settings::Settings;
use crate::testing::TestDirectory;

type SubscribeOutcome =
    oneshot::Receiver<Result<switchboard_directory::Revision, SubscriptionError>>;

struct Bench {
    world: TestDirectory,
    table: Arc<ConnectionTable>,
    connection_context: Arc<ConnectionContext>,
    commands: mpsc::Sender<RegistrarCommand>,
    session: watch::Sender<Option<Epoch>>,
    rules: watch::Sender<Arc<MemberRules>>,
    lease: Arc<Lease>,
    fenced: watch::Receiver<Epoch>,
    attempts: u64,
    stop: CancellationToken,
}

impl Bench {
    fn start(seed: u64, max: u32) -> Self {
        Self::start_with(seed, Policy::multi(max))
    }

    fn start_with(seed: u64, policy: Policy) -> Self {
        let world = TestDirectory::new(seed);
        let table = Arc::<ConnectionTable>::default();
        let (commands, commands_out) = mpsc::channel(10_000);
        let (session, session_out) = watch::channel(None);
        let (fenced, fenced_out) = watch::channel(0);
        let (rules, member_rules) = watch::channel(Arc::default());
        let channels = RegistrarChannels {
            commands: commands_out,
            session: session_out,
            fenced,
            member_rules,
        };
        let limits = RegistrarLimits {
            batch_ops: 16,
            batch_ops_max: 40,
            ..RegistrarLimits::default()
        };
        let settings = Settings {
            registrar: limits.clone(),
            ..Settings::default()
        };
        let lease = Arc::<Lease>::default();
        let connection_context = Arc::new(ConnectionContext::new(
            &settings,
            &lease,
            GatewayMetrics::new("test"),
        ));
        world.watched_by(Some(Arc::new(DirectoryEventHandler::new(
            Arc::clone(&table),
            Arc::clone(&lease),
            commands.clone(),
        ))));
        let stop = CancellationToken::new();
        let registrar = Registrar::new(world.clone(), Arc::clone(&table), limits, policy, channels);
        tokio::spawn(registrar.run(stop.clone()));
        Self {
            world,
            table,
            connection_context,
            commands,
            session,
            rules,
            lease,
            fenced: fenced_out,
            attempts: 0,
            stop,
        }
    }

    fn open_session(&mut self) -> Epoch {
        self.attempts += 1;
        let epoch = self.world.open_session(self.attempts);
        self.lease.hold(epoch, Duration::MAX);
        self.session.send_replace(Some(epoch));
        epoch
    }

    async fn register(&self, user: &str) -> Arc<Handle> {
        let who = ClientInfo {
            user: user.into(),
            device: "".into(),
            remote: None,
            meta: None,
            connected_at_ms: 0,
        };
        let handle = Arc::new(Handle::new(who, Arc::clone(&self.connection_context), 0));
        self.commands
            .send(RegistrarCommand::Register(Arc::clone(&handle)))
            .await
            .unwrap();
        handle
    }

    /// Subscribes a client as a service would. The returned receiver resolves when the directory
    /// has confirmed the subscription, or never will.
    async fn subscribe(&self, handle: &Arc<Handle>, topic: &str) -> Option<SubscribeOutcome> {
        // No service can name a client before the registrar has given it a serial.
        if handle.serial() == 0 {
            return None;
        }

        let entered = UnconfirmedSubscription::with_receiver(
            &self.table,
            Arc::clone(handle),
            vec![topic.into()],
        );
        let (subscribe, told) = entered.ok()?;
        self.commands
            .send(RegistrarCommand::Subscribe(Box::new(subscribe)))
            .await
            .unwrap();
        Some(told)
    }

    async fn unregister(&self, handle: Arc<Handle>) {
        handle.stop(None);
        self.commands
            .send(RegistrarCommand::Unregister(
                handle,
                Reason::Closed,
                oneshot::channel().0,
            ))
            .await
            .unwrap();
    }

    /// Plays the part of the sockets: closes the connections that are to be closed. Returns whether
    /// there were any.
    async fn close_those_that_end(&self, open: &mut Vec<Arc<Handle>>) -> bool {
        let (ending, others) = std::mem::take(open)
            .into_iter()
            .partition::<Vec<_>, _>(|handle| handle.is_ending());
        *open = others;
        let any = !ending.is_empty();
        for handle in ending {
            self.unregister(handle).await;
        }
        any
    }

    async fn idle(&self) {
        // Gives the registrar time to notice a new session; until then it is idle.
        tokio::time::sleep(Duration::from_millis(1)).await;
        let (tell, idle) = oneshot::channel();
        self.commands
            .send(RegistrarCommand::WhenIdle(tell))
            .await
            .unwrap();
        tokio::time::timeout(Duration::from_secs(600), idle)
            .await
            .expect("it comes to rest")
            .unwrap();
    }

    /// Checks that the directory agrees with the open sockets.
    fn check(&self, epoch: Epoch, open: &[Arc<Handle>], why: &str) {
        let mut expected: Vec<(Serial, String, Option<ConnectionGrant>)> = open
            .iter()
            .map(|handle| {
                (
                    handle.serial(),
                    handle.client.user.to_string(),
                    handle.grant(),
                )
            })
            .collect();
        expected.sort_by_key(|(serial, ..)| *serial);
        let held: Vec<(Serial, String, Option<ConnectionGrant>)> = self.world.read(|directory| {
            let live = directory.scan(None).map(|live| {
                let bound = ConnectionGrant {
                    epoch: live.id.epoch,
                    granted: live.connection.granted,
                };
                (
                    live.id.serial,
                    live.connection.user.to_string(),
                    Some(bound),
                )
            });
            live.collect()
        });
        assert_eq!(held, expected, "{why}");
        assert!(
            held.iter()
                .all(|(.., bound)| bound.is_some_and(|bound| bound.epoch == epoch)),
            "{why}"
        );
        assert_eq!(self.table.all().len(), open.len(), "{why}");
        let mut wanted = self.table.subscriptions().topics();
        wanted.sort();
        let joined: Vec<Arc<str>> = self
            .world
            .read(|directory| directory.topics_of(epoch, None).map(Arc::from).collect());
        assert_eq!(joined, wanted, "{why}");
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Connects and disconnects clients while answers get lost and sessions end. In the end the
/// directory and the sockets agree.
async fn come_and_go(seed: u64, policy: Policy) {
    let mut bench = Bench::start_with(seed, policy);
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut open: Vec<Arc<Handle>> = Vec::new();
    let mut epoch = bench.open_session();
    bench.world.set_trouble(rng.u8(0..70));
    let mut told = Vec::new();
    for step in 0..250 {
        if rng.u8(0..4) == 0 && !open.is_empty() {
            let handle = &open[rng.usize(0..open.len())];
            let topic = format!("t-{}", rng.u8(0..4));
            if rng.bool() {
                told.extend(bench.subscribe(handle, &topic).await);
            } else {
                bench
                    .table
                    .subscriptions()
                    .unsubscribe(handle.serial(), &[topic.into()]);
            }
        }
        match rng.u8(0..25) {
            0 if step % 5 == 0 => bench.world.end_session(epoch),
            1..=6 if !open.is_empty() => {
                let handle = open.swap_remove(rng.usize(0..open.len()));
                bench.unregister(handle).await;
            }
            7 => tokio::time::sleep(Duration::from_millis(rng.u64(0..60))).await,
            8..=10 => {
                bench.close_those_that_end(&mut open).await;
            }
            _ => open.push(bench.register(&format!("u-{}", rng.u8(0..9))).await),
        }
        // Plays the part of the session keeper.
        if *bench.fenced.borrow_and_update() == epoch {
            bench.session.send_replace(None);
            epoch = bench.open_session();
        }
    }
    bench.world.set_trouble(0);
    loop {
        bench.idle().await;
        if bench.close_those_that_end(&mut open).await {
            continue;
        }
        if *bench.fenced.borrow_and_update() != epoch {
            break;
        }
        bench.session.send_replace(None);
        epoch = bench.open_session();
    }
    if bench
        .world
        .read(|directory| directory.session(epoch).is_none())
    {
        // The session ended after its last batch, so the registrar has not noticed.
        bench.session.send_replace(None);
        epoch = bench.open_session();
        bench.idle().await;
    }
    bench.check(epoch, &open, &format!("seed {seed}"));
    let is_open =
        |told: &mut SubscribeOutcome| told.try_recv() == Err(oneshot::error::TryRecvError::Empty);
    assert!(
        !told.iter_mut().any(is_open),
        "seed {seed}: subscriptions that are never answered"
    );
    if policy.claim().is_some() {
        let users: std::collections::BTreeSet<_> =
            open.iter().map(|handle| &handle.client.user).collect();
        assert_eq!(
            users.len(),
            open.len(),
            "seed {seed}: a user has more than one"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn in_the_end_the_directory_has_exactly_the_open_sockets() {
    for seed in 1..40 {
        come_and_go(seed, Policy::multi(1000)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn in_the_end_every_user_has_one_socket_that_knows_its_grant_whoever_wins() {
    let per = Per::User;
    for seed in 1..15 {
        come_and_go(
            seed,
            Policy::NewestWins {
                per,
                handover: Handover::Wait,
            },
        )
        .await;
        come_and_go(
            seed,
            Policy::NewestWins {
                per,
                handover: Handover::Immediate,
            },
        )
        .await;
        come_and_go(seed, Policy::OldestWins { per }).await;
    }
}

/// Course of a partition between a gateway and the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Partition {
    /// The requests arrive after its end.
    Delays,
    /// It begins with the batch of the registration, which is lost.
    LosesBatch,
    EndsSession,
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_socket_leaves_the_place_to_the_one_that_was_granted_meanwhile() {
    for handover in [Handover::Wait, Handover::Immediate] {
        for partition in [
            Partition::Delays,
            Partition::LosesBatch,
            Partition::EndsSession,
        ] {
            let policy = Policy::NewestWins {
                per: Per::User,
                handover,
            };
            let mut bench = Bench::start_with(1, policy);
            let epoch = bench.open_session();
            bench.idle().await;

            bench
                .world
                .cut_off_after(u32::from(partition == Partition::LosesBatch));
            let abandoned = bench.register("charger").await;
            let lonely = bench.register("meter").await;
            tokio::time::sleep(Duration::from_secs(5)).await;
            let elsewhere = bench.world.open_session_of("gw-2", 1);
            bench
                .world
                .register_elsewhere(elsewhere, 1, "charger", policy);

            let delayed = bench.world.reconnect();
            match partition {
                Partition::Delays => {
                    for batch in delayed {
                        bench.world.apply(Command::Batch(batch));
                    }
                }
                Partition::LosesBatch => assert!(!delayed.is_empty()),
                Partition::EndsSession => {
                    bench.world.end_session(epoch);
                    bench.open_session();
                }
            }
            bench.idle().await;

            let code = abandoned.close_reason().map(|reason| reason.number());
            assert_eq!(
                code,
                Some(CloseCode::Overloaded.code()),
                "{handover:?}, {partition:?}"
            );
            assert!(lonely.grant().is_some(), "{handover:?}, {partition:?}");

            let again = bench.register("charger").await;
            bench.idle().await;
            assert!(!again.is_ending(), "a client that reconnects is the newest");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_waits_when_nothing_is_under_way_and_what_comes_meanwhile_is_gathered() {
    let mut bench = Bench::start(1, 1000);
    let epoch = bench.open_session();
    let mut open = vec![bench.register("a").await];
    let began = Instant::now();
    while bench.world.batches() == 0 {
        yield_now().await;
    }
    assert_eq!(began.elapsed(), Duration::ZERO, "no artificial wait");
    for _ in 0..10 {
        open.push(bench.register("b").await);
    }
    bench.idle().await;
    assert!(
        bench.world.batches() <= 3,
        "{} batches for 11 registrations",
        bench.world.batches()
    );
    bench.check(epoch, &open, "all registered");
}

#[tokio::test(start_paused = true)]
async fn one_connection_too_many_is_told_and_leaves_no_ghost() {
    let mut bench = Bench::start(1, 2);
    let epoch = bench.open_session();
    let mut open = Vec::new();
    for _ in 0..3 {
        open.push(bench.register("a").await);
    }
    bench.idle().await;
    let refused = open.pop().unwrap();
    assert!(refused.is_ending() && refused.grant().is_none());
    bench.unregister(refused).await;
    bench.idle().await;
    bench.check(epoch, &open, "two are left");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_gives_up_before_its_commit_leaves_no_ghost() {
    let mut bench = Bench::start(1, 1000);
    bench.world.set_trouble(100);
    let epoch = bench.open_session();
    let handle = bench.register("a").await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    let unsent = bench.register("b").await;
    bench.unregister(handle).await;
    bench.unregister(unsent).await;
    bench.world.set_trouble(0);
    bench.idle().await;
    bench.check(epoch, &[], "nobody is left");
}

#[tokio::test(start_paused = true)]
async fn what_waited_without_a_session_is_registered_in_the_first_one() {
    let mut bench = Bench::start(1, 1000);
    let open = [bench.register("a").await, bench.register("b").await];
    bench.idle().await;
    assert_eq!(bench.world.batches(), 0);
    let epoch = bench.open_session();
    bench.idle().await;
    bench.check(epoch, &open, "both registered");
}

#[tokio::test(start_paused = true)]
async fn a_storm_on_one_topic_costs_a_few_operations_and_is_answered_when_it_is_committed() {
    let mut bench = Bench::start(1, 1000);
    let epoch = bench.open_session();
    let mut open = Vec::new();
    for _ in 0..50 {
        open.push(bench.register("a").await);
    }
    bench.idle().await;
    let before = bench.world.batches();
    let mut told = Vec::new();
    for _ in 0..20 {
        for handle in &open {
            told.extend(bench.subscribe(handle, "room").await);
            bench
                .table
                .subscriptions()
                .unsubscribe(handle.serial(), &["room".into()]);
        }
        yield_now().await;
    }
    told.extend(bench.subscribe(&open[7], "room").await);
    bench.idle().await;
    let told: Vec<_> = told
        .iter_mut()
        .map(|told| told.try_recv().unwrap())
        .collect();
    let last = told.last().unwrap().clone().unwrap();
    assert_eq!(
        (
            told.len(),
            bench.world.read(|directory| directory.sessions_of("room"))
        ),
        (1001, vec![epoch])
    );
    assert!(last <= bench.world.read(|directory| directory.revision()));
    let batches = bench.world.batches() - before;
    assert!(
        batches <= 20,
        "{batches} batches for 2,001 changes of one topic"
    );
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_a_subscription_is_told_in_time_and_then_does_not_have_it() {
    let mut bench = Bench::start(1, 1000);
    let epoch = bench.open_session();
    let handle = bench.register("a").await;
    bench.idle().await;
    bench.world.set_trouble(100);
    let told = bench.subscribe(&handle, "room").await.unwrap();
    assert_eq!(told.await.unwrap(), Err(SubscriptionError::no_leader()));
    assert!(!bench.table.subscriptions().is_wanted("room"));
    bench.world.set_trouble(0);
    bench.idle().await;
    bench.check(epoch, &[handle], "nothing is left of it");
}

#[tokio::test(start_paused = true)]
async fn a_rider_joins_the_next_batch_or_leaves_after_its_wait() {
    let mut bench = Bench::start(1, 16);
    bench.world.set_trouble(0);
    let epoch = bench.open_session();
    let mut open = Vec::new();
    for user in ["a", "b", "c"] {
        open.push(bench.register(user).await);
    }
    bench.idle().await;

    let ride = async |handle: Arc<Handle>| {
        handle.stop(None);
        let command = RegistrarCommand::UnregisterSoon(handle, Reason::Closed);
        bench.commands.send(command).await.unwrap();
        tokio::time::sleep(RIDE_WAIT_MAX * 2 / 3).await;
    };
    let before = bench.world.batches();

    ride(open.remove(0)).await;
    assert_eq!(bench.world.batches(), before);
    open.push(bench.register("d").await);
    tokio::time::sleep(RIDE_WAIT_MAX * 4).await;
    assert_eq!(bench.world.batches(), before + 1);
    bench.check(epoch, &open, "with a registration");

    // The second rider does not prolong the wait of the first.
    ride(open.remove(0)).await;
    ride(open.remove(0)).await;
    assert_eq!(bench.world.batches(), before + 2);
    bench.idle().await;
    bench.check(epoch, &open, "after the wait");
}
