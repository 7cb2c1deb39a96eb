//! Tests with a group of real nodes on loopback, with real disks, in one process.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::{HeaderMap, Method, StatusCode};
use bytes::Bytes;
use switchboard_directory::copy::ConnectionList;
use switchboard_directory::limits::USER_BYTES_MAX;
use switchboard_directory::{
    Ban, Batch, ConnectionId, Event, GatewayAddresses, Op, OpOutcome, OpenSession, Policy, Reason,
    Register,
};
use switchboard_peer::WatchItem;
use switchboard_peer::{Directory, Settings as ClientSettings};
use switchboard_runtime::clock;
use switchboard_runtime::net::http::Client;
use switchboard_wire::frames::WatcherFrame;
use switchboard_wire::pages::{LoadPosition, PageRequest};
use switchboard_wire::peer::{Answer, Failure, GroupChange, WatchFrame, WatchFrom, Who};
use switchboard_wire::request::DirectoryRequest;
use switchboard_wire::watch::WatchRequest;
use tokio::time::Instant;

use super::*;
use switchboard_test_support::patience;

mod keys;
mod old_logs;
mod ownership;
mod webhook_secrets;

struct Group {
    nodes: Vec<Node>,
    directory: Directory,
    _data: tempfile::TempDir,
}

async fn group(size: u64) -> Group {
    let data = tempfile::tempdir().unwrap();
    let mut listeners = Vec::new();
    for _ in 0..size {
        let bind = || Listener::bind("127.0.0.1:0");
        listeners.push((bind().await.unwrap(), bind().await.unwrap()));
    }
    let peers: BTreeMap<u64, String> = (1..)
        .zip(listeners.iter().map(|(_, p)| p.address().to_string()))
        .collect();
    let mut nodes = Vec::new();
    for (id, (api, peer)) in (1..).zip(listeners) {
        let settings = Settings {
            id,
            cluster: "test".to_owned(),
            data_dir: data.path().join(id.to_string()),
            peers: peers.clone(),
            disk_reserve: 0,
            ..Settings::default()
        };
        nodes.push(
            Node::start_on(settings, api, peer, CancellationToken::new())
                .await
                .unwrap(),
        );
    }
    let nodes_known = peers.into_values().collect();
    let directory = Directory::new(ClientSettings {
        cluster: "test".to_owned(),
        name: "a test".to_owned(),
        nodes: nodes_known,
    });
    Group {
        nodes,
        directory,
        _data: data,
    }
}

fn open(gateway: &str, nonce: &str) -> DirectoryRequest {
    DirectoryRequest::OpenSession(OpenSession {
        gateway: gateway.into(),
        nonce: nonce.into(),
        attempt: 1,
        lease_ms: 3000,
        addresses: GatewayAddresses::default(),
    })
}

fn register(serial: u64, user: &str) -> Op {
    Op::Register(Register {
        serial,
        user: user.into(),
        device: "".into(),
        policy: Policy::multi(16),
        since: None,
        connected_at_ms: 1,
        remote: None,
        meta: None,
    })
}

impl Group {
    async fn ask(&self, body: DirectoryRequest) -> Answer {
        self.directory.ask(body, patience()).await.unwrap()
    }

    async fn session(&self, gateway: &str) -> u64 {
        let Answer::Opened { epoch, .. } = self.ask(open(gateway, "n")).await else {
            panic!("not opened")
        };
        epoch
    }

