//! OpenAPI description of a real cluster. schemathesis sends generated requests and compares each
//! response with the description, and a generator makes a client from it.
//!
//! The requests change everything that the API can change, so three things keep them harmless:
//! `openapi/hooks.py` replaces every address in a request by one of this test, the processes refuse
//! callbacks to any other address (`--callback-allow`), and no request removes a directory node.

mod sdk_driver;

use std::time::Duration;

use axum::{Json, Router};
use serde_json::{Value, json};
use switchboard_test_kit::installed;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::interval;

use crate::harness::packages::{NODE_LIBRARIES, PYTHON_LIBRARIES, project_file, run, run_program};
use crate::harness::{Cluster, Follower};

/// Environment variable with the number of requests to each API. 10,000 take some minutes.
const CASES: &str = "SWITCHBOARD_OPENAPI_CASES";

/// Number of requests without this variable. Generating one takes 0.1 s; `.ci/full` sends more.
const CASES_DEFAULT: usize = 90;

/// Number of operations in the description, rounded up: each gets the same number of requests.
const OPERATIONS: usize = 90;

/// Seed of the generated requests.
const SEED: &str = "7";

/// Checks of schemathesis, and names that half of the generated texts have.
const SETTINGS: &str = r#"
request-timeout = 10
max-stream-events = 1
continue-on-failure = true

[checks]
enabled = false
status_code_conformance.enabled = true
content_type_conformance.enabled = true
response_headers_conformance.enabled = true
response_schema_conformance.enabled = true
not_a_server_error = { enabled = true, expected-statuses = ["2xx", "4xx", 501, 503, 504] }

[dictionaries.known]
values = ["alice", "room:7", "gw-9", "s-1", "w-1", "cached", "chat"]

[generation]
database = "none"
no-shrink = true
dictionaries.string = { dictionary = "known", probability = 0.5 }

# A watch never ends. The wait is shorter than that for a progress line, and bounds the headers, too.
[[operations]]
include-path = "/v1/watch"
request-timeout = 1

# A negative limit has this status in goim, too.
[[operations]]
include-path = "/goim/online/top"
checks.not_a_server_error.expected-statuses = ["2xx", "4xx", 500, 503, 504]
"#;

/// Server that receives all callbacks of the cluster. Returns its address.
async fn receiver() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let answer = async || Json(json!({ "results": [], "delivered": 0 }));
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(answer)).await });
    address
}

