//! Keys of services: requests, watches, and the first key of an operator.

use std::path::Path;

use switchboard_directory::{ApiKey, AuditRecord, KeyHash, Role};
use switchboard_peer::WatchStream;
use switchboard_wire::peer::ChangeRefusal;
use switchboard_wire::request::DirectoryRequest;

use super::*;

fn key(name: &str, text: &str) -> ApiKey {
    ApiKey {
        name: name.into(),
        hash: KeyHash::of(text),
        roles: vec![Role::Admin],
        users: Vec::new(),
        topics: Vec::new(),
        rate_per_s: 0,
        until_ms: None,
        created_ms: 1,
    }
}

fn remove(name: &str) -> DirectoryRequest {
    DirectoryRequest::RemoveKey { name: name.into() }
}

/// Sends a request until the leader has reached all members, and so knows that they can read it.
async fn ask(directory: &Directory, request: DirectoryRequest) -> Answer {
    let answered = tokio::time::timeout(patience(), async {
        loop {
            match directory.ask(request.clone(), patience()).await {
                Err(Failure::Refused { .. }) => {}
                answer => return answer.unwrap(),
            }
        }
    });
    answered.await.expect("the leader reaches all members")
}

fn names(directory: &Directory) -> Option<Vec<String>> {
    let keys = directory.keys().keys().ok()?;
    Some(keys.iter().map(|key| key.name.to_string()).collect())
}

/// Reads a watch until it has reported keys with these names and no others.
async fn until_keys(directory: &Directory, watch: &mut WatchStream, expected: &[&str]) {
    let since = Instant::now();
    while names(directory).is_none_or(|names| names != expected) {
        assert!(
            since.elapsed() < patience(),
            "{:?} instead of {expected:?}",
            names(directory)
        );
        frame(watch).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_at_all_nodes_report_all_keys_and_each_change() {
    let group = group(3).await;
    let directory = &group.directory;
    assert_eq!(names(directory), None, "nothing is known without a watch");
    assert!(matches!(
        ask(directory, DirectoryRequest::PutKey(key("shop", "a"))).await,
        Answer::Changed(Ok(_))
    ));
    for (name, text) in [("shop", "b"), ("other", "a")] {
        let refused = ask(directory, DirectoryRequest::PutKey(key(name, text))).await;
        assert!(
            matches!(&refused, Answer::Changed(Err(why)) if why.kind == ChangeRefusal::Conflict),
            "{refused:?}"
        );
    }
    for _ in &group.nodes {
        // Each watch goes to another node.
        let mut watch = directory.watch(WatchFrom::Sessions).await.unwrap();
        until_keys(directory, &mut watch, &["shop"]).await;
        ask(directory, DirectoryRequest::PutKey(key("chat", "c"))).await;
        until_keys(directory, &mut watch, &["chat", "shop"]).await;
        assert!(matches!(
            ask(directory, remove("chat")).await,
            Answer::Changed(Ok(_))
        ));
        until_keys(directory, &mut watch, &["shop"]).await;
    }
    let unknown = ask(directory, remove("chat")).await;
    assert!(
        matches!(&unknown, Answer::Changed(Err(why)) if why.kind == ChangeRefusal::NoMember),
        "{unknown:?}"
    );

    let invalid = DirectoryRequest::PutKey(ApiKey {
        roles: Vec::new(),
        ..key("none", "n")
    });
    assert!(matches!(
        directory.ask(invalid, patience()).await,
        Err(Failure::Refused { .. })
    ));
    let record = AuditRecord {
        at_ms: 1,
        key: Some("shop".into()),
        from: "127.0.0.1".into(),
        process: "a test".into(),
        action: "user.ban".into(),
        target: "a strange\nuser".into(),
        status: 200,
        request_id: "r".into(),
    };
    assert!(matches!(
        ask(directory, DirectoryRequest::RecordAudit(vec![record])).await,
        Answer::Changed(Ok(_))
    ));
}

/// Cluster of one node, which can be restarted.
struct LoneMember {
    node: Node,
    stop: CancellationToken,
    directory: Directory,
}

impl LoneMember {
    async fn start(data: &Path, first_key: &str) -> Self {
        let api = Listener::bind("127.0.0.1:0").await.unwrap();
        let peer = Listener::bind("127.0.0.1:0").await.unwrap();
        let address = peer.address().to_string();
        let settings = Settings {
            id: 1,
            cluster: "test".to_owned(),
            data_dir: data.to_owned(),
            peers: BTreeMap::from([(1, address.clone())]),
            disk_reserve: 0,
            first_key: Some(key("first", first_key)),
            ..Settings::default()
        };
        let stop = CancellationToken::new();
        let node = Node::start_on(settings, api, peer, stop.clone())
            .await
            .unwrap();
        let cluster = "test".to_owned();
        let name = "a test".to_owned();
        Self {
            node,
            stop,
            directory: Directory::new(ClientSettings {
                cluster,
                name,
                nodes: vec![address],
            }),
        }
    }

    /// Opens a watch as soon as the node can confirm its state.
    async fn watch(&self) -> WatchStream {
        self.directory
            .ask(DirectoryRequest::Leases, patience())
            .await
            .unwrap();
        self.directory.watch(WatchFrom::Sessions).await.unwrap()
    }

    /// Waits until the leader has done its upkeep: it handles the first key before it lifts bans.
    async fn upkeep(&self) {
        let ban = Ban {
            until_ms: Some(1),
            reason: None,
        };
        self.directory
            .ask(
                DirectoryRequest::Ban {
                    user: "eve".into(),
                    ban,
                },
                patience(),
            )
            .await
            .unwrap();
        let http = Client::new();
        let url = format!("http://{}/v1/bans", self.node.api);
        let since = Instant::now();
        loop {
            let answer = http
                .request(
                    Method::GET,
                    &url,
                    HeaderMap::new(),
                    Bytes::new(),
                    patience(),
                )
                .await
                .unwrap();
            if answer.status == StatusCode::OK
                && !String::from_utf8_lossy(&answer.body).contains("eve")
            {
                return;
            }
            assert!(since.elapsed() < patience(), "a ban that is over is lifted");
        }
    }

    async fn stop(self) {
        self.stop.cancel();
        self.node.wait().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_key_is_stored_once_and_another_one_lets_the_operator_in_again() {
    let data = tempfile::tempdir().unwrap();
    let member = LoneMember::start(data.path(), "one").await;
    until_keys(&member.directory, &mut member.watch().await, &["first"]).await;
    assert!(matches!(
        ask(&member.directory, remove("first")).await,
        Answer::Changed(Ok(_))
    ));
    member.stop().await;

    let member = LoneMember::start(data.path(), "one").await;
    member.upkeep().await;
    until_keys(&member.directory, &mut member.watch().await, &[]).await;
    member.stop().await;

    let member = LoneMember::start(data.path(), "two").await;
    until_keys(&member.directory, &mut member.watch().await, &["first"]).await;
    let found = member.directory.keys().key(&KeyHash::of("two")).unwrap();
    assert_eq!(found.as_deref(), Some(&key("first", "two")));
    member.stop().await;
}
