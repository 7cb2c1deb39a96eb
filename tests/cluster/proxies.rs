//! Proxy configurations of `docs/operate/proxies.md`, each tested with its program. A missing
//! program is skipped with a message.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::json;
use tokio::net::TcpStream;

use crate::harness::{Cluster, Events, Socket, eventually};

/// Proxy in front of a cluster. Dropping it stops the proxy.
pub struct Proxy {
    child: Child,
    pub clients: String,
    api: String,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // SIGTERM also ends the child processes of the proxy.
        if let Ok(None) = self.child.try_wait() {
            let _ = Command::new("kill").arg(self.child.id().to_string()).status();
            let _ = self.child.wait();
        }
    }
}

/// Finds a port that is currently free.
fn free_port() -> u16 {
    // On every address, because some proxies listen on all of them.
    TcpListener::bind("0.0.0.0:0").unwrap().local_addr().unwrap().port()
}

/// Configuration in the manual: the language of its block, and replacements in it.
type Block<'a> = (&'a str, &'a [(&'a str, &'a str)]);

/// Reads the configuration of a program from the manual, and replaces the addresses.
fn configuration((language, changes): Block, cluster: &Cluster, (clients, api): (u16, u16)) -> String {
    let manual = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/operate/proxies.md")).unwrap();
    let (_, rest) = manual.split_once(&format!("```{language}\n")).unwrap();
    let (text, _) = rest.split_once("```").unwrap();
    let mut text = format!("\n{text}");
    for (old, new) in changes {
        assert!(text.contains(old), "{old}");
        text = text.replace(old, new);
    }
    for (number, gateway) in [("21", "gw-1"), ("22", "gw-2")] {
        for (port, which) in [("8000", "clients"), ("8100", "api")] {
            text = text.replace(&format!("10.0.0.{number}:{port}"), cluster.gateway(gateway).address(which));
        }
    }
    for (listening, port) in [("8080", api), ("80", clients)] {
        for before in ["listen ", "Listen ", "\n:", "bind :", "*:"] {
            for after in [";", "\n", " {", ">"] {
                text = text.replace(&format!("{before}{listening}{after}"), &format!("{before}{port}{after}"));
            }
        }
    }
    assert!(!text.contains("10.0.0."), "{text}");
    text
}

/// Starts a proxy with its configuration, in its own folder.
async fn start(
    program: &str,
    block: Block<'_>,
    cluster: &Cluster,
    command: impl Fn(&Path) -> Command,
) -> Option<Proxy> {
    switchboard_test_kit::installed(program)?;
    let folder: PathBuf = cluster.file(program);
    fs::create_dir(&folder).unwrap();
    // Another test can take a port before the proxy does. The proxy ends then.
    for _ in 0..5 {
        let mut proxy = launch(block, cluster, &folder, &command);
        let ready = eventually("the proxy listens or ends", async || {
            let ended = proxy.child.try_wait().unwrap().is_some();
            if ended { Some(false) } else { TcpStream::connect(&proxy.clients).await.ok().map(|_| true) }
        });
        if ready.await {
            return Some(proxy);
        }
    }
    panic!("{program} ends: {}", fs::read_to_string(folder.join("log")).unwrap());
}

fn launch(block: Block, cluster: &Cluster, folder: &Path, command: impl Fn(&Path) -> Command) -> Proxy {
    let (clients, api) = (free_port(), free_port());
    fs::write(folder.join("conf"), configuration(block, cluster, (clients, api))).unwrap();
    let log = fs::File::create(folder.join("log")).unwrap();
    let mut command = command(folder);
    let child = command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
    let [clients, api] = [clients, api].map(|port| format!("127.0.0.1:{port}"));
    Proxy { child, clients, api: format!("http://{api}") }
}

/// Starts two gateways that trust proxies on this machine.
async fn cluster() -> Cluster {
    let mut cluster = Cluster::found(1);
    cluster.start_node(1).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster.start_gateway_with(gateway, &["--trusted-proxies", "127.0.0.1"]).await;
    }
    cluster.wait_ready().await;
    cluster
}