/// Opens a session of a custom gateway with a connection of alice, so that look-ups find something.
/// The result renews it, because Python can take longer than the longest lease.
async fn register(cluster: &Cluster, receiver: &str) -> JoinSet<()> {
    let api = cluster.apis().remove(0);
    let open = json!({ "gateway": "gw-9", "lease_ms": 60_000, "deliver_url": format!("http://{receiver}/") });
    let session = cluster.http.open_session(&api, open).await;
    let ops = json!([
        { "op": "register", "serial": 1, "user": "alice", "device": "web", "meta": { "page": 1 } },
        { "op": "join", "topics": ["room:7"] },
    ]);
    let registered = session.batch(&api, json!({ "seq": 1, "ops": ops })).await;
    assert_eq!(registered["results"][0]["ok"], true, "{registered}");
    let mut renewer = JoinSet::new();
    renewer.spawn(async move {
        let mut turns = interval(Duration::from_secs(5));
        loop {
            turns.tick().await;
            // A generated request may have ended the session.
            session.renew(&api).await;
        }
    });
    renewer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_response_is_in_the_description() {
    let Some(folder) = PYTHON_LIBRARIES.folder().await else {
        return;
    };
    let receiver = receiver().await;
    let mut cluster = Cluster::found(1);
    let only_to_the_test = ["--callback-allow", "127.0.0.1"];
    cluster.start_all(&only_to_the_test, 0).await;
    cluster.start_gateway_with("gw-1", &only_to_the_test).await;
    cluster.wait_ready().await;
    let _renewer = register(&cluster, &receiver).await;
    let client = Follower::start(
        "alice",
        vec![cluster.gateway("gw-1").address("clients").to_owned()],
    );
    client.welcomed().await;

    let cases: usize = std::env::var(CASES).map_or(CASES_DEFAULT, |cases| cases.parse().unwrap());
    // A copy, because Python writes compiled files beside it.
    let hooks = cluster.file("hooks.py");
    std::fs::copy(project_file("tests/cluster/openapi/hooks.py"), &hooks).unwrap();
    let settings = cluster.file("schemathesis.toml");
    std::fs::write(&settings, SETTINGS).unwrap();
    let limit =
        Duration::from_secs(150) + Duration::from_millis(100) * u32::try_from(cases).unwrap();
    for api in cluster.apis() {
        let mut schemathesis = Command::new(folder.join(".venv/bin/schemathesis"));
        schemathesis.arg("--config-file").arg(&settings).args([
            "run",
            "--no-color",
            "--seed",
            SEED,
        ]);
        schemathesis.args([
            "--phases",
            "examples,fuzzing",
            "--max-examples",
            &cases.div_ceil(OPERATIONS).to_string(),
        ]);
        schemathesis.arg(format!("{api}/v1/openapi.json"));
        schemathesis
            .env("SCHEMATHESIS_HOOKS", &hooks)
            .env("TEST_ADDRESS", &receiver);
        run_program(schemathesis.current_dir(cluster.data()), limit)
            .await
            .unwrap_or_else(|why| panic!("{api}: {why}"));
    }
    client.assert_runs();
}

/// Program for the types that `openapi-typescript` makes.
const PROGRAM: &str = r#"
import type { components, paths } from "./api.js";
type Push = paths["/v1/users/{user}/push"]["post"];
export const body: Push["requestBody"]["content"]["application/json"] = { event: "hello", data: 7 };
export const outcome: components["schemas"]["PushAnswer"]["outcome"] = "delivered";
export const op: components["schemas"]["OpBody"] = { op: "register", serial: 1, user: "a", meta: { a: 1 } };
export const meta: components["schemas"]["ConnectionBody"]["meta"] = { a: 1 };
"#;

#[tokio::test]
async fn a_generator_makes_types_for_a_client() {
    let Some(folder) = NODE_LIBRARIES.folder().await else {
        return;
    };
    let cluster = Cluster::start(1, 0).await;
    let description: Value = cluster
        .http
        .get(&cluster.apis()[0], "/v1/openapi.json")
        .await
        .body;
    let project = tempfile::tempdir().unwrap();
    std::fs::write(project.path().join("openapi.json"), description.to_string()).unwrap();
    std::fs::write(project.path().join("client.ts"), PROGRAM).unwrap();

    let programs = folder.join("node_modules/.bin");
    for command in [
        "openapi-typescript openapi.json -o api.ts",
        "tsc --strict --noEmit --module nodenext client.ts",
    ] {
        run(
            &format!("'{}'/{command}", programs.display()),
            project.path(),
        )
        .await;
    }
}

#[tokio::test]
async fn the_console_has_the_types_of_the_description() {
    let Some(folder) = NODE_LIBRARIES.folder().await else {
        return;
    };
    let cluster = Cluster::start(1, 0).await;

    let mut generator = Command::new("node");
    generator
        .arg(folder.join("console-bodies.mjs"))
        .arg(format!("{}/v1/openapi.json", cluster.apis()[0]))
        .arg(project_file("src/web/console/bodies.d.ts"));
    run_program(&mut generator, Duration::from_secs(60))
        .await
        .unwrap_or_else(|why| panic!("{why}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_sdk_drops_no_field_of_the_description() {
    let Some(node) = installed("node") else {
        return;
    };
    let cluster = Cluster::start(1, 0).await;

    let mut check = Command::new(node);
    check
        .arg(project_file("clients/conformance/fields/main.js"))
        .arg(format!("{}/v1/openapi.json", cluster.apis()[0]))
        .arg("-");
    let output = sdk_driver::drive(&mut check).await;
    let findings = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{findings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generated_client_for_python_calls_the_cluster() {
    let Some(folder) = PYTHON_LIBRARIES.folder().await else {
        return;
    };
    let cluster = Cluster::start_with(1, 0, &["--callback-allow", "127.0.0.1"]).await;
    let (api, programs) = (cluster.node(1).api(), folder.join(".venv/bin"));
    std::fs::write(
        cluster.file("openapi.json"),
        cluster.http.text(&api, "/v1/openapi.json").await,
    )
    .unwrap();
    std::fs::write(cluster.file("settings.yml"), "post_hooks: []").unwrap();
    std::fs::copy(
        project_file("tests/cluster/openapi/generated.py"),
        cluster.file("calls.py"),
    )
    .unwrap();
    let flags = "--path openapi.json --config settings.yml --meta none --output-path generated_client --fail-on-warning";
    let run = async |program: &str, arguments: String| {
        let mut command = Command::new(programs.join(program));
        command
            .args(arguments.split(' '))
            .current_dir(cluster.file(""));
        run_program(&mut command, Duration::from_secs(60))
            .await
            .unwrap_or_else(|why| panic!("{program}: {why}"));
    };
    let _renewer = register(&cluster, &receiver().await).await;
    run("openapi-python-client", format!("generate {flags}")).await;
    run("python", format!("calls.py {api}")).await;
}
