//! Addresses of a development cluster: a table and commands for people, a line for programs.

use std::path::Path;
use std::sync::Arc;

use comfy_table::Table;
use serde_json::json;
use switchboard_directory::App;

use super::app;
use super::cluster::Cluster;
use super::protocol::Listeners;
use super::supervisor::ProcessHandle;
use crate::cli::CommandError;
use crate::roles::dev_credentials::DevCredentials;
use crate::roles::print_line;

/// Addresses of all listeners.
#[derive(Debug)]
pub(super) struct Addresses {
    directories: Vec<Listeners>,
    gateways: Vec<Listeners>,
    /// Link to the playground, or the reason why there is none.
    playground: Result<String, &'static str>,
    app: Option<Arc<App>>,
}

impl Addresses {
    pub(super) fn new(
        cluster: &Cluster,
        playground: Result<String, &'static str>,
        app: Option<Arc<App>>,
    ) -> Self {
        let list = |processes: &[ProcessHandle]| {
            processes
                .iter()
                .map(|process| process.addresses.clone())
                .collect()
        };
        Self {
            directories: list(&cluster.nodes),
            gateways: list(&cluster.gateways),
            playground,
            app,
        }
    }

    /// Prints a table.
    pub(super) fn show(&self, data_dir: Option<&Path>, is_secure: bool) {
        let mut table = Table::new();
        table.load_style(comfy_table::presets::UTF8_FULL_CONDENSED);
        table.set_header(["process", "clients (WebSocket)", "api (HTTP)", "peer"]);

        let scheme = if is_secure { "wss" } else { "ws" };
        let nodes = self.directories.iter().map(|process| ("node", process));
        let gateways = self.gateways.iter().map(|process| ("gateway", process));
        for (word, process) in nodes.chain(gateways) {
            let clients = process
                .clients
                .as_ref()
                .map_or_else(String::new, |clients| format!("{scheme}://{clients}/ws"));
            table.add_row([
                format!("{word} {}", process.id),
                clients,
                process.api.clone(),
                process.peer.clone(),
            ]);
        }
        print_line(&table.to_string());

        print_line(&match data_dir {
            Some(kept) => format!("The state is kept in {}.", kept.display()),
            None => String::from("The state is temporary; --data-dir DIR keeps it."),
        });
        print_line(&match &self.playground {
            Ok(link) => format!(
                "\nPlayground: {link} (two chats, and buttons that kill gateways and nodes)"
            ),
            Err(why) => format!("There is no playground: {why}."),
        });
        let web = if is_secure { "https" } else { "http" };
        print_line(&format!("Console: {web}://{}/", self.directories[0].api));

        if let Some(app) = &self.app
            && let Some(gateway) = self.gateways.first()
            && let Some(clients) = &gateway.clients
        {
            print_line(&app::snippets(app, clients, is_secure));
        }
    }

    /// Commands to try next. `who` is the query that identifies a client.
    pub(super) fn commands(
        &self,
        credentials: Option<&DevCredentials>,
        who: &str,
    ) -> Result<String, CommandError> {
        let (Some(first), Some(last)) = (self.gateways.first(), self.gateways.last()) else {
            return Ok(String::new());
        };

        let clients = first.clients.as_deref().unwrap_or_default();
        let node = &self.directories[0].api;
        if let Some(credentials) = credentials {
            return credentials.commands(clients, &last.api, node);
        }

        let body = r#"{"event":"hello","data":"from afar"}"#;
        Ok(format!(
            "\nTry, each in a terminal of its own:\n  \
             websocat --ping-interval 20 'ws://{clients}/ws?{who}'\n  \
             curl -s http://{node}/v1/users/alice\n  \
             curl -s -X POST http://{}/v1/users/alice/push -d '{body}'\n",
            last.api
        ))
    }

    /// Prints the addresses as one line of JSON, for programs.
    pub(super) fn print(&self, ready: bool) {
        let mut line = json!({ "ready": ready, "role": "dev", "directories": self.directories, "gateways": self.gateways });
        if let Ok(link) = &self.playground {
            line["playground"] = json!(link);
        }
        if let Some(app) = &self.app {
            line["app"] = app::credentials(app);
        }
        print_line(&line.to_string());
    }
}
