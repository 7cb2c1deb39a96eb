//! WebSocket servers in `examples/`: each runs against a cluster under faults.

use std::path::Path;

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::harness::packages::Packages;
use crate::harness::{Answer, Cluster, LEASE, Process, Socket, eventually, scaled};

/// Clients that connect while the leader changes.
const CROWD: usize = 60;

/// Example in one language.
struct Example {
    packages: Packages,
    /// Program that runs `server`, relative to the copied folder if it is a path.
    program: &'static str,
    server: &'static str,
}

static NODE: Example = Example { packages: Packages::of("examples/node"), program: "node", server: "server.js" };

static PYTHON: Example =
    Example { packages: Packages::of("examples/python"), program: ".venv/bin/python", server: "server.py" };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_in_node_keeps_its_users_through_failures() {
    NODE.live().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_in_python_keeps_its_users_through_failures() {
    PYTHON.live().await;
}

impl Example {
    /// Starts a server with this name.
    async fn start(&self, folder: &Path, cluster: &Cluster, name: &str) -> Server {
        let program = if self.program.contains('/') { folder.join(self.program) } else { self.program.into() };
        let script = folder.join(self.server).to_str().unwrap().to_owned();
        let lease = scaled(LEASE).as_millis().to_string();
        let apis = cluster.apis().join(",");
        // The clients of the test read only when they expect a message, so they answer no pings.
        let environment =
            [("SWITCHBOARD_API", &*apis), ("NAME", name), ("PORT", "0"), ("LEASE_MS", &lease), ("PING_MS", "600000")];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let log = cluster.file(&format!("{name}.log"));
        let process = Process::start_program(program, &[script], &log, &environment).await;
        Server { process, name: name.to_owned() }
    }

    /// Two servers, through pushes, a change of leader, a freeze, a crash and a stop.
    async fn live(&self) {
        let Some(folder) = self.packages.folder().await else { return };
        let mut cluster = Cluster::start(3, 1).await;
        let (one, two) = (self.start(&folder, &cluster, "one").await, self.start(&folder, &cluster, "two").await);

        let mut alice = one.connect("alice").await;
        for api in cluster.apis() {
            let pushed = cluster.http.post(&api, "/v1/users/alice/push", json!({ "event": "e", "data": api })).await;
            assert_eq!(pushed.body["outcome"], "delivered", "{}", pushed.body);
            assert_eq!(alice.next().await.unwrap(), json!({ "event": "e", "data": api }));
        }
        let everybody = cluster.http.post(&cluster.apis()[0], "/v1/broadcast", json!({ "data": 7 })).await;
        assert_eq!(everybody.body["delivered"], 1, "{}", everybody.body);
        assert_eq!(alice.next().await.unwrap(), json!({ "data": 7 }));

        let mut crowd = change_leader(&mut cluster, &one, &two, &mut alice).await;
        freeze(&cluster, &one, &two, alice, &mut crowd).await;
        crash_and_stop(&cluster, one, two, crowd).await;
    }
}

/// Server of an example.
struct Server {
    process: Process,
    name: String,
}

impl Server {
    /// Connects a user, and waits until this server may serve the user.
    async fn connect(&self, user: &str) -> Socket {
        let address = self.process.ready()["url"].as_str().unwrap().trim_start_matches("ws://").trim_end_matches("/ws");
        let mut socket = Socket::try_open_at(address, &format!("/ws?user={user}")).await.unwrap();
        assert_eq!(socket.next().await.unwrap(), json!({ "from": self.name, "welcome": user }));
        socket
    }

    /// Expects that this server answers a user.
    async fn serves(&self, socket: &mut Socket) {
        socket.send(json!("hello")).await;
        assert_eq!(socket.next().await.unwrap(), json!({ "from": self.name, "echo": "\"hello\"" }));
    }
}

/// Names of the gateways with connections of a user, read linearizably.
async fn gateways_of(cluster: &Cluster, user: &str) -> Option<Vec<String>> {
    let path = format!("/v1/users/{user}?consistency=linearizable");
    for api in cluster.apis() {
        if let Some(Answer { status: 200, body, .. }) = cluster.http.try_get(&api, &path).await {
            let name = |connection: &Value| connection["gateway"].as_str().unwrap().to_owned();
            return Some(body["connections"].as_array()?.iter().map(name).collect());
        }
    }
    None
}

/// Waits until exactly this gateway has the user.
async fn is_at(cluster: &Cluster, user: &str, server: &Server) {
    eventually(&format!("{user} is registered once, by {}", server.name), async || {
        (gateways_of(cluster, user).await? == [server.name.clone()]).then_some(())
    })
    .await;
}

/// Kills the leader while clients connect and messages are pushed. Returns the clients, the first
/// half at `one`.
async fn change_leader(cluster: &mut Cluster, one: &Server, two: &Server, alice: &mut Socket) -> Vec<Socket> {
    let leader = cluster.leader().await;
    let (half, http) = (CROWD / 2, cluster.http.clone());
    let others = [1, 2, 3].into_iter().filter(|id| *id != leader);
    let apis: Vec<String> = others.map(|id| cluster.node(id).api()).collect();
    let names: Vec<String> = (0..CROWD).map(|n| format!("user-{n}")).collect();
    let connect = names.iter().enumerate().map(|(n, user)| (if n < half { one } else { two }).connect(user));
    let push = async {
        for n in 0..20 {
            let api = &apis[n % apis.len()];
            eventually("a push is delivered", async || {
                let pushed = http.try_post(api, "/v1/users/alice/push", &json!({ "data": n })).await?;
                assert_ne!(pushed.status, 404, "she is connected all the time: {}", pushed.body);
                (pushed.body["outcome"] == "delivered").then_some(())
            })
            .await;
            // A push without an answer in time was repeated, and may have arrived twice.
            while alice.next().await.unwrap()["data"] != n {}
        }
    };
    let killed = cluster.nodes.get_mut(&leader).unwrap();
    let kill = async { killed.kill() };
    let (crowd, (), ()) = tokio::join!(join_all(connect), push, kill);
    cluster.nodes.get_mut(&leader).unwrap().restart().await;
    cluster.wait_ready().await;
    for (n, user) in names.iter().enumerate() {
        is_at(cluster, user, if n < half { one } else { two }).await;
    }
    is_at(cluster, "alice", one).await;
    crowd
}

/// Freezes `one` for longer than its lease. Alice moves to `two`, and the others stay.
async fn freeze(cluster: &Cluster, one: &Server, two: &Server, mut alice: Socket, crowd: &mut [Socket]) {
    one.process.freeze();
    // Read by the server only after it runs again, when alice is no longer its user.
    alice.send(json!("still there?")).await;
    let mut moved = two.connect("alice").await;
    for user in ["user-0", "user-1"] {
        eventually("the users of a frozen server are offline", async || {
            gateways_of(cluster, user).await?.is_empty().then_some(())
        })
        .await;
    }
    one.process.thaw();
    let close = alice.next().await.expect_err("nothing but the close is sent").expect("a close frame");
    assert_eq!(u16::from(close.code), 4004);
    two.serves(&mut moved).await;
    is_at(cluster, "alice", two).await;
    for (n, socket) in crowd[..CROWD / 2].iter_mut().enumerate() {
        one.serves(socket).await;
        is_at(cluster, &format!("user-{n}"), one).await;
    }
    moved.close().await;
    eventually("alice is offline", async || gateways_of(cluster, "alice").await?.is_empty().then_some(())).await;
}

/// Kills `one`, and stops `two` in order.
async fn crash_and_stop(cluster: &Cluster, mut one: Server, mut two: Server, mut crowd: Vec<Socket>) {
    one.process.kill();
    let api = &cluster.apis()[0];
    let connections = async |of: &Server| {
        let list = cluster.http.try_get(api, &format!("/v1/connections?gateway={}", of.name)).await?;
        Some(list.body["connections"].as_array()?.len())
    };
    eventually("a killed server leaves nobody behind", async || (connections(&one).await? == 0).then_some(())).await;
    assert_eq!(connections(&two).await, Some(CROWD / 2));

    two.process.terminate();
    for socket in &mut crowd[CROWD / 2..] {
        assert_eq!(socket.expect_close_frame().await, 1012);
    }
    assert_eq!(two.process.ended().await, 0);
    assert_eq!(gateways_of(cluster, &format!("user-{}", CROWD - 1)).await, Some(Vec::new()), "offline at once");
}
