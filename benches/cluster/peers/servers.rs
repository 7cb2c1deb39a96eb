//! Other servers, with their default settings where the comparison needs no others. A server that
//! is not installed is left out.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use switchboard_test_kit::{RedisServer, installed_as, skip};
use tokio::time::sleep;

use super::System;
use super::bare::{Answer, EXIT};
use super::callers::Protocol;
use super::clients::{Clients, Dialect};
use crate::crowd::PATIENCE;
use crate::floors::{Program, connect_within};
use crate::processes::Cluster;

/// Module of Debian's package `libnginx-mod-nchan`.
const MODULE: &str = "/usr/lib/nginx/modules/ngx_nchan_module.so";

/// Names of the systems beside which a target applies.
pub(super) const NCHAN: &str = "Nchan, one worker";
pub(super) const NCHAN_WITH_REDIS: &str = "two Nchan with Redis";
pub(super) const NATS: &str = "two NATS servers";

/// Time for servers to connect to each other, which they don't report.
pub(crate) const JOINING: Duration = Duration::from_secs(1);

/// System with callers of HTTP at `entrance`, and clients at `exit`, in the last program.
async fn of_http(
    name: &'static str,
    programs: Vec<Program>,
    [entrance, exit]: [&str; 2],
    dialect: Dialect,
) -> System {
    drop((
        connect_within(entrance, PATIENCE).await,
        connect_within(exit, PATIENCE).await,
    ));
    sleep(JOINING).await;
    let clients = Clients::connect(exit, dialect).await;
    let (pids, entrance) = (
        programs.iter().flat_map(Program::ids).collect(),
        entrance.to_owned(),
    );
    let exit_pid = programs.last().expect("a system has a server").id();
    System {
        name,
        pids,
        entrance,
        exit_pid,
        protocol: Protocol::Http,
        clients,
        _processes: Box::new(programs),
    }
}

pub(super) async fn bare(cluster: &Cluster, answer: Answer) -> System {
    let (name, host) = match answer {
        Answer::BeforeWrite => ("bare server", 90),
        Answer::AfterWrite => ("bare server, answer after the write", 87),
    };
    let address = format!("{}:8000", cluster.host(host));
    let programs = vec![Program::start(&[answer.role(), &address])];
    of_http(name, programs, [&address, &address], Dialect::Plain).await
}

pub(super) async fn bare_pair(cluster: &Cluster, answer: Answer) -> System {
    let (name, hosts) = match answer {
        Answer::BeforeWrite => ("two bare servers", [88, 89]),
        Answer::AfterWrite => ("two bare servers, answer after the write", [85, 86]),
    };
    let (programs, [a, b]) = start_bare_pair(cluster, answer, hosts);
    of_http(name, programs, [&a, &b], Dialect::Plain).await
}

/// Starts two bare servers. Returns the addresses of the entrance and of the exit, too.
pub(super) fn start_bare_pair(
    cluster: &Cluster,
    answer: Answer,
    hosts: [usize; 2],
) -> (Vec<Program>, [String; 2]) {
    let [a, b] = hosts.map(|n| format!("{}:8000", cluster.host(n)));
    (
        [&format!("{a}{EXIT}{b}"), &b]
            .map(|address| Program::start(&[answer.role(), address]))
            .into(),
        [a, b],
    )
}

/// Messages that Nchan keeps for each channel.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Retention {
    /// The last one, in the memory of nginx.
    Last,
    /// 1,000 for a day, in Redis.
    History,
}

/// Starts nginx with one worker.
pub(crate) fn nginx(
    dir: &Path,
    address: &str,
    redis: Option<&str>,
    retention: Retention,
) -> Option<Program> {
    let program = installed_as(&["nginx"])?;
    if !Path::new(MODULE).exists() {
        skip("Nchan: libnginx-mod-nchan is not installed");
        return None;
    }
    let file = |extension: &str| {
        dir.join(format!("{address}.{extension}"))
            .display()
            .to_string()
    };
    let (mode, limits) = match retention {
        Retention::Last => ("nostore", "nchan_message_buffer_length 1;"),
        Retention::History => (
            "distributed",
            "nchan_message_buffer_length 1000; nchan_message_timeout 1d;",
        ),
    };
    let (upstream, pass) = redis.map_or_else(Default::default, |redis| {
        let mode = format!("nchan_redis_storage_mode {mode};");
        (
            format!("upstream store {{ nchan_redis_server redis://{redis}; {mode} }}"),
            "nchan_redis_pass store;",
        )
    });
    // With its default of shared memory, Nchan drops messages after a few fast turns.
    let text = format!(
        "load_module {MODULE}; daemon off; worker_processes 1; pid {}; events {{ worker_connections 8192; }}
         http {{ access_log off; keepalive_requests 1000000000; nchan_shared_memory_size 2g; {upstream}
           server {{ listen {address}; {limits}
             location /ws {{ nchan_subscriber; nchan_channel_id $arg_user; {pass} }}
             location ~ ^/v1/users/(\\w+)/push {{ nchan_publisher; nchan_channel_id $1; {pass} }} }} }}",
        file("pid")
    );
    std::fs::write(file("conf"), text).expect("a file can be written");
    Some(Program::run(Command::new(program).args([
        "-c",
        &file("conf"),
        "-e",
        &file("log"),
    ])))
}