    /// Opens a session that lasts through a test without renewals.
    async fn lasting_session(&self, gateway: &str) -> u64 {
        let DirectoryRequest::OpenSession(open) = open(gateway, "n") else {
            unreachable!("it opens one")
        };
        let opened = self
            .ask(DirectoryRequest::OpenSession(OpenSession {
                lease_ms: 60_000,
                ..open
            }))
            .await;
        let Answer::Opened { epoch, .. } = opened else {
            panic!("{opened:?}")
        };
        epoch
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_registers_renews_and_expires_when_it_falls_silent() {
    let group = group(3).await;
    let epoch = group.session("gw-1").await;
    let ops = vec![register(1, "alice"), register(2, "bob")];
    let batch = DirectoryRequest::Batch(Batch {
        epoch,
        seq: Some(1),
        ops,
    });
    let Answer::Batch(Ok(done)) = group.ask(batch.clone()).await else {
        panic!("refused")
    };
    assert!(
        matches!(done.ops[0], OpOutcome::Registered { granted, .. } if granted == done.revision)
    );
    assert_eq!(
        group.ask(batch).await,
        Answer::Batch(Ok(done)),
        "a repeated batch is answered as the first was"
    );

    let Answer::Taken { epoch: holder } = group.ask(open("gw-1", "other")).await else {
        panic!("not taken")
    };
    assert_eq!(holder, epoch);
    let silent_since = Instant::now();
    let renewed = group
        .ask(DirectoryRequest::Renew { epoch, handled: 0 })
        .await;
    assert!(
        matches!(renewed, Answer::Renewed { lease_ms: 3000, release, .. } if release.is_empty())
    );

    let mut watch = group
        .directory
        .watch(WatchFrom::After(epoch))
        .await
        .unwrap();
    let ended = tokio::time::timeout(patience(), async {
        loop {
            if let WatchFrame::Events { events, .. } = watch.next().await.unwrap()
                && events.iter().any(|event| {
                    matches!(
                        event,
                        Event::SessionEnded {
                            reason: Reason::Expired,
                            ..
                        }
                    )
                })
            {
                break silent_since.elapsed();
            }
        }
    });
    let after = ended.await.expect("a silent session ends");
    assert!(
        after >= Duration::from_secs(3),
        "a lease is never shortened: {after:?}"
    );
    assert_eq!(
        group
            .ask(DirectoryRequest::Renew { epoch, handled: 0 })
            .await,
        Answer::Gone
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_serves_watches_and_echoes_stamps_after_what_they_saw() {
    let group = group(3).await;
    let epoch = group.session("gw-1").await;
    for (seq, user) in (1..).zip(["a", "b", "c"]) {
        let batch = Batch {
            epoch,
            seq: Some(seq),
            ops: vec![register(seq, user)],
        };
        assert!(matches!(
            group.ask(DirectoryRequest::Batch(batch)).await,
            Answer::Batch(Ok(_))
        ));
    }
    for _ in &group.nodes {
        // Each watch goes to another node.
        let mut watch = group.directory.watch(WatchFrom::Sessions).await.unwrap();
        let first = watch.next().await.unwrap();
        let WatchFrame::SnapshotSessions { sessions, .. } = first else {
            panic!("{first:?}")
        };
        assert_eq!(sessions.len(), 1);
        let WatchFrame::SnapshotEnd { revision } = watch.next().await.unwrap() else {
            panic!("the snapshot does not end")
        };

        let start = Some(LoadPosition::Connections(None));
        let request = WatcherFrame::Page(PageRequest { start, pages: 1 });
        assert!(watch.sender().try_send(&request));
        let page = loop {
            if let WatchItem::Page(page) = watch.next_item().await.unwrap() {
                break page;
            }
        };
        let last = ConnectionList::read(&page.records).unwrap().last_id();
        assert_eq!(last, Some(ConnectionId { epoch, serial: 3 }));

        assert!(watch.sender().try_send(&WatchRequest::Stamp(7).into()));
        let echoed = loop {
            if let WatchFrame::Progress {
                revision,
                stamp: Some(7),
            } = watch.next().await.unwrap()
            {
                break revision;
            }
        };
        assert!(echoed >= revision);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_leader_decides_and_the_others_point_to_it() {
    let group = group(3).await;
    group.session("gw-1").await;
    let leader = tokio::time::timeout(patience(), async {
        loop {
            if let Answer::Cluster(cluster) = group.ask(DirectoryRequest::Cluster).await
                && let Some(leader) = cluster.leader
                && cluster.members.iter().all(|member| !member.api.is_empty())
            {
                break leader;
            }
        }
    });
    let leader = leader.await.unwrap();
    let follower = group
        .nodes
        .iter()
        .find(|node| node.status().id != leader)
        .unwrap();
    let lone = Directory::new(ClientSettings {
        cluster: "test".to_owned(),
        name: "a test".to_owned(),
        nodes: vec![follower.peer.to_string()],
    });
    let refused = lone.ask_once(DirectoryRequest::Leases).await.unwrap_err();
    assert!(
        matches!(refused, Failure::NotLeader { leader: Some((id, _)) } if id == leader),
        "{refused:?}"
    );
    assert!(
        matches!(lone.ask(DirectoryRequest::Leases, patience()).await, Ok(Answer::Leases(leases)) if leases.len() == 1)
    );
}

async fn frame(watch: &mut switchboard_peer::WatchStream) -> WatchFrame {
    tokio::time::timeout(patience(), watch.next())
        .await
        .expect("a watch says something")
        .unwrap()
}

/// Returns the reason that a watch gives for its end.
async fn end(watch: &mut switchboard_peer::WatchStream) -> String {
    loop {
        if let WatchFrame::Ended { why } = frame(watch).await {
            return why;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_waits_where_the_node_is_behind_its_mark_and_sessions_can_be_had_alone() {
    let group = group(1).await;
    let epoch = group.session("gw-1").await;
    let mark = epoch + 2;
    let mut ahead = group.directory.watch(WatchFrom::After(mark)).await.unwrap();
    let mut sessions = group.directory.watch(WatchFrom::Sessions).await.unwrap();
    for serial in 1..=4 {
        let batch = Batch {
            epoch,
            seq: Some(serial),
            ops: vec![register(serial, "a")],
        };
        assert!(matches!(
            group.ask(DirectoryRequest::Batch(batch)).await,
            Answer::Batch(Ok(_))
        ));
    }
    let mut revisions = Vec::new();
    while revisions.len() < 2 {
        match frame(&mut ahead).await {
            WatchFrame::Events { revision, .. } => revisions.push(revision),
            WatchFrame::Progress { revision, .. } => {
                assert!(revision >= mark, "it never leads back")
            }
            WatchFrame::Members(_) => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(revisions, [mark + 1, mark + 2]);
    let WatchFrame::SnapshotSessions { sessions: live, .. } = frame(&mut sessions).await else {
        panic!("no sessions")
    };
    assert_eq!((live.len(), live[0].0), (1, epoch));
    assert!(
        matches!(frame(&mut sessions).await, WatchFrame::SnapshotEnd { .. }),
        "no connection comes"
    );

    let whom = vec![
        Who::User("a".into()),
        Who::Holder(ConnectionId { epoch, serial: 9 }),
        Who::User("b".into()),
    ];
    let Answer::Found(found) = group.ask(DirectoryRequest::Find(whom)).await else {
        panic!("not found")
    };
    let counts: Vec<_> = found
        .users
        .iter()
        .map(|user| (user.user.as_deref(), user.connections.len()))
        .collect();
    assert_eq!(counts, [(Some("a"), 4), (None, 0), (Some("b"), 0)]);
    assert_eq!(
        (found.sessions.len(), found.revision >= mark + 2),
        (1, true)
    );
    let many = DirectoryRequest::Find((0..2000).map(|n| Who::User(n.to_string().into())).collect());
    assert!(matches!(
        group.directory.ask(many, patience()).await,
        Err(Failure::Refused { .. })
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_removed_or_is_left_alone_ends_its_watches() {
    let group = group(3).await;
    let epoch = group.session("gw-1").await;
    // One watch at every node; none of them sends a stamp.
    let mut watches = Vec::new();
    for node in &group.nodes {
        let settings = ClientSettings {
            cluster: "test".to_owned(),
            name: "a test".to_owned(),
            nodes: vec![node.peer.to_string()],
        };
        let directory = Directory::new(settings);
        watches.push(directory.watch(WatchFrom::After(epoch)).await.unwrap());
    }
    let Answer::Cluster(cluster) = group.ask(DirectoryRequest::Cluster).await else {
        panic!("no cluster")
    };
    let leader = cluster.leader.unwrap();
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let removed = group
        .ask(DirectoryRequest::Change(GroupChange::Remove {
            id: follower,
        }))
        .await;
    assert!(matches!(removed, Answer::Changed(Ok(_))), "{removed:?}");
    let mut of = |id: u64| watches.remove(usize::try_from(id).unwrap() - 1);
    // The node may not have heard of its removal. Then it finds that it can't confirm a read.
    let why = end(&mut of(follower)).await;
    assert!(
        why.contains("removed") || why.contains("can't confirm"),
        "{why}"
    );

    let position = if leader > follower {
        leader - 1
    } else {
        leader
    };
    let mut of_leader = of(position);
    let other = (1..=3).find(|id| ![leader, follower].contains(id)).unwrap();
    let mut nodes = group.nodes;
    drop(nodes.remove(usize::try_from(other).unwrap() - 1));
    assert!(end(&mut of_leader).await.contains("can't confirm"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_left_alone_acknowledges_no_renewal() {
    let mut group = group(3).await;
    let epoch = group.session("gw-1").await;
    let leader = group
        .nodes
        .iter()
        .position(|node| node.status().leader == Some(node.status().id))
        .unwrap();
    let leader = group.nodes.swap_remove(leader);
    let directory = Directory::new(ClientSettings {
        cluster: "test".to_owned(),
        name: "gateway gw-1".to_owned(),
        nodes: vec![leader.peer.to_string()],
    });
    let renew = || directory.ask_once(DirectoryRequest::Renew { epoch, handled: 0 });
    assert!(matches!(renew().await, Ok(Answer::Renewed { .. })));
    group.nodes.clear();
    // The leader does not give up its office at once. Until then it believes that it leads, and the
    // test asks it all the time.
    const WATCHED: Duration = Duration::from_secs(1);
    let alone = Instant::now();
    let mut renewed = None;
    let acked = loop {
        assert!(alone.elapsed() < patience(), "it notices that it is alone");
        if matches!(renew().await, Ok(Answer::Renewed { .. })) {
            renewed = Some(Instant::now());
        }
        let ago = Duration::from_millis(leader.status().quorum_acked_ms_ago.unwrap_or(u64::MAX));
        if ago > WATCHED {
            break Instant::now().checked_sub(ago);
        }
    };
    let after = renewed
        .and_then(|renewed| Some(renewed.saturating_duration_since(acked?)))
        .unwrap_or_default();
    assert!(
        after < WATCHED / 2,
        "renewed {after:?} after a majority was heard for the last time"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_left_alone_answers_from_memory_only_where_it_is_asked_to_and_echoes_no_stamp()
 {
    let mut group = group(3).await;
    let epoch = group.session("gw-1").await;
    let alone = group.nodes.swap_remove(0);
    let cluster = "test".to_owned();
    let name = "a test".to_owned();
    let directory = Directory::new(ClientSettings {
        cluster,
        name,
        nodes: vec![alone.peer.to_string()],
    });
    let http = Client::new();
    let ask = async |query: &str| {
        let url = format!("http://{}/v1/users/alice{query}", alone.api);
        let answer = http
            .request(
                Method::GET,
                &url,
                HeaderMap::new(),
                Bytes::new(),
                patience(),
            )
            .await;
        answer.expect("it answers").status
    };
    assert_eq!(ask("").await, StatusCode::OK);
    // A watch that begins at a node without a majority takes no stamps at all.
    let mut watch = directory.watch(WatchFrom::After(epoch)).await.unwrap();
    assert!(watch.sender().try_send(&WatchRequest::Stamp(6).into()));
    while !matches!(
        frame(&mut watch).await,
        WatchFrame::Progress { stamp: Some(6), .. }
    ) {}
    group.nodes.clear();
    let since = Instant::now();
    while ask("?timeout_ms=500").await != StatusCode::SERVICE_UNAVAILABLE {
        assert!(since.elapsed() < patience(), "it notices that it is alone");
    }
    expect_no_echo(watch).await;
    assert_eq!(ask("?consistency=cached").await, StatusCode::OK);
    // The node may refuse a new watch at once.
    if let Ok(watch) = directory.watch(WatchFrom::After(epoch)).await {
        expect_no_echo(watch).await;
    }
}

/// Sends a stamp, and expects the watch to end without its echo.
async fn expect_no_echo(mut watch: switchboard_peer::WatchStream) {
    assert!(watch.sender().try_send(&WatchRequest::Stamp(7).into()));
    loop {
        match frame(&mut watch).await {
            WatchFrame::Ended { why } => break assert!(why.contains("can't confirm"), "{why}"),
            WatchFrame::Progress { stamp, .. } => assert_eq!(stamp, None, "nothing was confirmed"),
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_that_never_reads_is_cut_off_and_nobody_else_notices() {
    let group = group(1).await;
    let epoch = group.lasting_session("gw-1").await;
    let mut slow = group
        .directory
        .watch(WatchFrom::After(epoch))
        .await
        .unwrap();
    let mut quick = group
        .directory
        .watch(WatchFrom::After(epoch))
        .await
        .unwrap();
    // More than the sockets between them can buffer.
    const BATCHES: u64 = 40;
    const OPS: u64 = 200;
    let opens = |events: &[Event]| {
        events
            .iter()
            .filter(|event| matches!(event, Event::Opened { .. }))
            .count() as u64
    };
    // This watcher reads all the time: on a slow machine, the batches alone take longer than a
    // write may.
    let quick = tokio::spawn(async move {
        let mut opened = 0;
        let mut marks = 0;
        while opened < OPS * BATCHES || marks < 25 {
            match frame(&mut quick).await {
                WatchFrame::Events { events, .. } => opened += opens(&events),
                // Progress comes twice a second, so the slow watcher has had longer than a write
                // may take.
                WatchFrame::Progress { .. } if opened == OPS * BATCHES => marks += 1,
                _ => {}
            }
        }
        opened
    });
    for seq in 1..=BATCHES {
        let ops = (1..=OPS).map(|n| {
            let Op::Register(plain) = register(seq * OPS + n, &format!("u-{seq}-{n}")) else {
                unreachable!()
            };
            Op::Register(Register {
                meta: Some("m".repeat(4000).into()),
                ..plain
            })
        });
        let batch = DirectoryRequest::Batch(Batch {
            epoch,
            seq: Some(seq),
            ops: ops.collect(),
        });
        assert!(matches!(group.ask(batch).await, Answer::Batch(Ok(_))));
    }
    assert_eq!(quick.await.unwrap(), OPS * BATCHES);
    let mut read = 0;
    let error = loop {
        match tokio::time::timeout(patience(), slow.next())
            .await
            .expect("it was cut off")
        {
            Ok(WatchFrame::Events { events, .. }) => read += opens(&events),
            Ok(_) => {}
            Err(error) => break error,
        }
    };
    assert!(read < OPS * BATCHES, "{error}");
    // The slow watcher comes back, and no change is missing.
    let mut again = group
        .directory
        .watch(WatchFrom::After(epoch))
        .await
        .unwrap();
    let mut opened = 0;
    while opened < OPS * BATCHES {
        if let WatchFrame::Events { events, .. } = frame(&mut again).await {
            opened += opens(&events);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ban_is_lifted_when_it_is_over_and_not_before() {
    let group = group(1).await;
    let epoch = group.lasting_session("gw-1").await;
    let until_ms = clock::wall_ms() + 700;
    let longest = "u".repeat(USER_BYTES_MAX);
    for (user, until_ms) in [
        ("alice", Some(until_ms)),
        ("bob", Some(until_ms + 3_600_000)),
        ("carol", None),
        (&longest, None),
    ] {
        let ban = Ban {
            until_ms,
            reason: None,
        };
        let asked = group
            .ask(DirectoryRequest::Ban {
                user: user.into(),
                ban,
            })
            .await;
        assert!(matches!(asked, Answer::Asked { connections, .. } if connections.is_empty()));
    }
    let mut seq = 0;
    let mut try_to_register = async |user: &str| {
        seq += 1;
        let batch = Batch {
            epoch,
            seq: Some(seq),
            ops: vec![register(seq, user)],
        };
        let Answer::Batch(Ok(done)) = group.ask(DirectoryRequest::Batch(batch)).await else {
            panic!("refused")
        };
        (
            matches!(done.ops[0], OpOutcome::Registered { .. }),
            clock::wall_ms(),
        )
    };
    let lifted = tokio::time::timeout(patience(), async {
        loop {
            if let (true, at_ms) = try_to_register("alice").await {
                break at_ms;
            }
        }
    });
    let at_ms = lifted.await.expect("a ban that is over is lifted");
    assert!(at_ms >= until_ms, "{} ms too early", until_ms - at_ms);
    for user in ["bob", "carol", &longest] {
        assert!(
            !try_to_register(user).await.0,
            "{user} is banned for longer"
        );
    }
}
