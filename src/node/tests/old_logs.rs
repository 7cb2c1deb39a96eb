//! Nodes that start on a log of format 6, as release 0.2.0 has left it. The golden files show that
//! these entries have the bytes of that release.

use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::routing::post;
use serde_json::Value;
use switchboard_directory::scope::scoped;
use switchboard_directory::{
    App, AppCommand, AppWebhook, Command, Entry, Epoch, FORMAT_6, Handover, Per,
};
use switchboard_raft::Raft;
use switchboard_runtime::net::http::{ServeLimits, serve};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::*;
use crate::changes::hub::WatchHub;
use crate::links::connector::Connector;
use crate::log::replicated::{ReplicatedDirectory, encode_entry};
use crate::log::url_cipher::UrlCipher;

/// Writer of a log, without the tasks of a node.
struct OldLog {
    raft: Raft,
    state: Arc<ReplicatedDirectory>,
    settings: Settings,
    api: Listener,
    peer: Listener,
    directory: Directory,
}

impl OldLog {
    async fn found(data: &Path) -> Self {
        let api = Listener::bind("127.0.0.1:0").await.unwrap();
        let peer = Listener::bind("127.0.0.1:0").await.unwrap();
        let settings = Settings {
            id: 1,
            cluster: "test".to_owned(),
            data_dir: data.to_owned(),
            peers: BTreeMap::from([(1, peer.address().to_string())]),
            disk_reserve: 0,
            ..Settings::default()
        };
        let directory = Directory::new(ClientSettings {
            cluster: "test".to_owned(),
            name: "a test".to_owned(),
            nodes: vec![peer.address().to_string()],
        });

        let hub = Arc::new(WatchHub::new(settings.retained_changes()));
        let state = ReplicatedDirectory::new(hub, &"old log".into(), UrlCipher::default());
        let state = Arc::new(state);
        let connector = Arc::new(Connector(directory.routes().clone()));
        let machine = Arc::clone(&state);
        let raft = Raft::start(
            settings.raft(api.address(), peer.address()),
            machine,
            connector,
        );
        let raft = raft.await.unwrap();

        let mut leadership = raft.leadership();
        let leads = timeout(patience(), leadership.wait_for(Option::is_some));
        leads.await.unwrap().unwrap();
        Self {
            raft,
            state,
            settings,
            api,
            peer,
            directory,
        }
    }

    /// Appends an entry, and returns its revision.
    async fn append(&self, command: Command) -> u64 {
        let entry = Entry {
            at_ms: clock::wall_ms(),
            commands: vec![command],
        };
        let reply = self.raft.propose(encode_entry(&entry).into()).await;
        reply.unwrap().index
    }

    /// Stores an app, and opens a session that lasts through a test.
    async fn session_with(&self, app: App) -> Epoch {
        let put = AppCommand::Put(Arc::new(app));
        self.append(Command::App(put)).await;

        let DirectoryRequest::OpenSession(open) = open("gw-1", "n") else {
            unreachable!("it opens one")
        };
        self.append(Command::OpenSession(OpenSession {
            lease_ms: 60_000,
            ..open
        }))
        .await
    }

    /// Closes the log, and starts a node on it.
    async fn start_node(self) -> (Node, Directory) {
        assert_eq!(self.state.read().format(), FORMAT_6);
        self.raft.shutdown().await;
        drop(self.raft);

        let node = Node::start_on(self.settings, self.api, self.peer, CancellationToken::new());
        (node.await.unwrap(), self.directory)
    }
}

fn shop() -> App {
    App::new("shop", "key-of-shop", "a secret of the shop", 1)
}

fn batch(epoch: Epoch, op: Op) -> Batch {
    Batch {
        epoch,
        seq: None,
        ops: vec![op],
    }
}

/// Starts a receiver of webhooks. Returns its URL, and the name and channel of each event.
async fn receiver(tasks: &mut JoinSet<()>) -> (String, mpsc::UnboundedReceiver<String>) {
    let (sender, events) = mpsc::unbounded_channel();
    let take = async move |body: Bytes| {
        let body: Value = serde_json::from_slice(&body).unwrap();
        for event in body["events"].as_array().unwrap() {
            let [name, channel] = ["name", "channel"].map(|field| event[field].as_str().unwrap());
            sender.send(format!("{name} {channel}")).unwrap();
        }
        StatusCode::OK
    };

    let listener = Listener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hook", listener.address());
    let router = Router::new().route("/hook", post(take));
    tasks.spawn(serve(
        listener,
        router,
        ServeLimits::default(),
        CancellationToken::new(),
    ));
    (url, events)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unposted_changes_in_an_old_log_reach_the_webhook_of_their_app() {
    let mut tasks = JoinSet::new();
    let (url, mut events) = receiver(&mut tasks).await;
    let mut app = shop();
    app.webhooks.push(AppWebhook {
        url: url.into(),
        events: Vec::new(),
        channel_prefix: "".into(),
        batch: false,
    });

    let data = tempfile::tempdir().unwrap();
    let log = OldLog::found(data.path()).await;
    let epoch = log.session_with(app).await;
    let join = |channel| {
        let topics = vec![scoped("shop", channel)];
        batch(epoch, Op::Join { topics })
    };
    let posted = log.append(Command::Batch(join("posted"))).await;
    log.append(Command::Batch(join("unposted"))).await;
    let app = "shop".into();
    log.append(Command::App(AppCommand::ReportWebhooks { app, posted }))
        .await;

    let (_node, directory) = log.start_node().await;
    let first = timeout(patience(), events.recv()).await.unwrap();
    assert_eq!(first.unwrap(), "channel_occupied unposted");

    let request = DirectoryRequest::Batch(join("new"));
    directory.ask(request, patience()).await.unwrap();
    let second = timeout(patience(), events.recv()).await.unwrap();
    assert_eq!(second.unwrap(), "channel_occupied new");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_request_on_an_old_log_is_decided_by_the_current_rules() {
    let mut app = shop();
    app.settings.connections_max = 1;

    let data = tempfile::tempdir().unwrap();
    let log = OldLog::found(data.path()).await;
    let epoch = log.session_with(app).await;
    let takeover = |serial| {
        let Op::Register(register) = register(serial, &scoped("shop", "ann")) else {
            unreachable!("it registers one")
        };
        let policy = Policy::NewestWins {
            per: Per::User,
            handover: Handover::Immediate,
        };
        batch(epoch, Op::Register(Register { policy, ..register }))
    };
    log.append(Command::Batch(takeover(1))).await;

    // Before format 10, a full app refuses a takeover.
    log.append(Command::Batch(takeover(2))).await;
    let refused = ConnectionId { epoch, serial: 2 };
    assert!(log.state.read().connection(refused).is_none());

    let (_node, directory) = log.start_node().await;
    let request = DirectoryRequest::Batch(takeover(3));
    let answer = directory.ask(request, patience()).await.unwrap();
    let Answer::Batch(Ok(done)) = &answer else {
        panic!("{answer:?}")
    };
    assert!(
        matches!(done.ops[..], [OpOutcome::Registered { .. }]),
        "{done:?}"
    );
}
