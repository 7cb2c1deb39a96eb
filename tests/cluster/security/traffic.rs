//! Pushes without a pause to a client that stays connected, while the cluster changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::harness::{Cluster, Http, Socket, eventually, pause, scaled};

/// Default timeout of a push, which is meant for a machine with a core for each process.
const PUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Client of one user, and a service that pushes numbers to this user.
pub struct Traffic {
    user: String,
    seen: Arc<Mutex<ClientEvents>>,
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    starting: Arc<Mutex<Option<String>>>,
    pushes: JoinSet<Pushes>,
    client: JoinSet<()>,
}

/// Events of the client on all of its sockets.
#[derive(Debug, Default)]
struct ClientEvents {
    /// Number in each push, by the position of its socket in a chain of resumed ones, and its
    /// `seq`. A push that arrives on two resumed sockets has the same place.
    pushes: BTreeMap<(usize, u64), u64>,
    welcomes: usize,
    /// Sockets that did not continue the one before.
    fresh: usize,
    /// Times at which the client had no connection, or lost its state.
    losses: Vec<String>,
}

/// Results of the service.
#[derive(Debug, Default)]
struct Pushes {
    /// Numbers that were acknowledged as written.
    written: Vec<u64>,
    failures: Vec<PushFailure>,
}

/// Request that has reached nobody, with a description.
#[derive(Debug, PartialEq, Eq)]
pub enum PushFailure {
    Refused(String),
    NoAnswer(String),
}

impl Traffic {
    /// Connects a client to one of these gateways, and pushes to it at these APIs in turn.
    pub async fn start(
        cluster: &Cluster,
        user: &str,
        apis: Vec<String>,
        gateways: &[&str],
    ) -> Self {
        let clients = gateways
            .iter()
            .map(|name| cluster.gateway(name).address("clients").to_owned())
            .collect();
        let seen = Arc::<Mutex<ClientEvents>>::default();
        let mut traffic = Self {
            user: user.to_owned(),
            seen: Arc::clone(&seen),
            acknowledged: Arc::default(),
            stop: Arc::default(),
            starting: Arc::default(),
            pushes: JoinSet::new(),
            client: JoinSet::new(),
        };
        traffic.client.spawn(listen(user.to_owned(), clients, seen));
        eventually(&format!("{user} is welcome"), async || {
            (traffic.seen(|seen| seen.welcomes) > 0).then_some(())
        })
        .await;
        let service = Service {
            http: cluster.http.clone(),
            apis,
            path: format!("/v1/users/{user}/push"),
            acknowledged: Arc::clone(&traffic.acknowledged),
            stop: Arc::clone(&traffic.stop),
            starting: Arc::clone(&traffic.starting),
        };
        traffic.pushes.spawn(service.push());
        traffic
    }

    fn seen<T>(&self, look: impl FnOnce(&ClientEvents) -> T) -> T {
        look(&self.seen.lock().unwrap())
    }

    /// Waits for this number of further acknowledged pushes.
    pub async fn more(&self, count: u64) {
        let enough = self.acknowledged.load(Ordering::Relaxed) + count;
        let user = &self.user;
        eventually(
            &format!("{count} more pushes to {user} are acknowledged"),
            async || (self.acknowledged.load(Ordering::Relaxed) >= enough).then_some(()),
        )
        .await;
    }

    /// Names the API of a process that starts and is not ready yet. It may answer 503.
    pub fn note_starting(&self, api: Option<String>) {
        *self.starting.lock().unwrap() = api;
    }

    /// Number of sockets on which the client was welcome.
    pub fn welcomes(&self) -> usize {
        self.seen(|seen| seen.welcomes)
    }

    /// Ends the pushes, and asserts that the client always had a connection and got every
    /// acknowledged push once. Returns the failed requests.
    pub async fn finish(mut self) -> Vec<PushFailure> {
        self.stop.store(true, Ordering::Relaxed);
        let pushes = self.pushes.join_next().await.unwrap().unwrap();
        let user = &self.user;
        let written: BTreeSet<u64> = pushes.written.into_iter().collect();
        eventually(&format!("{user} has every acknowledged push"), async || {
            self.seen(|seen| {
                let arrived: BTreeSet<u64> = seen.pushes.values().copied().collect();
                written.is_subset(&arrived).then_some(())
            })
        })
        .await;
        self.seen(|seen| {
            let mut once = BTreeSet::new();
            let twice: Vec<_> = seen
                .pushes
                .iter()
                .filter(|(_, number)| !once.insert(**number))
                .collect();
            assert!(
                twice.is_empty(),
                "{user} got pushes twice, by (chain of sockets, seq): {twice:?}"
            );
            assert_eq!(
                seen.losses,
                Vec::<String>::new(),
                "{user} always has a connection, and resumes"
            );
        });
        pushes.failures
    }
}

