//! Configuration file of a process: its first text, and the update of its list of nodes.

use std::ops::Range;

use switchboard_wire::peer::DEFAULT_CLUSTER;
use toml::Value;
use toml::de::{DeTable, DeValue};

use super::processes::{Process, Role};
use crate::config::blanks::plain_between_tokens;
use crate::installation::{CLUSTER_SECRET, FIRST_KEY, METRICS_KEY, TOKEN_SECRET, UPSTREAM_SECRET};

/// Facts that the files of all processes share.
#[derive(Debug)]
pub(super) struct Template<'a> {
    pub(super) cluster: &'a str,
    /// Peer addresses of all nodes.
    pub(super) nodes: Vec<String>,
    /// Folder of configuration files and secrets on the hosts.
    pub(super) config_dir: &'a str,
    /// Folder of data and backups on the hosts.
    pub(super) state_dir: &'a str,
    pub(super) successor: Option<Successor<'a>>,
}

/// Node that continues an installation on one machine.
#[derive(Debug)]
pub(super) struct Successor<'a> {
    pub(super) node: &'a Process,
    /// Data directory with which it continues.
    pub(super) data_dir: String,
}

/// Reason why an existing file can't get the current list of nodes.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UpdateError {
    #[error("it is not TOML: {0}")]
    Syntax(#[from] toml::de::Error),
    #[error("its `{key}` is {found}, but these arguments need {wanted}")]
    Conflict {
        key: &'static str,
        found: String,
        wanted: String,
    },
    #[error("it has no `{}` in [{}]", .0.list_key(), .0.verb())]
    NoList(Role),
}

impl Template<'_> {
    /// Text of a new file.
    pub(super) fn text(&self, process: &Process) -> String {
        let verb = process.role.verb();
        let list = process.role.list_key();

        let mut lines = vec![
            format!("# Edits stay: a later `switchboard init` changes only `{list}`."),
            format!("[{verb}]"),
            format!("{list} = {}", self.list()),
        ];
        if self.cluster != DEFAULT_CLUSTER {
            lines.push(line("cluster", self.cluster));
        }
        lines.extend(match process.role {
            Role::Host => self.of_host(process),
            Role::Node => self.of_node(process),
            Role::Gateway => self.of_gateway(process),
        });
        lines.extend([
            String::from("\n# Without TLS here or at a proxy, keys and tokens cross the network in plain text."),
            format!("# {}", self.file("tls_cert_file", "tls.pem")),
            format!("# {}", self.file("tls_key_file", "tls.key")),
        ]);

        lines.join("\n") + "\n"
    }

    fn of_host(&self, host: &Process) -> Vec<String> {
        let mut lines = vec![
            line("advertise_peer", &host.peer()),
            self.data_dir(host),
            line("listen_clients", &host.listener(host.clients_port())),
            line("listen_api", &host.listener(host.api_port())),
            self.file("cluster_secret_file", CLUSTER_SECRET),
            self.file("metrics_key_file", METRICS_KEY),
            self.file("first_key_file", FIRST_KEY),
            self.file("client_token_hmac_secret_file", TOKEN_SECRET),
            self.file("upstream_secret_file", UPSTREAM_SECRET),
        ];
        lines.extend(self.backups(host));
        lines.extend(balancer());
        lines
    }

    fn of_node(&self, node: &Process) -> Vec<String> {
        let mut lines = vec![String::from("autopilot = true"), self.data_dir(node)];
        lines.extend(listeners(node));
        lines.extend([
            self.file("cluster_secret_file", CLUSTER_SECRET),
            self.file("metrics_key_file", METRICS_KEY),
            self.file("first_key_file", FIRST_KEY),
        ]);
        lines.extend(self.backups(node));
        lines
    }

    fn of_gateway(&self, gateway: &Process) -> Vec<String> {
        let mut lines = vec![
            line("id", &gateway.instance_name(&gateway.host)),
            line("listen_clients", &gateway.listener(gateway.clients_port())),
        ];
        lines.extend(listeners(gateway));
        lines.extend([
            self.file("cluster_secret_file", CLUSTER_SECRET),
            self.file("metrics_key_file", METRICS_KEY),
            self.file("client_token_hmac_secret_file", TOKEN_SECRET),
            self.file("upstream_secret_file", UPSTREAM_SECRET),
        ]);
        lines.extend(balancer());
        lines
    }

    /// Folder of a process below the state directory.
    fn state(&self, process: &Process, name: &str) -> String {
        format!("{}/{}", self.state_dir, process.instance_name(name))
    }

    fn data_dir(&self, node: &Process) -> String {
        let usual = self.state(node, node.role.verb());
        line("data_dir", self.continued_data_dir(node).unwrap_or(&usual))
    }

    fn backups(&self, node: &Process) -> [String; 2] {
        [
            String::from("\n# Scheduled backups. Copy them to another machine."),
            line("backup_dir", &self.state(node, "backups")),
        ]
    }

    fn continued_data_dir(&self, node: &Process) -> Option<&str> {
        self.successor
            .as_ref()
            .filter(|successor| successor.node == node)
            .map(|successor| successor.data_dir.as_str())
    }

    fn file(&self, key: &str, name: &str) -> String {
        line(key, &format!("{}/{name}", self.config_dir))
    }

    fn list(&self) -> Value {
        Value::from(self.nodes.clone())
    }

    /// Text of an existing file with the current list of nodes, and every other byte unchanged.
    pub(super) fn updated(&self, process: &Process, text: &str) -> Result<String, UpdateError> {
        let plain = plain_between_tokens(text);
        let file = DeTable::parse(&plain)?;
        let verb = process.role.verb();
        let list = process.role.list_key();
        let find = |key: &str| setting(file.get_ref(), verb, key);

        // The node would miss its entry in the list, or start without the state of its predecessor.
        let own_entry = process
            .role
            .has_node()
            .then(|| ("advertise_peer", process.peer()));
        let data_dir = self
            .continued_data_dir(process)
            .map(|dir| ("data_dir", dir.to_owned()));
        for (key, wanted) in own_entry.into_iter().chain(data_dir) {
            if let Some((DeValue::String(found), _)) = find(key)
                && !found.eq_ignore_ascii_case(&wanted)
            {
                let found = found.to_string();
                return Err(UpdateError::Conflict { key, found, wanted });
            }
        }

        let (value, span) = find(list).ok_or(UpdateError::NoList(process.role))?;
        if let DeValue::Array(items) = value
            && items
                .iter()
                .map(|item| item.get_ref().as_str())
                .eq(self.nodes.iter().map(|node| Some(node.as_str())))
        {
            return Ok(text.to_owned());
        }

        Ok(format!(
            "{}{}{}",
            &text[..span.start],
            self.list(),
            &text[span.end..]
        ))
    }
}

