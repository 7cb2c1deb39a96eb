//! WebSocket servers in `examples/`: each starts as the manual says, and runs against a cluster
//! under faults.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::harness::packages::{Packages, project_file, run};
use crate::harness::{Answer, Cluster, LEASE, Process, Socket, eventually, scaled};

/// Time limit for the installation and the start of an example.
const INSTALLATION: Duration = Duration::from_secs(300);

/// Clients that connect while the leader changes.
const CROWD: usize = 60;

/// Example in one language.
struct Example {
    packages: Packages,
    /// Program that runs `server`, relative to the copied folder if it is a path.
    program: &'static str,
    server: &'static str,
}

static NODE: Example = Example {
    packages: Packages::of("examples/node"),
    program: "node",
    server: "server.js",
};

static PYTHON: Example = Example {
    packages: Packages::of("examples/python"),
    program: ".venv/bin/python",
    server: "server.py",
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_in_node_keeps_its_users_through_failures() {
    NODE.live().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_in_python_keeps_its_users_through_failures() {
    PYTHON.live().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_in_node_installs_and_starts_as_printed() {
    NODE.start_as_printed("node").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_in_python_installs_and_starts_as_printed() {
    PYTHON.start_as_printed("python").await;
}

impl Example {
    /// Runs the line of the manual in a copy of the example and its library, outside of the npm
    /// workspace, with the addresses of the test.
    async fn start_as_printed(&self, language: &str) {
        // The installed copy shows that the registry of packages can be reached.
        let Some(_) = self.packages.folder().await else {
            return;
        };
        let page = std::fs::read_to_string(project_file("docs/migrate/redis.md")).unwrap();
        let line = page
            .lines()
            .find(|line| line.starts_with(&format!("cd examples/{language} ")))
            .unwrap();
        let mut cluster = Cluster::start(1, 0).await;
        cluster.start_steady_gateways(1).await;
        let api = cluster.gateway("gw-1").api();
        let checkout = tempfile::tempdir().unwrap();
        let sources = format!(
            "--exclude=node_modules --exclude=.venv clients/{language} examples/{language}"
        );
        run(
            &format!(
                "tar -cf - {sources} | tar -xf - -C '{}'",
                checkout.path().display()
            ),
            &project_file(""),
        )
        .await;

        let lease = scaled(LEASE).as_millis().to_string();
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(&checkout);
        shell.envs([
            ("SWITCHBOARD_APIS", &*api),
            ("HOST", "127.0.0.1"),
            ("PORT", "0"),
            ("LEASE_MS", &lease),
        ]);
        shell.envs([
            ("npm_config_prefer_offline", "true"),
            ("npm_config_audit", "false"),
            ("PIP_NO_COMPILE", "off"),
        ]);
        let mut terminal = Terminal::open(shell);
        let url = timeout(scaled(INSTALLATION), terminal.url())
            .await
            .expect("the example starts in time");

        let mut alice = connect(&url, "chat-1", "alice").await;
        let message = json!({ "event": "hello", "data": "from any process" });
        cluster
            .http
            .post(&api, "/v1/users/alice/push", message.clone())
            .await;
        assert_eq!(next_message(&mut alice).await, message);
    }

    /// Starts a server with this name.
    async fn start(&self, folder: &Path, cluster: &Cluster, name: &str) -> Server {
        let program = if self.program.contains('/') {
            folder.join(self.program)
        } else {
            self.program.into()
        };
        let script = folder.join(self.server).to_str().unwrap().to_owned();
        let lease = scaled(LEASE).as_millis().to_string();
        let api = cluster.gateway("gw-1").api();
        // The clients of the test read only when they expect a message, so they answer no pings.
        let environment = [
            ("SWITCHBOARD_APIS", &*api),
            ("NAME", name),
            ("PORT", "0"),
            ("LEASE_MS", &lease),
            ("PING_MS", "600000"),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let log = cluster.file(&format!("{name}.log"));
        let process = Process::start_program(program, &[script], &log, &environment).await;
        Server {
            process,
            name: name.to_owned(),
        }
    }

    /// Two servers, through pushes, a change of leader, a freeze, a crash and a stop.
    async fn live(&self) {
        let Some(folder) = self.packages.folder().await else {
            return;
        };
        let mut cluster = Cluster::start(3, 0).await;
        cluster.start_steady_gateways(1).await;
        let (one, two) = (
            self.start(&folder, &cluster, "one").await,
            self.start(&folder, &cluster, "two").await,
        );

        let mut alice = one.connect("alice").await;
        for api in cluster.apis() {
            let pushed = cluster
                .http
                .post(
                    &api,
                    "/v1/users/alice/push",
                    json!({ "event": "e", "data": api }),
                )
                .await;
            assert_eq!(pushed.body["outcome"], "delivered", "{}", pushed.body);
            assert_eq!(
                next_message(&mut alice).await,
                json!({ "event": "e", "data": api })
            );
        }
        let everybody = cluster
            .http
            .post(&cluster.apis()[0], "/v1/broadcast", json!({ "data": 7 }))
            .await;
        assert_eq!(everybody.body["delivered"], 1, "{}", everybody.body);
        assert_eq!(next_message(&mut alice).await, json!({ "data": 7 }));

        let mut crowd = change_leader(&mut cluster, &one, &two, &mut alice).await;
        freeze(&cluster, &one, &two, alice, &mut crowd).await;
        crash_and_stop(&cluster, one, two, crowd).await;
    }
}

/// Shell with the programs that it has started. Dropping it kills them all.
struct Terminal(Child);

impl Terminal {
    fn open(mut shell: Command) -> Self {
        Self(
            shell
                .process_group(0)
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        )
    }

    /// Waits for the line in which a server shows its URL.
    async fn url(&mut self) -> String {
        let (mut lines, mut output) = (
            BufReader::new(self.0.stdout.as_mut().unwrap()).lines(),
            Vec::new(),
        );
        while let Some(line) = lines.next_line().await.unwrap() {
            if let Some(url) =
                serde_json::from_str::<Value>(&line).unwrap_or_default()["url"].as_str()
            {
                return url.to_owned();
            }
            output.push(line);
        }
        panic!("the commands have ended: {output:#?}");
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Some(group) = self
            .0
            .id()
            .and_then(|id| Pid::from_raw(id.try_into().ok()?))
        {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Connects a user, and waits until the server with this name may serve the user.
async fn connect(url: &str, name: &str, user: &str) -> Socket {
    let address = url.trim_start_matches("ws://").trim_end_matches("/ws");
    let mut socket = Socket::try_open_at(address, &format!("/ws?user={user}"))
        .await
        .unwrap();
    assert_eq!(
        next_message(&mut socket).await,
        json!({ "from": name, "welcome": user })
    );
    socket
}

/// Next message other than a notice of missed pushes, which a busy machine can cause at any time.
async fn next_message(socket: &mut Socket) -> Value {
    loop {
        let message = socket.next().await.unwrap();
        if message["missed"] != true {
            return message;
        }
    }
}

/// Server of an example.
struct Server {
    process: Process,
    name: String,
}

impl Server {
    async fn connect(&self, user: &str) -> Socket {
        connect(
            self.process.ready()["url"].as_str().unwrap(),
            &self.name,
            user,
        )
        .await
    }

    /// Expects that this server answers a user.
    async fn serves(&self, socket: &mut Socket) {
        socket.send(json!("hello")).await;
        assert_eq!(
            next_message(socket).await,
            json!({ "from": self.name, "echo": "\"hello\"" })
        );
    }
}

/// Names of the gateways with connections of a user, read linearizably.
async fn gateways_of(cluster: &Cluster, user: &str) -> Option<Vec<String>> {
    let path = format!("/v1/users/{user}?consistency=linearizable");
    for api in cluster.apis() {
        if let Some(Answer {
            status: 200, body, ..
        }) = cluster.http.try_get(&api, &path).await
        {
            let name = |connection: &Value| connection["gateway"].as_str().unwrap().to_owned();
            return Some(body["connections"].as_array()?.iter().map(name).collect());
        }
    }
    None
}

/// Waits until exactly this gateway has the user.
async fn is_at(cluster: &Cluster, user: &str, server: &Server) {
    eventually(
        &format!("{user} is registered once, by {}", server.name),
        async || (gateways_of(cluster, user).await? == [server.name.clone()]).then_some(()),
    )
    .await;
}

/// Kills the leader while clients connect and messages are pushed. Returns the clients, the first
/// half at `one`.
async fn change_leader(
    cluster: &mut Cluster,
    one: &Server,
    two: &Server,
    alice: &mut Socket,
) -> Vec<Socket> {
    let leader = cluster.leader().await;
    let (half, http) = (CROWD / 2, cluster.http.clone());
    let others = [1, 2, 3].into_iter().filter(|id| *id != leader);
    let apis: Vec<String> = others.map(|id| cluster.node(id).api()).collect();
    let names: Vec<String> = (0..CROWD).map(|n| format!("user-{n}")).collect();
    let connect = names
        .iter()
        .enumerate()
        .map(|(n, user)| (if n < half { one } else { two }).connect(user));
    let push = async {
        for n in 0..20 {
            let api = &apis[n % apis.len()];
            eventually("a push is delivered", async || {
                let pushed = http
                    .try_post(api, "/v1/users/alice/push", &json!({ "data": n }))
                    .await?;
                assert_ne!(
                    pushed.status, 404,
                    "she is connected all the time: {}",
                    pushed.body
                );
                (pushed.body["outcome"] == "delivered").then_some(())
            })
            .await;
            // A push without an answer in time was repeated, and may have arrived twice.
            while next_message(alice).await["data"] != n {}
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
async fn freeze(
    cluster: &Cluster,
    one: &Server,
    two: &Server,
    mut alice: Socket,
    crowd: &mut [Socket],
) {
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
    let close = loop {
        match alice.next().await {
            Ok(message) => assert_eq!(message["missed"], true, "she is not served"),
            Err(close) => break close.expect("a close frame"),
        }
    };
    assert_eq!(u16::from(close.code), 4004);
    two.serves(&mut moved).await;
    is_at(cluster, "alice", two).await;
    for (n, socket) in crowd[..CROWD / 2].iter_mut().enumerate() {
        assert_eq!(
            socket.next().await.unwrap(),
            json!({ "from": one.name, "missed": true }),
            "it was offline"
        );
        one.serves(socket).await;
        is_at(cluster, &format!("user-{n}"), one).await;
    }
    moved.close().await;
    eventually("alice is offline", async || {
        gateways_of(cluster, "alice")
            .await?
            .is_empty()
            .then_some(())
    })
    .await;
}

/// Kills `one`, and stops `two` in order.
async fn crash_and_stop(
    cluster: &Cluster,
    mut one: Server,
    mut two: Server,
    mut crowd: Vec<Socket>,
) {
    one.process.kill();
    let api = &cluster.apis()[0];
    let connections = async |of: &Server| {
        let list = cluster
            .http
            .try_get(api, &format!("/v1/connections?gateway={}", of.name))
            .await?;
        Some(list.body["connections"].as_array()?.len())
    };
    eventually("a killed server leaves nobody behind", async || {
        (connections(&one).await? == 0).then_some(())
    })
    .await;
    assert_eq!(connections(&two).await, Some(CROWD / 2));

    two.process.terminate();
    for socket in &mut crowd[CROWD / 2..] {
        assert_eq!(socket.expect_close_frame().await, 1012);
    }
    assert_eq!(two.process.ended().await, 0);
    assert_eq!(
        gateways_of(cluster, &format!("user-{}", CROWD - 1)).await,
        Some(Vec::new()),
        "offline at once"
    );
}