/// Service that pushes one number after the other.
struct Service {
    http: Http,
    apis: Vec<String>,
    path: String,
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    starting: Arc<Mutex<Option<String>>>,
}

impl Service {
    async fn push(self) -> Pushes {
        let mut pushes = Pushes::default();
        for (number, api) in (1..).zip(self.apis.iter().cycle()) {
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            let is_starting = self.starting.lock().unwrap().as_ref() == Some(api);
            let (push, began) = (
                json!({ "data": number, "timeout_ms": scaled(PUSH_TIMEOUT).as_millis() }),
                Instant::now(),
            );
            let answer = self.http.try_post(api, &self.path, &push).await;
            let which = format!("{number} at {api}, after {:?}", began.elapsed());
            match answer {
                // A client that moves has two connections for a moment. One may be gone already.
                Some(answer) if answer.body["delivered"].as_u64() > Some(0) => {
                    pushes.written.push(number);
                    self.acknowledged.fetch_add(1, Ordering::Relaxed);
                }
                Some(answer) if is_starting && answer.status == 503 => {}
                Some(answer) => {
                    let description = format!("{which}: {} {}", answer.status, answer.body);
                    pushes.failures.push(PushFailure::Refused(description));
                }
                None => pushes.failures.push(PushFailure::NoAnswer(which)),
            }
            pause().await;
        }
        pushes
    }
}

/// Follows the protocol of clients: after a goodbye, the client reads on until it must reconnect,
/// resumes at another gateway, and closes the old socket last.
async fn listen(user: String, gateways: Vec<String>, seen: Arc<Mutex<ClientEvents>>) {
    let mut seq = 0;
    let mut socket = connect(&user, &gateways, None, &seen).await;
    loop {
        let goodbye = read(&mut socket, &mut seq, &seen).await;
        let lost = match &goodbye {
            Some(goodbye) => {
                let come_back = Instant::now()
                    + Duration::from_millis(goodbye["after_ms"].as_u64().unwrap_or(0));
                let rest = async { while read(&mut socket, &mut seq, &seen).await.is_some() {} };
                timeout_at(come_back, rest)
                    .await
                    .is_ok()
                    .then(|| format!("closed before the reconnect of {goodbye}"))
            }
            None => Some(format!("{} ended without a goodbye", socket.id)),
        };
        seen.lock().unwrap().losses.extend(lost);
        let resume = format!(
            "&resume={}&seq={seq}",
            socket.greeting["resume"].as_str().unwrap()
        );
        let mut places = gateways.clone();
        if let Some(url) = goodbye
            .as_ref()
            .and_then(|goodbye| goodbye["redirect"].as_str())
        {
            places.insert(
                0,
                url.trim_start_matches("ws://")
                    .trim_end_matches("/ws")
                    .to_owned(),
            );
        }
        let mut old = std::mem::replace(
            &mut socket,
            connect(&user, &places, Some(resume), &seen).await,
        );
        if socket.greeting["resumed"] == true {
            // Pushes on their way to the old socket have the same numbers on the new one.
            old.begin_close().await;
            while read(&mut old, &mut seq, &seen).await.is_some() {}
        } else {
            let mut seen = seen.lock().unwrap();
            seen.losses
                .push(format!("{} does not continue {}", socket.id, old.id));
            seen.fresh += 1;
            seq = 0;
        }
    }
}

/// Records pushes until a goodbye or the end of the socket.
async fn read(socket: &mut Socket, seq: &mut u64, seen: &Mutex<ClientEvents>) -> Option<Value> {
    loop {
        let frame = socket.next_or_end().await?;
        match frame["type"].as_str() {
            Some("push") => {
                let (at, number) = (
                    frame["seq"].as_u64().unwrap(),
                    frame["data"].as_u64().unwrap(),
                );
                *seq = at.max(*seq);
                let mut seen = seen.lock().unwrap();
                let place = (seen.fresh, at);
                seen.pushes.insert(place, number);
            }
            Some("goodbye") => return Some(frame),
            _ => {}
        }
    }
}

/// Connects to the first of these gateways that welcomes the client.
async fn connect(
    user: &str,
    gateways: &[String],
    resume: Option<String>,
    seen: &Mutex<ClientEvents>,
) -> Socket {
    let path = format!("/ws?user={user}&device=web{}", resume.unwrap_or_default());
    for address in gateways.iter().cycle() {
        if let Ok(mut socket) = Socket::try_open_at(address, &path).await
            && socket.try_welcome().await
        {
            seen.lock().unwrap().welcomes += 1;
            return socket;
        }
        pause().await;
    }
    unreachable!("there is at least one gateway")
}