/// Whether a configuration file uses the file with this secret.
pub(super) fn names_secret(text: &str, secret: &str) -> bool {
    text.lines()
        .any(|line| !line.trim_start().starts_with('#') && line.contains(secret))
}

fn listeners(process: &Process) -> [String; 4] {
    [
        line("listen_api", &process.listener(process.api_port())),
        line("listen_peer", &process.listener(process.peer_port)),
        line("advertise_api", &process.address(process.api_port())),
        line("advertise_peer", &process.peer()),
    ]
}

/// Comments about the settings for a load balancer.
fn balancer() -> [String; 4] {
    [
        String::from("\n# URL at which clients reach this gateway, or its load balancer."),
        format!("# {}", line("advertise_url", "wss://chat.example.com/ws")),
        String::from("# Addresses of the load balancer. Otherwise all its clients count as one."),
        String::from(r#"# trusted_proxies = ["10.0.0.0/24"]"#),
    ]
}

fn line(key: &str, value: &str) -> String {
    format!("{key} = {}", Value::from(value))
}

/// Value of a setting, and its position in the text. A key has `_` or `-` between its words.
fn setting<'a, 'i>(
    file: &'a DeTable<'i>,
    table: &str,
    key: &str,
) -> Option<(&'a DeValue<'i>, Range<usize>)> {
    let entry = |table: &'a DeTable<'i>, key: &str| {
        table
            .iter()
            .find(|(name, _)| name.get_ref().replace('-', "_") == key)
            .map(|(_, value)| value)
    };
    let value = entry(entry(file, table)?.get_ref().as_table()?, key)?;
    Some((value.get_ref(), value.span()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_changes_the_list_and_nothing_else() {
        let node = Process {
            role: Role::Node,
            host: String::from("a"),
            peer_port: 7200,
        };
        let nodes = vec![node.peer(), String::from("b:7200")];
        let template = Template {
            cluster: "c",
            nodes,
            config_dir: "/e",
            state_dir: "/v",
            successor: None,
        };
        let with = |list: &str| {
            format!("# ü nodes = []\r\n[directory]\r\nnodes  =  {list} # ours\r\nheartbeat='1s'")
        };
        for list in ["[\n  'a:7200', # first\n]", "'a:7200'", "[]"] {
            assert_eq!(
                template.updated(&node, &with(list)),
                Ok(with(r#"["a:7200", "b:7200"]"#))
            );
        }
        let current = with("[ 'a:7200',\n'b:7200' ]");
        assert_eq!(template.updated(&node, &current), Ok(current));
        for (text, why) in [
            ("[directory", "not TOML"),
            ("[gateway]\nnodes = []", "no `nodes` in [directory]"),
            (
                "[directory]\nnodes = []\nadvertise-peer = 'z:7200'",
                "is z:7200, but these arguments need a:7200",
            ),
        ] {
            let refused = template.updated(&node, text).unwrap_err().to_string();
            assert!(refused.contains(why), "{refused}");
        }
    }
}