pub(crate) async fn redis(cluster: &Cluster, n: usize) -> Option<(Program, String)> {
    redis_at(&cluster.host(n), cluster.dir()).await
}

/// Starts Redis without persistence, and returns its address.
pub(crate) async fn redis_at(host: &str, dir: &Path) -> Option<(Program, String)> {
    let address = format!("{host}:6390");
    let mut server = RedisServer::new(&dir.join(format!("redis-{host}")), Some(&address), "")?;
    let launch = server.process.launch();
    let program = Program::run(Command::new(&launch.program).args(&launch.arguments));
    server.until_ready().await;
    Some((program, address))
}

pub(super) async fn nchan(cluster: &Cluster) -> Option<System> {
    let address = format!("{}:8000", cluster.host(91));
    let programs = vec![nginx(cluster.dir(), &address, None, Retention::Last)?];
    Some(of_http(NCHAN, programs, [&address, &address], Dialect::Plain).await)
}

pub(super) async fn nchan_with_redis(cluster: &Cluster) -> Option<System> {
    let ((redis, store), [a, b]) = (
        redis(cluster, 92).await?,
        [93, 94].map(|n| format!("{}:8000", cluster.host(n))),
    );
    let start = |address| nginx(cluster.dir(), address, Some(&store), Retention::Last);
    let programs = vec![redis, start(&a)?, start(&b)?];
    Some(of_http(NCHAN_WITH_REDIS, programs, [&a, &b], Dialect::Plain).await)
}

/// Installs the packages of a folder of the project, and of the libraries that it imports by their
/// paths. Returns the copy of the folder.
pub(super) fn packages(folder: &str, libraries: &[&str]) -> Option<PathBuf> {
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let mut install = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(".ci/packages"));
    install
        .args(libraries)
        .arg(folder)
        .env("CARGO_TARGET_TMPDIR", scratch);
    if !install.output().is_ok_and(|output| output.status.success()) {
        skip(&format!("{folder}: its packages can't be installed"));
        return None;
    }
    Some(scratch.join("packages").join(folder))
}

/// Adapter of the package `@socket.io/redis-adapter`.
#[derive(Debug, Clone, Copy)]
pub(super) enum RedisAdapter {
    Sharded,
    Classic,
}

pub(super) async fn socket_io(cluster: &Cluster, adapter: RedisAdapter) -> Option<System> {
    let (name, adapter, [redis_host, hosts @ ..]) = match adapter {
        RedisAdapter::Sharded => ("two Socket.IO with Redis", "sharded", [95, 96, 97]),
        RedisAdapter::Classic => (
            "two Socket.IO with Redis, classic adapter",
            "classic",
            [82, 83, 84],
        ),
    };
    let (node, script) = (
        installed_as(&["node"])?,
        packages("benches/cluster/peers/socket-io", &[])?.join("server.js"),
    );
    let ((redis, store), hosts) = (
        redis(cluster, redis_host).await?,
        hosts.map(|n| cluster.host(n)),
    );
    let start = |host: &String| {
        Program::run(
            Command::new(&node)
                .arg(&script)
                .args([host, "8000", &store, adapter]),
        )
    };
    let (programs, [a, b]) = (
        vec![redis, start(&hosts[0]), start(&hosts[1])],
        hosts.map(|host| format!("{host}:8000")),
    );
    Some(of_http(name, programs, [&a, &b], Dialect::SocketIo).await)
}

pub(super) async fn nats(cluster: &Cluster) -> Option<System> {
    nats_at(NATS, cluster, &[98, 99]).await
}

pub(super) async fn one_nats(cluster: &Cluster) -> Option<System> {
    nats_at("one NATS server", cluster, &[98]).await
}

/// Starts NATS with its callers at the first of these hosts, and its clients at the last.
async fn nats_at(name: &'static str, cluster: &Cluster, hosts: &[usize]) -> Option<System> {
    let program = installed_as(&["nats-server"])?;
    let hosts = Vec::from_iter(hosts.iter().map(|n| cluster.host(*n)));
    let first = hosts.first()?;
    let last = hosts.last()?;

    let mut programs = Vec::new();
    for host in &hosts {
        let mut text = format!(
            "listen: \"{host}:4222\"\nwebsocket {{ listen: \"{host}:8000\", no_tls: true }}\n"
        );
        if hosts.len() > 1 {
            text += &format!(
                "cluster {{ name: bench, listen: \"{host}:6222\", routes: [\"nats://{first}:6222\"] }}\n"
            );
        }
        let file = cluster.dir().join(format!("{host}.nats"));
        std::fs::write(&file, text).expect("a file can be written");
        programs.push(Program::run(Command::new(&program).arg("-c").arg(file)));
        drop(connect_within(&format!("{host}:4222"), PATIENCE).await);
    }
    sleep(JOINING).await;

    Some(System {
        name,
        pids: programs.iter().flat_map(Program::ids).collect(),
        clients: Clients::connect(&format!("{last}:8000"), Dialect::Nats).await,
        entrance: format!("{first}:4222"),
        exit_pid: programs.last()?.id(),
        protocol: Protocol::Nats,
        _processes: Box::new(programs),
    })
}
