//! Drains of gateways that run with the files of `init`, which give them no URL.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::harness::{Cluster, Http, LEASE, Process, Socket, eventually, scaled, verb};

/// Spelling of 127.0.0.1 that `init` takes for a name, so that its files listen on all addresses.
const HOST: &str = "0x7f000001";

/// Time for which a client stays after its `goodbye`: twice the time in which a gateway that stops
/// closes clients without another gateway.
const STAY: Duration = Duration::from_secs(1);

/// Three peer ports in a row whose API and client ports are free, too. The system assigns none of
/// this range by itself.
fn free_ports() -> [u16; 3] {
    let is_free = |port: &u16| {
        [0, 100, 200]
            .iter()
            .all(|below| TcpListener::bind(("0.0.0.0", port - below)).is_ok())
    };
    let first = 20_000 + 3 * u16::try_from(std::process::id() % 3000).unwrap();
    (first..32_000)
        .step_by(3)
        .map(|port| [port, port + 1, port + 2])
        .find(|ports| ports.iter().all(is_free))
        .unwrap()
}

/// Starts a process with its file, and with timers that suit a slow machine.
async fn start(cluster: &Cluster, etc: &Path, role: &str, port: u16) -> Process {
    let name = format!("{role}-{port}");
    let arguments = [
        role,
        "--config",
        etc.join(format!("{name}.toml")).to_str().unwrap(),
    ]
    .map(str::to_owned);
    let lease = format!("{}ms", scaled(LEASE).as_millis());
    let environment = [
        ("LEASE", &*lease),
        ("DRAIN", "10min"),
        ("DRAIN_GRACE", "10min"),
    ];
    let environment =
        environment.map(|(name, value)| (format!("SWITCHBOARD_{name}"), value.to_owned()));
    Process::start_program(
        cluster.program.clone(),
        &arguments,
        &cluster.file(&name),
        &environment,
    )
    .await
}

/// Follows the protocol from the `goodbye` on, and checks that the client is served throughout.
async fn move_on(mut old: Socket, (http, api): (&Http, &str), port: u16, path: &str) -> Socket {
    let goodbye = old.frame("goodbye").await;
    assert_eq!(
        (&goodbye["code"], &goodbye["redirect"]),
        (&json!(4200), &Value::Null),
        "{goodbye}"
    );
    let (told, mut seq) = (Instant::now(), Value::Null);
    while told.elapsed() < STAY {
        let pushed = http
            .post(api, "/v1/users/alice/push", json!({ "data": 1 }))
            .await;
        assert_eq!(pushed.body["outcome"], "delivered", "{pushed:?}");
        seq = old.frame("push").await["seq"].take();
    }
    let path = format!(
        "{path}&resume={}&seq={seq}",
        old.greeting["resume"].as_str().unwrap()
    );
    let mut new = Socket::try_open_at(&format!("127.0.0.1:{}", port - 200), &path)
        .await
        .unwrap();
    assert_eq!(new.welcome().await["resumed"], true);
    assert_eq!(old.expect_close_frame().await, 4200);
    new
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_stay_online_through_a_drain_and_a_stop() {
    let (cluster, [node, x, y]) = (Cluster::found(0), free_ports());
    let [dir, var] = ["cluster", "var"].map(|name| cluster.file(name).display().to_string());
    let (etc, nodes, gateways) = (
        format!("{dir}/{HOST}"),
        format!("{HOST}:{node}"),
        format!("{HOST}:{x},{HOST}:{y}"),
    );
    let folders = ["--dir", &dir, "--config-dir", &etc, "--state-dir", &var];
    let done = verb(
        &[
            &["init", "--nodes", &nodes, "--gateways", &gateways],
            &folders[..],
        ]
        .concat(),
        &[],
    )
    .await;
    assert_eq!(done.code, 0, "{done:?}");
    let _node = start(&cluster, etc.as_ref(), "directory", node).await;
    let _first = start(&cluster, etc.as_ref(), "gateway", x).await;
    let mut second = start(&cluster, etc.as_ref(), "gateway", y).await;
    let http = Http::default().with_key(
        fs::read_to_string(format!("{etc}/first.key"))
            .unwrap()
            .trim(),
    );
    let [api, of_x, of_y] = [node, x, y].map(|port| format!("http://127.0.0.1:{}", port - 100));
    let both_take_clients = async || {
        for own in [&of_x, &of_y] {
            http.wait_ready(own).await;
            eventually("a gateway knows the other one", async || {
                let listed = http
                    .try_get(own, "/v1/gateways?consistency=linearizable")
                    .await?
                    .body;
                let is_open =
                    |gateway: &&Value| gateway["draining"] == false && gateway["url"].is_null();
                (listed["gateways"]
                    .as_array()?
                    .iter()
                    .filter(is_open)
                    .count()
                    == 2)
                    .then_some(())
            })
            .await;
        }
    };
    both_take_clients().await;
    let token = verb(
        &[
            "token",
            "mint",
            "--user",
            "alice",
            "--secret-file",
            &format!("{etc}/token.secret"),
        ],
        &[],
    )
    .await;
    let path = format!("/ws?token={}", token.out.trim());
    let mut alice = Socket::try_open_at(&format!("127.0.0.1:{}", x - 200), &path)
        .await
        .unwrap();
    alice.welcome().await;

    let drain = format!("/v1/gateways/{HOST}-{x}/drain");
    assert!(http.post(&api, &drain, json!({})).await.status < 300);
    let alice = move_on(alice, (&http, &api), y, &path).await;
    assert!(
        http.send(axum::http::Method::DELETE, &api, &drain, &[], None)
            .await
            .unwrap()
            .status
            < 300
    );
    both_take_clients().await;

    second.terminate();
    let _alice = move_on(alice, (&http, &api), x, &path).await;
    assert_eq!(second.ended().await, 0);
}
