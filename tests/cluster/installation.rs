//! Installations from `init` and `serve`, and the growth of one machine to three nodes.

mod rights;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use axum::http::Method;
use serde_json::json;
use switchboard_test_kit::Loopback;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::harness::{
    Http, LEASE, PROGRAM, Process, Socket, eventually, in_time, patience, scaled, verb,
};
use crate::webhooks::Receiver;

const WEBHOOK_SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

/// Folder and loopback network of a test.
struct Site {
    scratch: TempDir,
    network: Loopback,
}

impl Site {
    fn new() -> Self {
        Self {
            scratch: tempfile::tempdir().unwrap(),
            network: Loopback::reserve().unwrap(),
        }
    }

    /// Path with characters that a shell and TOML have to quote.
    fn path(&self, name: &str) -> String {
        format!("{}/it's \"$ours\"/{name}", self.scratch.path().display())
    }

    /// Address with the port `base + n` on the machine `n`.
    fn address(&self, n: u64, base: u64) -> String {
        format!("{}:{}", self.network.ip(n), base + n)
    }

    /// Runs `init` for files that work in `etc`, and returns the next steps.
    async fn init(&self, flags: &[&str]) -> String {
        let (dir, etc, var) = (self.path("cluster"), self.path("etc"), self.path("var"));
        let done = verb(
            &[
                &[
                    "init",
                    "--dir",
                    &dir,
                    "--config-dir",
                    &etc,
                    "--state-dir",
                    &var,
                ],
                flags,
            ]
            .concat(),
            &[],
        )
        .await;
        assert_eq!(done.code, 0, "{done:?}");
        done.out
    }