/// Checks that clients and services reach the cluster through the proxy.
async fn check(cluster: &Cluster, proxy: &Proxy) {
    let mut socket = eventually("a client gets through", async || {
        Socket::try_open_between([127, 0, 0, 9], &proxy.clients, "/ws?user=a%2Fb&device=web").await.ok()
    })
    .await;
    socket.welcome().await;
    let found = eventually("the API answers", async || {
        cluster.http.try_get(&proxy.api, "/v1/users/a%2Fb?consistency=linearizable").await.filter(|a| a.status == 200)
    })
    .await;
    assert_eq!((&found.body["user"], &found.body["connections"][0]["remote"]), (&json!("a/b"), &json!("127.0.0.9")));
    let pushed = cluster.http.post(&proxy.api, "/v1/users/a%2Fb/push", json!({ "data": 7 })).await;
    assert_eq!(pushed.status, 200, "{pushed:?}");
    assert_eq!(socket.expect_push().await, 7);
    let watched = cluster.http.get(&proxy.api, "/v1/users/a%2Fb/history").await;
    assert_eq!(watched.status, 200, "{watched:?}");
    let mut events = Events::open_with(&proxy.clients, "post=true", "").await;
    events.frame("hello").await;
    let connect = json!({ "first": 1, "frames": [{ "type": "connect", "user": "bob" }] });
    assert_eq!(events.post_to(&proxy.clients, connect).await.status, 200);
    events.frame("welcome").await;
    // Apache does not stop while it waits for the next event.
    events.post_to(&proxy.clients, json!({ "close": 1000 })).await;
    assert_eq!(events.next().await, None);
}

pub async fn start_nginx(cluster: &Cluster, changes: &[(&str, &str)]) -> Option<Proxy> {
    let nginx = |folder: &Path| {
        let conf = folder.join("conf");
        // Nginx refuses to start if it can't write its access log.
        let text = fs::read_to_string(&conf).unwrap().replace("http {", "http {\n    access_log off;");
        fs::write(&conf, text).unwrap();
        let mut command = Command::new("nginx");
        let pid = format!("daemon off; pid {};", folder.join("pid").display());
        command.arg("-p").arg(folder).arg("-e").arg("stderr").arg("-c").arg(conf).args(["-g", &pid]);
        command
    };
    start("nginx", ("nginx", changes), cluster, nginx).await
}

pub async fn start_haproxy(cluster: &Cluster, changes: &[(&str, &str)]) -> Option<Proxy> {
    let haproxy = |folder: &Path| {
        let mut command = Command::new("haproxy");
        command.arg("-db").arg("-f").arg(folder.join("conf"));
        command
    };
    start("haproxy", ("haproxy", changes), cluster, haproxy).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nginx_works_as_the_manual_says() {
    let cluster = cluster().await;
    if let Some(proxy) = start_nginx(&cluster, &[]).await {
        check(&cluster, &proxy).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn haproxy_works_as_the_manual_says() {
    let cluster = cluster().await;
    if let Some(proxy) = start_haproxy(&cluster, &[]).await {
        check(&cluster, &proxy).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caddy_works_as_the_manual_says() {
    let cluster = cluster().await;
    let caddy = |folder: &Path| {
        let conf = folder.join("conf");
        // Caddy has an administrative listener, which two instances could not share.
        fs::write(&conf, format!("{{\n\tadmin off\n}}\n{}", fs::read_to_string(&conf).unwrap())).unwrap();
        let mut command = Command::new("caddy");
        command.args(["run", "--adapter", "caddyfile", "--config"]).arg(conf);
        command.env("HOME", folder).env("XDG_DATA_HOME", folder).env("XDG_CONFIG_HOME", folder);
        command
    };
    if let Some(proxy) = start("caddy", ("caddy", &[]), &cluster, caddy).await {
        check(&cluster, &proxy).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apache_works_as_the_manual_says() {
    let cluster = cluster().await;
    let apache = |folder: &Path| {
        let modules = ["mpm_event", "authz_core", "proxy", "proxy_http", "proxy_wstunnel", "proxy_balancer"];
        let modules = modules.into_iter().chain(["lbmethod_bybusyness", "lbmethod_byrequests", "slotmem_shm"]);
        let load = |name| format!("LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so\n");
        let own = format!(
            "{}ServerName localhost\nServerRoot {root}\nDefaultRuntimeDir {root}\nPidFile {root}/pid\nErrorLog {root}/errors\n",
            modules.map(load).collect::<String>(),
            root = folder.display()
        );
        let conf = folder.join("conf");
        fs::write(&conf, own + &fs::read_to_string(&conf).unwrap()).unwrap();
        let mut command = Command::new("apache2");
        command.arg("-X").arg("-f").arg(conf);
        command
    };
    if let Some(proxy) = start("apache2", ("apache", &[]), &cluster, apache).await {
        check(&cluster, &proxy).await;
    }
}
