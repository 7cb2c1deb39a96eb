//! Directory node of a development cluster, in a child process.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{MessageRule, Retention};
use switchboard_node::{ConfiguredApps, Node, STOP_WITHIN, Settings, StartError};
use switchboard_runtime::net;
use switchboard_runtime::net::tls::PeerName;
use tokio::time::sleep;

use super::ports::listen_error;
use super::protocol::{NodeSpec, ProcessSpec, report_readiness};
use super::{CLUSTER, app};
use crate::cli::CommandError;
use crate::config::DevArgs;
use crate::roles::dev_credentials::DevCredentials;
use crate::roles::{failed, housekeeping};
use crate::shutdown::Shutdown;

/// Longest wait of a node for the rule, after its apps.
const RULE_WITHIN: Duration = Duration::from_secs(10);

/// Runs the node until the shutdown.
pub(super) async fn serve(
    args: &DevArgs,
    spec: ProcessSpec,
    own: NodeSpec,
    shutdown: &Shutdown,
) -> Result<(), CommandError> {
    // A service manager signals all processes at once, and the nodes have to outlast the gateways.
    // So signals have no effect here: the parent stops the node.
    let mut tasks = housekeeping(&Shutdown::default());

    let started = Node::start(settings(args, spec, own)?, shutdown.stop.child_token()).await;
    let node = started.map_err(|error| match error {
        StartError::Listen(error) => listen_error(&error),
        other => failed(other),
    })?;

    let readiness = node.readiness();
    let has_apps = node.has_apps.clone();
    let rule_deadline = OnceLock::new();
    tasks.spawn(report_readiness(move || {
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
    Arc::new(MessageRule {
        name: "inboxes".into(),
        topics: Vec::new(),
        users: vec!["*".into()],
        retention: Retention::DEFAULT,
        is_preset: true,
        unconfirmed_after_s: None,
    })
}

fn settings(args: &DevArgs, spec: ProcessSpec, own: NodeSpec) -> Result<Settings, CommandError> {
    let credentials = spec.credentials.map(DevCredentials::in_dir).transpose()?;
    let secret = credentials.as_ref().map(DevCredentials::app_secret);
    let apps = match app::or_default(args.apps()?, secret, own.authenticates_clients) {
        ConfiguredApps::Initial(_) if own.was_ready => ConfiguredApps::None,
        apps => apps,
    };

    let mut settings = Settings {
        id: own.id,
        cluster: CLUSTER.to_owned(),
        data_dir: own.data_dir,
        listen_api: spec.addresses.api,
        listen_peer: spec.addresses.peer,
        peers: (1..).zip(spec.directory).collect(),
        apps,
        preset_rule: Some(inboxes()),
        api: args.api()?,
        memberships_max: args.member_limit.checked()?,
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

    settings.fit(net::raise_open_files_limit());
    Ok(settings)
}