    /// Runs printed commands in a shell, and returns their output. `sudo` does not change the user.
    async fn shell(&self, commands: &str) -> String {
        let tools = self.scratch.path().join("bin");
        if fs::create_dir(&tools).is_ok() {
            std::os::unix::fs::symlink(PROGRAM, tools.join("switchboard")).unwrap();
            std::os::unix::fs::symlink("/usr/bin/env", tools.join("sudo")).unwrap();
        }
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", commands])
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", tools.display()));
        let output = in_time("the printed commands", shell.kill_on_drop(true).output())
            .await
            .unwrap();
        assert!(output.status.success(), "{commands}\n{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs printed commands that end with a token for alice, and returns the token.
    async fn try_out(&self, commands: &str) -> String {
        let said = self.shell(&format!("{commands}\necho \"$TOKEN\"")).await;
        assert!(said.contains("swk_"), "no key was created: {said}");
        said.lines().last().unwrap().to_owned()
    }

    /// Starts a process. Its timers suit a slow machine.
    async fn start(&self, name: &str, arguments: &[&str]) -> Process {
        let ms = |ms| scaled(std::time::Duration::from_millis(ms)).as_millis();
        let environment = [
            (
                "SWITCHBOARD_ELECTION",
                format!("{}ms-{}ms", ms(300), ms(600)),
            ),
            (
                "SWITCHBOARD_LEASE",
                format!("{}ms", scaled(LEASE).as_millis()),
            ),
            ("SWITCHBOARD_PING", String::from("10min")),
            ("TMPDIR", self.path("missing")),
        ];
        let arguments: Vec<String> = arguments.iter().map(|word| (*word).to_owned()).collect();
        let log = self.scratch.path().join(format!("{name}.log"));
        Process::start_in(
            &arguments,
            &log,
            &environment.map(|(name, value)| (name.to_owned(), value)),
        )
        .await
    }

    /// Starts a process with its file from `init`.
    async fn start_from_file(&self, role: &str, port: u64) -> Process {
        let name = format!("{role}-{port}");
        self.start(
            &name,
            &["--config", &self.path(&format!("etc/{name}.toml")), role],
        )
        .await
    }

    /// Writes the settings of `serve` on the first machine, and returns their file.
    fn serve_file(&self) -> String {
        let (data, clients, api) = (
            json!(self.path("data")),
            self.address(1, 8000),
            self.address(1, 8100),
        );
        let file = self.scratch.path().join("serve.toml");
        let text = format!(
            "[serve]\ndata_dir = {data}\nlisten_clients = '{clients}'\nlisten_api = '{api}'\n"
        );
        fs::write(&file, text).unwrap();
        file.display().to_string()
    }

    async fn start_serve(&self) -> Process {
        let process = self
            .start("serve", &["--config", &self.serve_file(), "serve"])
            .await;
        Http::default().wait_ready(&process.api()).await;
        process
    }

    /// Client with the first key in this folder.
    fn admin(&self, dir: &str) -> Http {
        Http::default().with_key(
            fs::read_to_string(self.path(&format!("{dir}/first.key")))
                .unwrap()
                .trim(),
        )
    }

    /// Token with the secret of `serve`.
    async fn token(&self, user: &str) -> String {
        let secret = self.path("data/token.secret");
        verb(
            &["token", "mint", "--user", user, "--secret-file", &secret],
            &[],
        )
        .await
        .out
        .trim()
        .to_owned()
    }
}

/// Connects a client with a token, and pushes a message to it.
async fn push_to(gateway: &Process, token: &str, http: &Http, api: &str, user: &str) -> Socket {
    let mut client = eventually("the gateway admits the client", async || {
        let mut client = Socket::try_open(gateway, &format!("/ws?token={token}"))
            .await
            .ok()?;
        client.try_welcome().await.then_some(client)
    })
    .await;
    eventually("the push is answered", async || {
        let answer = http
            .try_post(
                api,
                &format!("/v1/users/{user}/push"),
                &json!({ "data": "hello" }),
            )
            .await;
        answer.filter(|answer| answer.status == 200)
    })
    .await;
    assert_eq!(client.expect_push().await, "hello");
    client
}

async fn assert_secured(gateway: &Process, api: &str) {
    assert_eq!(Http::default().get(api, "/v1/gateways").await.status, 401);
    let refused = Socket::try_open(gateway, "/ws?user=mallory")
        .await
        .err()
        .expect("a client needs a token");
    assert!(refused.to_string().contains("401"), "{refused}");
}

/// A key, a ban and a webhook, which have to outlive their process.
struct State {
    service: Http,
    receiver: Receiver,
}

impl State {
    async fn create(admin: &Http, api: &str) -> Self {
        let key = admin
            .post(
                api,
                "/v1/keys",
                json!({ "name": "service", "roles": ["push", "read"] }),
            )
            .await;
        assert_eq!(key.status, 201, "{}", key.body);
        let ban = admin
            .send(Method::PUT, api, "/v1/bans/mallory", &[], Some(&json!({})))
            .await
            .unwrap();
        assert_eq!(ban.status, 200, "{}", ban.body);
        let receiver = Receiver::start(WEBHOOK_SECRET).await;
        let webhook = admin
            .post(
                api,
                "/v1/webhooks",
                json!({ "url": receiver.url, "secret": WEBHOOK_SECRET }),
            )
            .await;
        assert_eq!(webhook.status, 201, "{}", webhook.body);
        Self {
            service: admin.with_key(key.body["key"].as_str().unwrap()),
            receiver,
        }
    }

    /// Uses all of it for a new user, whose client it returns.
    async fn assert_works(&self, site: &Site, gateway: &Process, user: &str) -> Socket {
        let client = push_to(
            gateway,
            &site.token(user).await,
            &self.service,
            &gateway.api(),
            user,
        )
        .await;
        eventually("the webhook gets a signed change", async || {
            self.receiver.has(user).then_some(())
        })
        .await;
        let bans = site
            .admin("data")
            .get(&gateway.api(), "/v1/bans")
            .await
            .body;
        assert_eq!(bans["bans"][0]["user"], "mallory", "{bans}");
        client
    }
}

fn secrets_in(dir: &str) -> [String; 3] {
    let read = |name| {
        let text = fs::read_to_string(Path::new(dir).join(name)).unwrap();
        text.lines().next().unwrap().to_owned()
    };
    ["cluster.secret", "first.key", "token.secret"].map(read)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_and_the_steps_of_init_give_a_secured_cluster() {
    let site = Site::new();
    // One machine has a node and the gateway.
    let (nodes, gateway) = (
        [1, 2, 3].map(|n| site.address(n, 7200)).join(","),
        site.address(1, 8200),
    );
    let steps = site
        .init(&[
            "--nodes",
            &nodes,
            "--gateways",
            &gateway,
            "--cluster",
            "shop",
        ])
        .await;
    let (before_the_start, after_the_start) = steps.split_at(steps.find("# 3.").unwrap());
    site.shell(before_the_start).await;
    let check = verb(
        &[
            "config",
            "check",
            "--config",
            &site.path("etc/directory-7201.toml"),
        ],
        &[],
    )
    .await;
    assert_eq!(check.code, 0, "{check:?}");

    let gateway = site.start_from_file("gateway", 8201).await;
    let mut nodes = Vec::new();
    for port in 7201..=7203 {
        nodes.push(site.start_from_file("directory", port).await);
    }
    let token = site.try_out(after_the_start).await;
    push_to(
        &gateway,
        &token,
        &site.admin("cluster"),
        &nodes[2].api(),
        "alice",
    )
    .await;
    assert_secured(&gateway, &nodes[2].api()).await;
    eventually("a node saves a backup", async || {
        let mut files = fs::read_dir(site.path("var/backups-7201")).ok()?.flatten();
        files.find(|file| file.file_name().to_string_lossy().ends_with(".backup"))
    })
    .await;
    assert!(
        secrets_in(&site.path("cluster"))
            .iter()
            .all(|secret| !steps.contains(secret))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serve_prints_commands_that_work_and_no_secret() {
    let site = Site::new();
    let file = site.serve_file();
    let check = verb(&["config", "check", "--config", &file], &[]).await;
    assert!(
        check.out.contains("serve: ok") && !PathBuf::from(site.path("data")).exists(),
        "{check:?}"
    );

    let log = site.scratch.path().join("log");
    let mut command = Command::new(PROGRAM);
    command
        .args(["serve", "--config", &file])
        .env("SWITCHBOARD_LOG", "debug")
        .stdout(Stdio::piped());
    let mut process = command
        .stderr(fs::File::create(&log).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let (mut lines, mut said) = (
        BufReader::new(process.stdout.take().unwrap()).lines(),
        String::new(),
    );
    while !said.contains(r#""role":"serve""#) {
        said += &in_time("a line", lines.next_line())
            .await
            .unwrap()
            .expect("the process runs");
        said.push('\n');
    }
    let commands: Vec<&str> = said.lines().filter(|line| line.starts_with("  ")).collect();
    let token = site
        .try_out(&format!("{}\nswitchboard check", commands.join("\n")))
        .await;
    let mut alice = Socket::try_open_at(&site.address(1, 8000), &format!("/ws?token={token}"))
        .await
        .unwrap();
    alice.welcome().await;
    process.kill().await.unwrap();
    said += &fs::read_to_string(log).unwrap();
    assert!(
        secrets_in(&site.path("data"))
            .iter()
            .all(|secret| !said.contains(secret))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_for_serve_may_begin_before_its_key_exists() {
    let site = Site::new();
    let (api, key) = (site.address(1, 8100), site.path("data/first.key"));
    let wait = async |limit| {
        verb(
            &[
                "status",
                "--wait",
                "--timeout",
                limit,
                "--api",
                &api,
                "--key-file",
                &key,
            ],
            &[],
        )
        .await
    };
    let limit = format!("{}s", patience().as_secs());
    let (waited, _process) = tokio::join!(wait(&limit), async {
        let late = wait("300ms").await;
        assert!(
            late.code == 5 && late.err.contains("first.key has not appeared"),
            "{late:?}"
        );
        site.start_serve().await
    });
    assert_eq!(waited.code, 0, "{waited:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serve_keeps_its_state_through_a_crash_a_reload_and_a_stop() {
    let site = Site::new();
    let mut process = site.start_serve().await;
    let (api, admin) = (process.api(), site.admin("data"));
    assert_secured(&process, &api).await;
    let (state, secrets) = (
        State::create(&admin, &api).await,
        secrets_in(&site.path("data")),
    );
    let _alice = state.assert_works(&site, &process, "alice").await;

    process.kill();
    process.restart().await;
    let mut bob = state.assert_works(&site, &process, "bob").await;
    assert_eq!(
        admin.get(&api, "/v1/users/alice").await.body["online"],
        false
    );
    assert_eq!(secrets_in(&site.path("data")), secrets);
    eventually("the metrics show both roles", async || {
        let leads = admin.metric(&api, "switchboard_raft_is_leader").await;
        (leads == 1.0 && admin.metric(&api, "switchboard_gateway_connections").await == 1.0)
            .then_some(())
    })
    .await;

    fs::write(
        site.path("data/cluster.secret"),
        format!("{}\n{}\n", secrets[0], "7".repeat(64)),
    )
    .unwrap();
    process.reload();
    for role in ["directory/", "gateway/"] {
        let has_reloaded = |line: &str| line.contains("have changed") && line.contains(role);
        eventually("both roles read the secret again", async || {
            process.log().lines().any(has_reloaded).then_some(())
        })
        .await;
    }

    process.terminate();
    bob.frame("goodbye").await;
    drop(bob);
    assert_eq!(process.ended().await, 0);
    process.restart().await;
    state.assert_works(&site, &process, "carol").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serve_grows_to_three_nodes_that_outlive_the_first_machine() {
    let site = Site::new();
    let mut alone = site.start_serve().await;
    let admin = site.admin("data");
    let state = State::create(&admin, &alone.api()).await;
    let rule = json!({ "topics": ["news"] });
    admin
        .send(
            Method::PUT,
            &alone.api(),
            "/v1/message-rules/news",
            &[],
            Some(&rule),
        )
        .await
        .unwrap();
    let push = async |api: &str| {
        admin
            .post(api, "/v1/topics/news/push", json!({ "data": 1 }))
            .await
            .body
    };
    let since = push(&alone.api()).await["position"]
        .as_str()
        .unwrap()
        .to_owned();
    push(&alone.api()).await;
    // The key of the steps for one machine.
    assert_eq!(
        admin
            .post(
                &alone.api(),
                "/v1/keys",
                json!({ "name": "shop", "roles": ["read"] })
            )
            .await
            .status,
        201
    );

    let (nodes, gateway) = (
        [1, 2, 3].map(|n| site.address(n, 7200)).join(","),
        site.address(2, 8200),
    );
    let steps = site
        .init(&[
            "--nodes",
            &nodes,
            "--gateways",
            &gateway,
            "--from",
            &site.path("data"),
        ])
        .await;
    let (before_the_start, after_the_start) = steps.split_at(steps.find("# 3.").unwrap());
    site.shell(before_the_start).await;
    // The new nodes wait for the first one.
    let others = [
        site.start_from_file("directory", 7202).await,
        site.start_from_file("directory", 7203).await,
    ];
    alone.terminate();
    assert_eq!(alone.ended().await, 0);
    let mut first = site.start_from_file("directory", 7201).await;
    let gateway = site.start_from_file("gateway", 8202).await;
    for node in &others {
        eventually("there are three voters", async || {
            let cluster = admin.try_get(&node.api(), "/v1/cluster").await?.body;
            let voters = cluster["members"]
                .as_array()?
                .iter()
                .filter(|member| member["role"] == "voter");
            (voters.count() == 3).then_some(())
        })
        .await;
        admin.wait_ready(&node.api()).await;
    }
    state.assert_works(&site, &gateway, "alice").await;
    let news = admin
        .get(
            &gateway.api(),
            &format!("/v1/topics/news/messages?since={since}"),
        )
        .await
        .body;
    assert_eq!(
        (
            &news["messages"][0]["data"],
            &news["recovered"],
            &news["more"]
        ),
        (&json!(1), &json!(true), &json!(false))
    );
    assert!(site.shell(after_the_start).await.contains("shop"));

    first.kill();
    state.assert_works(&site, &gateway, "bob").await;
    assert_eq!(alone.run_again().await, 1);
    assert!(
        alone
            .log()
            .contains("belongs to a cluster of 3 directory nodes"),
        "{}",
        alone.log()
    );
}
