//! Tests of encrypted and plain links between processes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::net::tls::{PeerCredentials, PeerName, PeerTls};
use switchboard_runtime::net::{Listener, framed};
use switchboard_runtime::secrets::ClusterSecrets;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;

use super::{HTTP_PREAMBLE, Identity, IncomingLink, RAFT_PREAMBLE, RoutedLink, Routes, greet};
use switchboard_wire::peer::{Hello, HelloAnswer, Purpose, VERSION};

/// Credentials of a process.
#[derive(Clone, Copy)]
enum Kind {
    /// None.
    Plain,
    /// The cluster secret; others without it are accepted.
    Migrating,
    /// The cluster secret.
    Secure,
}

fn credentials(name: PeerName, kind: Kind) -> Option<Arc<PeerTls>> {
    let accepts_plain = match kind {
        Kind::Plain => return None,
        Kind::Migrating => true,
        Kind::Secure => false,
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "0123456789abcdef0123456789abcdef").unwrap();
    let secrets = Arc::new(ClusterSecrets::read(&[file.path().to_owned()]).unwrap());
    Some(Arc::new(
        PeerTls::load(PeerCredentials::Secret(secrets), name, accepts_plain).unwrap(),
    ))
}

/// Listener of a process. It sends the outcome of each greeting as text.
struct Process {
    address: String,
    greetings: tokio::sync::mpsc::UnboundedReceiver<String>,
    _tasks: JoinSet<()>,
}

impl Process {
    async fn start(name: PeerName, kind: Kind) -> Self {
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.address().to_string();
        let identity = Identity {
            cluster: "test".to_owned(),
            name: name.to_string(),
            nonce: "nonce".into(),
            tls: credentials(name, kind),
        };
        let (tell, greetings) = tokio::sync::mpsc::unbounded_channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut open = Vec::new();
            loop {
                let (stream, _) = listener.accept().await;
                let greeted = greet(stream, &identity, None).await;
                let outcome = match &greeted {
                    Ok(IncomingLink::Raft(_)) => String::from("raft"),
                    Ok(IncomingLink::Http(_)) => String::from("http"),
                    Ok(IncomingLink::Peer { caller, .. }) => caller
                        .as_ref()
                        .map_or_else(|| String::from("plain"), ToString::to_string),
                    Err(error) => error.to_string(),
                };
                let _ = tell.send(outcome);
                open.push(greeted);
            }
        });
        Self {
            address,
            greetings,
            _tasks: tasks,
        }
    }

    async fn greeting(&mut self) -> String {
        within()
            .limit(self.greetings.recv())
            .await
            .expect("a caller comes in time")
            .unwrap()
    }
}

fn within() -> Deadline {
    Deadline::after(Duration::from_secs(20))
}

fn routes(name: PeerName, kind: Kind) -> Routes {
    Routes::new("test", &name.to_string()).with_tls(credentials(name, kind))
}

async fn dial(
    routes: &Routes,
    process: &Process,
    from: &PeerName,
    purpose: Purpose,
) -> io::Result<String> {
    let hello = Hello::new("test", from.to_string(), purpose);
    routes
        .dial(&process.address, &hello, within())
        .await
        .map(|dialed| dialed.name)
}

#[tokio::test]
async fn a_caller_without_our_version_is_told_how_to_upgrade() {
    let node = Process::start(PeerName::node(1), Kind::Plain).await;
    let routes = routes(PeerName::gateway("gw-1"), Kind::Plain);
    let dial = async |speaks| {
        let hello = Hello {
            speaks,
            ..Hello::new("test", "gateway gw-1", Purpose::Identify)
        };
        routes.dial(&node.address, &hello, within()).await
    };

    assert!(dial((3, VERSION)).await.is_ok());
    let too_old = dial((3, VERSION - 1)).await.unwrap_err().to_string();
    assert!(too_old.contains("to Switchboard 0.6.0 first"), "{too_old}");
    let too_new = dial((VERSION + 1, VERSION + 1)).await.unwrap_err();
    assert!(too_new.to_string().contains("upgrade node 1"), "{too_new}");
}

#[tokio::test]
async fn processes_reach_each_other_while_their_cluster_is_secured() {
    use Kind::{Migrating, Plain, Secure};
    let gateway = PeerName::gateway("gw-1");
    for (caller, other, heard) in [
        (Plain, Plain, Some("plain")),
        (Migrating, Plain, Some("plain")),
        (Plain, Migrating, Some("plain")),
        (Migrating, Migrating, Some("gateway gw-1")),
        (Secure, Migrating, Some("gateway gw-1")),
        (Migrating, Secure, Some("gateway gw-1")),
        (Secure, Secure, Some("gateway gw-1")),
        (Plain, Secure, None),
        (Secure, Plain, None),
    ] {
        let mut node = Process::start(PeerName::node(1), other).await;
        let dialed = dial(
            &routes(gateway.clone(), caller),
            &node,
            &gateway,
            Purpose::Identify,
        )
        .await;
        match heard {
            Some(heard) => {
                assert_eq!(dialed.unwrap(), "node 1");
                // The first link of a migrating process may have been refused.
                let mut greeting = node.greeting().await;
                if greeting != heard {
                    greeting = node.greeting().await;
                }
                assert_eq!(greeting, heard);
            }
            None => {
                let refused = dialed.unwrap_err().to_string();
                let is_told = !matches!(caller, Plain) || refused.contains("--cluster-secret-file");
                assert!(is_told, "{refused}");
            }
        }
    }
}

