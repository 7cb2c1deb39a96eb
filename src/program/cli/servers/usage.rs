//! Servers that depend on a key or an app.

use std::collections::BTreeMap;

use serde::Serialize;
use switchboard_wire::http::{Server, ServerList};

use crate::cli::details::Details;
use crate::cli::http::ApiClient;
use crate::cli::phrases::{counted, in_app, listed};
use crate::cli::{CommandError, print};

/// Route for the servers of all apps, because the key of an operator can open a stream in each.
const PATH: &str = "/v1/servers?all_apps=true";

/// Name for the application of servers that give none.
const UNNAMED: &str = "unnamed";

/// Servers of one application that use a key or an app.
#[derive(Debug, Serialize)]
pub(in crate::cli) struct Dependents<'a> {
    application: &'a str,
    app: Option<&'a str>,
    servers: u64,
    connections: u64,
}

/// Current servers, or the reason why they are not known.
pub(in crate::cli) struct Usage(Result<ServerList, CommandError>);

impl Usage {
    /// Asks the API that has given another answer.
    pub(in crate::cli) async fn read(details: Details<'_>) -> Self {
        Self(details.read("servers", PATH).await)
    }

    /// Asks the first API that answers.
    pub(in crate::cli) async fn read_anywhere(client: &ApiClient) -> Self {
        let answer = client.get(PATH).await;
        Self(answer.and_then(|answer| answer.parse("servers")))
    }

    /// Servers with this key, named as in `keys list`. `None` if there are no known ones, but there
    /// may be others.
    pub(in crate::cli) fn of_key(&self, key: &str) -> Option<Vec<Dependents<'_>>> {
        let known = self.dependents(|server| server.key.as_deref() == Some(key));
        (!known.is_empty() || self.gap().is_none()).then_some(known)
    }

    /// Reason why further servers may use a key.
    pub(in crate::cli) fn gap(&self) -> Option<String> {
        let servers = match &self.0 {
            Ok(list) => &list.servers,
            Err(error) => return Some(error.message.clone()),
        };

        // The report of a carrier always has the address.
        let unreported = servers.iter().filter(|server| server.remote.is_none());
        let count = unreported.count() as u64;
        (count > 0).then(|| format!("no carrier reports the key of {}", counted(count, "server")))
    }

    /// Names the servers that the end of this key cuts off.
    pub(in crate::cli) fn warn_of_ended_key(&self, key: &str) {
        let dependents = self.of_key(key).unwrap_or_default();
        self.warn(&dependents, "you restart the servers with a valid key");
    }

    /// Names the servers that the end of this app cuts off.
    pub(in crate::cli) fn warn_of_ended_app(&self, id: &str) {
        let dependents = self.dependents(|server| server.app.as_deref() == Some(id));
        self.warn(
            &dependents,
            "the servers have a valid key of an enabled app",
        );
    }

    fn warn(&self, dependents: &[Dependents<'_>], remedy: &str) {
        if let Some(servers) = summary(dependents) {
            print::note(&print::visible(&format!(
                "switchboard: warning: this cuts off {servers}. Their users get no pushes until \
                 {remedy}"
            )));
        }
        if let Some(gap) = self.gap() {
            print::note(&print::visible(&format!(
                "switchboard: warning: this may cut off servers that can't be named ({gap})"
            )));
        }
    }

    fn dependents(&self, depends: impl Fn(&Server) -> bool) -> Vec<Dependents<'_>> {
        let servers = self.0.iter().flat_map(|list| &list.servers);

        let mut groups = BTreeMap::new();
        for server in servers.filter(|server| depends(server)) {
            let app = server.app.as_deref();
            let application = server.application.as_deref().unwrap_or(UNNAMED);
            let group = groups.entry((app, application)).or_insert(Dependents {
                application,
                app,
                servers: 0,
                connections: 0,
            });
            group.servers += 1;
            group.connections += server.connections;
        }
        groups.into_values().collect()
    }
}

/// Phrase such as `chat (4 servers, 40 connections)`. `None` without any server.
pub(in crate::cli) fn summary(dependents: &[Dependents<'_>]) -> Option<String> {
    let phrase = |group: &Dependents<'_>| {
        format!(
            "{} ({}, {})",
            in_app(group.app, group.application),
            counted(group.servers, "server"),
            counted(group.connections, "connection")
        )
    };
    listed(&dependents.iter().map(phrase).collect::<Vec<_>>())
}
