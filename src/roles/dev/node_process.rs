//! Directory node of a development cluster, in a child process.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use switchboard_deadline::Deadline;
use switchboard_directory::{MessageRule, Retention};
use switchboard_node::{ConfiguredApps, Node, STOP_WITHIN, Settings, StartError};
use switchboard_runtime::net;
use switchboard_runtime::net::tls::PeerName;
use tokio::time::sleep;

use super::child::{self, Order};
use super::ports::listen_error;
use super::{CLUSTER, app};
use crate::cli::CommandError;
use crate::config::DevArgs;
use crate::roles::dev_credentials::DevCredentials;
use crate::roles::{failed, housekeeping};
use crate::shutdown::Shutdown;

/// Longest wait of a node for the rule, after its apps. The rule needs all members, and a cluster
/// from an earlier release may have an absent one.
const RULE_WITHIN: Duration = Duration::from_secs(10);

/// Settings that only a node has.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct NodeOrder {
    pub(super) id: u64,
    pub(super) data_dir: PathBuf,
    /// Whether gateways ask clients for credentials.
    pub(super) authenticates_clients: bool,
    /// Whether an earlier process of this node has seen the default app stored. A later one must
    /// not undo what the API has done to that app since.
    pub(super) was_ready: bool,
}

/// Runs the node until the shutdown.
pub(super) async fn serve(
    args: &DevArgs,
    order: Order,
    own: NodeOrder,
    shutdown: &Shutdown,
) -> Result<(), CommandError> {
    // A service manager signals all processes at once, and the nodes have to outlast the gateways.
    // So signals have no effect here: the parent stops the node.
    let mut tasks = housekeeping(&Shutdown::default());
    let started = Node::start(settings(args, order, own)?, shutdown.stop.child_token()).await;
    let node = started.map_err(|error| match error {
        StartError::Listen(error) => listen_error(&error),
        StartError::Raft(error) => failed(error),
    })?;
    let (readiness, has_apps) = (node.readiness(), node.has_apps.clone());
    let rule_deadline = OnceLock::new();
    tasks.spawn(child::report(move || {
        readiness.check()?;
        if !*has_apps.borrow() {
            return Err(String::from("its apps are not stored yet"));
        }
        let is_late = rule_deadline
            .get_or_init(|| Deadline::after(RULE_WITHIN))
            .has_passed();
        if readiness.knows_first_rule() || is_late {
            Ok(())
        } else {
            Err(String::from("its rule is not stored yet"))
        }
    }));
    tokio::select! {
        ended = node.wait() => ended.map_err(failed),
        () = shutdown.kill.cancelled() => Ok(()),
        () = async { shutdown.stop.cancelled().await; sleep(STOP_WITHIN).await } => Ok(()),
    }
}

/// Rule that gives every user of the default app an inbox.
fn inboxes() -> Arc<MessageRule> {
    let (topics, users) = (Vec::new(), vec!["*".into()]);
    Arc::new(MessageRule {
        name: "inboxes".into(),
        topics,
        users,
        retention: Retention::DEFAULT,
        is_preset: true,
    })
}

fn settings(args: &DevArgs, order: Order, own: NodeOrder) -> Result<Settings, CommandError> {
    let credentials = order.credentials.map(DevCredentials::in_dir).transpose()?;
    let secret = credentials.as_ref().map(DevCredentials::app_secret);
    let apps = match app::or_default(args.apps()?, secret, own.authenticates_clients) {
        ConfiguredApps::Initial(_) if own.was_ready => ConfiguredApps::None,
        apps => apps,
    };
    let mut settings = Settings {
        id: own.id,
        cluster: CLUSTER.to_owned(),
        data_dir: own.data_dir,
        listen_api: order.addresses.api,
        listen_peer: order.addresses.peer,
        peers: (1..).zip(order.directory).collect(),
        apps,
        preset_rule: Some(inboxes()),
        api: args.api()?,
        message_store: args.store.engine()?,
        message_store_max_size: args.store_size.size_max()?,
        ..Settings::default()
    };
    if let Some(credentials) = credentials {
        settings.api = credentials.protect(settings.api);
        settings.tls = Some(credentials.of_process(PeerName::node(own.id))?);
        settings.secrets = Some(credentials.secrets());
        settings.first_key = Some(credentials.first_key());
    }
    settings.fit(net::open_as_many_as_allowed());
    Ok(settings)
}
