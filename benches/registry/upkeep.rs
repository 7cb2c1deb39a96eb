//! CPU time that keeps many connections registered.

use std::time::Duration;

use serde_json::Value;
use switchboard_test_kit::cpu_seconds;
use tokio::time::sleep;

use super::fleet::System;
use super::processes::{Cluster, get};
use super::redis_fleet::RedisFleet;
use super::scale::Scale;
use super::table::Table;
use super::{role, session};

/// Servers that share the connections.
const SERVERS: usize = 5;

/// Pause after the registrations, for work that they leave behind.
const REST: Duration = Duration::from_secs(1);

/// CPU time of all processes: in seconds since their start, or in percent of one core.
pub(crate) struct Cpu {
    pub(crate) registry: f64,
    pub(crate) servers: f64,
}

pub(crate) async fn run(systems: &[System], scale: &Scale, table: &mut Table) {
    let mut figures = Vec::new();
    for system in systems {
        let percent = match system {
            System::Switchboard => sessions(scale).await,
            _ => entries(*system == System::CarefulRedis, scale).await,
        };
        println!(
            "  {system}: {:.1} % in the registry, {:.1} % in the servers",
            percent.registry, percent.servers
        );
        figures.push((
            *system,
            format!("{:.1} %", percent.registry + percent.servers),
        ));
    }
    let thousands = scale.connections / 1_000;
    table.line(
        &format!("CPU to keep {thousands},000 connections registered, of one core"),
        &figures,
    );
}

/// Measures Redis and the servers, which hold entries without sockets.
async fn entries(is_careful: bool, scale: &Scale) -> Cpu {
    let fleet = RedisFleet::start(is_careful, SERVERS, scale.connections / SERVERS, scale).await;
    cpu_percent(scale.window, || fleet.cpu()).await
}

/// Measures directory nodes and programs that register connections by the HTTP API.
async fn sessions(scale: &Scale) -> Cpu {
    let cluster = Cluster::start().await;
    let mut servers = Vec::new();
    for n in 0..SERVERS {
        let settings = session::Settings {
            name: format!("own-{n}"),
            api: format!("http://{}", cluster.nodes[n % cluster.nodes.len()].api),
            connections: scale.connections / SERVERS,
        };
        let log = cluster.dir().join(format!("{}.log", settings.name));
        servers.push(role::start(session::ROLE, &settings, log).await.0);
    }
    let of_servers = || {
        servers
            .iter()
            .filter_map(|server| server.pid())
            .map(cpu_seconds)
            .sum()
    };
    let percent = cpu_percent(scale.window, || Cpu {
        registry: cluster.cpu(),
        servers: of_servers(),
    })
    .await;
    let stats = get(
        &cluster.http,
        &format!("http://{}/v1/stats", cluster.nodes[0].api),
    )
    .await
    .expect("an answer")
    .1;
    let stats: Value = serde_json::from_slice(&stats).expect("JSON");
    assert_eq!(
        stats["connections"], scale.connections,
        "all connections are still registered"
    );
    percent
}

async fn cpu_percent(window: Duration, cpu: impl Fn() -> Cpu) -> Cpu {
    sleep(REST).await;
    let before = cpu();
    sleep(window).await;
    let after = cpu();
    let percent = |before: f64, after: f64| (after - before) / window.as_secs_f64() * 100.0;
    Cpu {
        registry: percent(before.registry, after.registry),
        servers: percent(before.servers, after.servers),
    }
}