#[tokio::test]
async fn a_gateway_neither_replicates_nor_answers_for_the_directory() {
    let gateway = PeerName::gateway("gw-1");
    let node = PeerName::node(2);
    let mut other = Process::start(PeerName::node(1), Kind::Secure).await;
    for (name, preamble, heard) in [
        (
            &gateway,
            RAFT_PREAMBLE,
            "only directory nodes replicate the log",
        ),
        (&node, RAFT_PREAMBLE, "raft"),
        (&gateway, HTTP_PREAMBLE, "http"),
    ] {
        let connected = routes(name.clone(), Kind::Secure)
            .connect(&other.address, within())
            .await
            .unwrap();
        let RoutedLink {
            mut stream, peer, ..
        } = connected;
        assert_eq!(peer, Some(PeerName::node(1)));
        stream.write_all(&preamble).await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(other.greeting().await, heard);
    }

    let pretender = Process::start(gateway.clone(), Kind::Secure).await;
    let refused = dial(
        &routes(node.clone(), Kind::Secure),
        &pretender,
        &node,
        Purpose::Control,
    )
    .await
    .unwrap_err();
    assert!(
        refused
            .to_string()
            .contains("gateway gw-1 does not answer for the directory"),
        "{refused}"
    );
    let refused = dial(
        &routes(gateway, Kind::Secure),
        &other,
        &node,
        Purpose::Identify,
    )
    .await
    .unwrap_err();
    assert!(
        refused
            .to_string()
            .contains("the certificate is that of gateway gw-1"),
        "{refused}"
    );
}

#[tokio::test]
async fn http_without_a_certificate_is_refused() {
    let mut node = Process::start(PeerName::node(1), Kind::Migrating).await;
    let mut stream = switchboard_runtime::net::connect(&node.address)
        .await
        .unwrap();
    stream.write_all(&HTTP_PREAMBLE).await.unwrap();
    assert!(node.greeting().await.contains("another protocol"));
}

#[tokio::test]
async fn relays_are_tried_again_however_often_the_direct_route_fails() {
    let mut relay = Process::start(PeerName::node(1), Kind::Plain).await;
    // The address is taken, and refuses connections.
    let unreachable = tokio::net::TcpSocket::new_v4().unwrap();
    unreachable.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = unreachable.local_addr().unwrap().to_string();
    let routes = routes(PeerName::gateway("gw-1"), Kind::Plain);
    routes.learn(vec![relay.address.clone()]);
    let deadline = Deadline::after(Duration::from_secs(30));
    let mut relayed = 0;
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    while relayed < 2 {
        assert!(
            !deadline.has_passed(),
            "the relay was asked {relayed} times"
        );
        ticks.tick().await;
        assert!(
            routes
                .connect(&address, Deadline::after(Duration::from_millis(200)))
                .await
                .is_err()
        );
        relayed += usize::from(relay.greetings.try_recv().is_ok());
    }
}

#[tokio::test]
async fn a_process_that_starts_between_two_attempts_is_reached_directly() {
    let starting = tokio::net::TcpSocket::new_v4().unwrap();
    starting.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = starting.local_addr().unwrap().to_string();
    let relay = Listener::bind("127.0.0.1:0").await.unwrap();
    let routes = routes(PeerName::gateway("gw-1"), Kind::Plain);
    routes.learn(vec![relay.address().to_string()]);
    let relayed = async {
        let identity = Identity {
            cluster: "test".into(),
            name: "node 1".into(),
            nonce: "nonce".into(),
            tls: None,
        };
        let greeted = greet(relay.accept().await.0, &identity, None)
            .await
            .unwrap();
        let IncomingLink::Peer {
            reader, mut writer, ..
        } = greeted
        else {
            panic!("no hello")
        };
        let started = starting.listen(1).unwrap();
        let answer = HelloAnswer::Accepted {
            name: identity.name,
            nonce: identity.nonce,
            version: VERSION,
            cluster: None,
        };
        framed::write(&mut writer, &answer).await.unwrap();
        (started, reader, writer)
    };
    let (connected, _open) = tokio::join!(routes.connect(&address, within()), relayed);
    assert!(!connected.unwrap().relayed);
}
