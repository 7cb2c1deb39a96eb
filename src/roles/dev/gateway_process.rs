//! Process of one gateway of a development cluster.
//!
//! Each gateway is a child process with the command line of its parent, so that the playground can
//! end it with SIGKILL and freeze it with SIGSTOP, as it happens in production. Threads of one
//! process would need less, but a runtime that is dropped still runs code of the gateway, which
//! could unregister clients.

use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use switchboard_gateway::{self as gateway, Gateway, Readiness};
use switchboard_runtime::net;
use switchboard_runtime::net::tls::PeerName;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{CLUSTER, listen_error};
use crate::cli::CommandError;
use crate::config::DevArgs;
use crate::roles::dev_credentials::DevCredentials;
use crate::roles::{failed, housekeeping, print_line};
use crate::shutdown::Shutdown;

/// Environment variable with the [`GatewayOrder`]. It makes `switchboard dev` one of its gateways.
pub(super) const ORDER: &str = "SWITCHBOARD_DEV_GATEWAY";

/// Byte on stdin that asks for an orderly end.
pub(super) const STOP: u8 = b's';

/// Byte on stdin that asks to close the remaining clients at once.
pub(super) const CLOSE: u8 = b'c';

/// Interval between checks, before and after the gateway was ready for the first time.
const LOOK_EVERY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(250));

/// Settings of a gateway beyond those that all gateways share.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct GatewayOrder {
    pub(super) id: String,
    /// Peer addresses of the directory nodes.
    pub(super) directory: Vec<String>,
    /// Addresses to listen on.
    pub(super) addresses: GatewayListeners,
    /// Folder of the generated credentials, if the cluster is secure.
    pub(super) credentials: Option<PathBuf>,
}

/// Addresses of the listeners of a gateway.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct GatewayListeners {
    pub(super) clients: String,
    pub(super) api: String,
    pub(super) peer: String,
}

/// Line on stdout, for the parent.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum GatewayReport {
    /// The gateway listens on these addresses.
    Listening(GatewayListeners),
    /// The gateway accepts clients.
    Ready,
    /// The gateway does not accept clients, for this reason.
    NotReady(String),
    /// The gateway can't go on, for this reason.
    Failed(String),
}

impl GatewayOrder {
    /// Order for this process; `None` if it is a whole cluster.
    pub(super) fn of_process() -> Option<Self> {
        serde_json::from_str(&std::env::var(ORDER).ok()?).ok()
    }
}

impl GatewayReport {
    fn print(&self) {
        print_line(&serde_json::to_string(self).expect("a report has a JSON form"));
    }
}

/// Runs the gateway until the parent stops it or has ended.
pub(super) async fn run(args: &DevArgs, order: GatewayOrder) {
    let shutdown = Shutdown::default();
    let ended = tokio::select! {
        ended = serve(args, order, &shutdown) => ended,
        ended = obey_parent(&shutdown) => ended,
    };
    if let Err(error) = ended {
        GatewayReport::Failed(error.message).print();
    }
}

/// Reads the requests of the parent, until the parent has ended.
async fn obey_parent(shutdown: &Shutdown) -> Result<(), CommandError> {
    let stdin = std::io::stdin().as_fd().try_clone_to_owned().map_err(failed)?;
    let mut requests = pipe::Receiver::from_owned_fd(stdin).map_err(failed)?;
    while let Ok(request) = requests.read_u8().await {
        let asked = if request == STOP { &shutdown.stop } else { &shutdown.kill };
        asked.cancel();
    }
    Ok(())
}

async fn serve(args: &DevArgs, order: GatewayOrder, shutdown: &Shutdown) -> Result<(), CommandError> {
    // A service manager signals all processes, and the parent asks as well. Both together must not
    // count as the second request, which would cut the drain short.
    let signals = Shutdown { kill: CancellationToken::new(), ..shutdown.clone() };
    let mut tasks = housekeeping(&signals);
    let settings = settings(args, order).await?;
    let started = Gateway::start(settings, shutdown.stop.clone(), shutdown.kill.clone()).await;
    let gateway = started.map_err(|error| match error {
        gateway::StartError::Listen(error) => listen_error(&error),
        gateway::StartError::Setting(why) => failed(why),
    })?;
    let [clients, api, peer] = [gateway.clients, gateway.api, gateway.peer].map(|address| address.to_string());
    GatewayReport::Listening(GatewayListeners { clients, api, peer }).print();
    tasks.spawn(report_readiness(gateway.readiness()));
    gateway.wait().await.map_err(failed)
}

async fn settings(args: &DevArgs, order: GatewayOrder) -> Result<gateway::Settings, CommandError> {
    let mut settings = args.gateways().await?;
    settings.fit(net::open_as_many_as_allowed());
    if let Some(dir) = order.credentials {
        let credentials = DevCredentials::in_dir(dir)?;
        settings.api = credentials.protect(settings.api);
        settings.tokens = settings.tokens.map_or_else(|| credentials.tokens(), Ok).map(Some)?;
        settings.tls = Some(credentials.of_process(PeerName::gateway(&order.id))?);
    }
    Ok(gateway::Settings {
        id: order.id,
        cluster: CLUSTER.to_owned(),
        directory: order.directory,
        listen_clients: order.addresses.clients,
        listen_api: order.addresses.api,
        listen_peer: order.addresses.peer,
        ..settings
    })
}

/// Reports each change of the readiness.
async fn report_readiness(readiness: Readiness) {
    let (mut reported, mut was_ready) = (None, false);
    loop {
        let ready = readiness.check();
        was_ready |= ready.is_ok();
        if reported.as_ref() != Some(&ready) {
            ready.clone().map_or_else(GatewayReport::NotReady, |()| GatewayReport::Ready).print();
            reported = Some(ready);
        }
        sleep(if was_ready { LOOK_EVERY.1 } else { LOOK_EVERY.0 }).await;
    }
}
