//! App of a development cluster, and its settings for Pusher's libraries.

use std::sync::Arc;

use serde_json::{Value, json};
use switchboard_directory::App;
use switchboard_node::ConfiguredApps;
use switchboard_runtime::clock;

/// Credentials that stay the same, so that the settings of an application outlast a restart.
const ID: &str = "1";
const KEY: &str = "app-key";
const SECRET: &str = "app-secret";

/// Apps of the file, or else one that is ready for use. A secure cluster has its own `secret`.
pub(super) fn or_default(
    apps: ConfiguredApps,
    secret: Option<&str>,
    authenticates_clients: bool,
) -> ConfiguredApps {
    let ConfiguredApps::None = apps else {
        return apps;
    };

    let mut app = App::new(ID, KEY, secret.unwrap_or(SECRET), clock::wall_ms());
    app.settings.client_events = true;
    app.settings.clients_without_token = !authenticates_clients;
    ConfiguredApps::Initial(Arc::new(app))
}

/// App that the cluster prints: the one with the lowest id.
pub(super) fn first(apps: &ConfiguredApps) -> Option<Arc<App>> {
    match apps {
        ConfiguredApps::None => None,
        ConfiguredApps::Fixed { apps, .. } => apps.iter().next().cloned(),
        ConfiguredApps::Initial(app) => Some(Arc::clone(app)),
    }
}

/// Credentials for programs. The secret of a file is not printed.
pub(super) fn credentials(app: &App) -> Value {
    json!({
        "id": *app.id,
        "key": *app.key,
        "secret": (!app.is_fixed).then(|| app.secret.reveal()),
    })
}

/// Code for pusher-js and for the server library, for a gateway's address of clients.
pub(super) fn snippets(app: &App, clients: &str, is_secure: bool) -> String {
    let App { id, key, .. } = app;
    let secret = if app.is_fixed {
        "SECRET"
    } else {
        app.secret.reveal()
    };
    let (host, port) = clients.rsplit_once(':').expect("an address has a port");
    let port_option = if is_secure { "wssPort" } else { "wsPort" };

    format!(
        "\nPusher app {id}, for pusher-js and for a server library:\n  \
         new Pusher('{key}', {{ wsHost: '{host}', {port_option}: {port}, forceTLS: {is_secure}, \
         enabledTransports: ['ws', 'wss'], cluster: 'dev' }})\n  \
         new Pusher({{ appId: '{id}', key: '{key}', secret: '{secret}', host: '{host}', port: {port}, useTLS: {is_secure} }})"
    )
}
