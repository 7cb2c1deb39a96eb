//! Next steps after `init`, as commands and comments for a shell.

use std::path::Path;

use switchboard_runtime::net::http::is_public;

use super::plan::{Change, HostFile};
use super::processes::Process;
use super::targets::TARGETS;
use crate::cli::first_commands::{ClientAccess, FirstCommands, quoted};
use crate::installation::{CLUSTER_SECRET, FIRST_KEY, METRICS_KEY, TOKEN_SECRET, UPSTREAM_SECRET};

/// Folder in which the units of systemd expect configuration files.
pub(super) const CONFIG_DIR: &str = "/etc/switchboard";

/// Folder to which these units may write.
pub(super) const STATE_DIR: &str = "/var/lib/switchboard";

/// Folder in which the package has the files for Prometheus and Grafana.
const MONITORING_DIR: &str = "/usr/share/switchboard/monitoring";

/// Local port of the first tunnel to a public host.
const FIRST_TUNNEL_PORT: u16 = 18100;

/// Without `-n`, `ssh` would read the commands that were pasted after it.
const SSH_WITHOUT_INPUT: &str = "ssh -n";

const TLS: &str = "\
# The processes encrypt their streams to each other. Clients and the API have no TLS yet: end it at
# a proxy, or give each process a certificate for its host with tls_cert_file and tls_key_file.
# Until then, commands send their key only to private addresses, or through a tunnel (ssh -L).";

/// Result of a run.
pub(super) struct Steps<'a> {
    /// Absolute path of `--dir`.
    pub(super) dir: &'a Path,
    pub(super) config_dir: &'a str,
    pub(super) state_dir: &'a str,
    pub(super) processes: &'a [Process],
    pub(super) files: &'a [HostFile],
    /// Node that continues an installation on one machine.
    pub(super) successor: Option<&'a Process>,
    /// Whether the file of targets has the current ones.
    pub(super) has_targets: bool,
}

impl Steps<'_> {
    pub(super) fn text(&self) -> String {
        let mut parts = vec![self.secrets()];
        if !self.processes.is_empty() {
            parts.extend([
                self.copy(),
                self.start(),
                self.try_out(),
                self.monitor(),
                self.advice(),
            ]);
        }

        parts
            .iter()
            .map(|lines| lines.join("\n"))
            .collect::<Vec<_>>()
            .join("\n\n")
    }

    fn secrets(&self) -> Vec<String> {
        vec![
            format!(
                "# The secrets are in {}. Keep a copy in a safe place.",
                self.dir.display()
            ),
            format!(
                "#   {CLUSTER_SECRET}   for all processes (--cluster-secret-file); a backup needs it, too"
            ),
            format!(
                "#   {FIRST_KEY}        for directory nodes (--first-key-file); the first key for the API"
            ),
            format!(
                "#   {TOKEN_SECRET}     for gateways (--client-token-hmac-secret-file) and your application"
            ),
            format!(
                "#   {UPSTREAM_SECRET}  for gateways (--upstream-secret-file) and the services that they call"
            ),
            format!("#   {METRICS_KEY}      for all processes (--metrics-key-file) and Prometheus"),
        ]
    }

    /// Whether the steps cover a file. A run that changes nothing repeats all steps.
    fn covers(&self, file: &HostFile) -> bool {
        file.change != Change::None || self.files.iter().all(|file| file.change == Change::None)
    }

    /// One process of each host, in the order of the arguments.
    fn hosts(&self) -> impl Iterator<Item = &Process> {
        let is_first = |process: &&Process| {
            self.processes
                .iter()
                .find(|other| other.host == process.host)
                == Some(process)
        };
        self.processes.iter().filter(is_first)
    }

    fn copy(&self) -> Vec<String> {
        let mut lines = vec![format!(
            "# 1. Copy the files to {}, for the user switchboard alone.",
            self.config_dir
        )];
        if self.files.iter().all(|file| file.change == Change::None) {
            lines.push(String::from(
                "#    No file has changed. Leave out the hosts that have theirs.",
            ));
        } else if self.files.iter().any(|file| file.change == Change::Updated) {
            lines.push(String::from(
                "#    Running processes need no restart: they read the new list at their next start.",
            ));
            lines.push(String::from(
                "#    If you have edited a file on its host, change the list there instead.",
            ));
        }

        let unpack = format!(
            "sudo mkdir -p {to} && sudo tar -xf - -C {to}",
            to = quoted(self.config_dir)
        );
        for first in self.hosts() {
            let files = self
                .files
                .iter()
                .filter(|file| file.host == first.host && self.covers(file));
            let names: Vec<&str> = files.map(|file| file.name.as_str()).collect();
            if !names.is_empty() {
                // Files belong to root on a host without the user.
                lines.push(format!(
                    "tar -cf - --owner=switchboard:0 --group=switchboard:0 -C {} {} |\n  {}",
                    quoted(&self.dir.join(&first.host).to_string_lossy()),
                    names.join(" "),
                    on_host(first, "ssh", &unpack)
                ));
            }
        }
        lines
    }

    fn start(&self) -> Vec<String> {
        let has_units = self.config_dir == CONFIG_DIR;
        let mut lines = vec![String::from("# 2. Start the new processes, in any order.")];

        if let Some(node) = self.successor {
            lines.push(format!(
                "#    First stop the single process for good. {} continues its state.",
                node.peer()
            ));
            if has_units {
                let disable = "sudo systemctl disable --now switchboard";
                lines.push(on_host(node, SSH_WITHOUT_INPUT, disable));
            }
        }
        if has_units && self.state_dir != STATE_DIR {
            lines.push(format!(
                "#    The units of the nodes need ReadWritePaths={}.",
                self.state_dir
            ));
        }

        for process in self.processes.iter().filter(|process| self.is_new(process)) {
            let verb = process.role.verb();
            lines.push(if has_units {
                let unit = format!("switchboard-{verb}@{}", process.instance_name(verb));
                let enable = format!("sudo systemctl enable --now {unit}");
                on_host(process, SSH_WITHOUT_INPUT, &enable)
            } else {
                let file = format!("{}/{}", self.config_dir, process.file());
                format!(
                    "#    On {}: switchboard --config {} {verb}",
                    process.host,
                    quoted(&file)
                )
            });
        }
        lines
    }

    fn is_new(&self, process: &Process) -> bool {
        let is_own = |file: &&HostFile| file.host == process.host && file.name == process.file();
        self.files
            .iter()
            .filter(is_own)
            .any(|file| file.change != Change::Updated && self.covers(file))
    }

    fn nodes(&self) -> impl Iterator<Item = &Process> {
        let processes = self.processes.iter();
        processes.filter(|process| process.role.has_node())
    }

    fn try_out(&self) -> Vec<String> {
        let mut lines = vec![String::from(
            "# 3. Check the cluster, its keys for services, and a token for a client.",
        )];

        // No key travels to a public address without TLS, so a tunnel leads there.
        let mut tunnels = 0;
        let mut reach = |process: &Process, port: u16| {
            if !process
                .host
                .trim_matches(['[', ']'])
                .parse()
                .is_ok_and(is_public)
            {
                return process.address(port);
            }
            let local = format!("127.0.0.1:{}", FIRST_TUNNEL_PORT + tunnels);
            tunnels += 1;
            lines.push(format!(
                "ssh -fN -L {local}:{} {}",
                process.address(port),
                process.host
            ));
            local
        };

        let apis: Vec<String> = self
            .nodes()
            .map(|node| format!("http://{}", reach(node, node.api_port())))
            .collect();
        let key = self.dir.join(FIRST_KEY);
        let secret = self.dir.join(TOKEN_SECRET);
        let gateway = self.processes.iter().find(|it| it.role.has_gateway());
        let clients = gateway.map(|gateway| ClientAccess {
            url: format!("ws://{}/ws", reach(gateway, gateway.clients_port())),
            secret_file: &secret,
        });
        let is_new =
            self.successor.is_none() && self.processes.iter().all(|process| self.is_new(process));
        let commands = FirstCommands {
            api: apis.join(","),
            key_file: Some(&key),
            is_new,
            clients,
        };

        lines.extend(commands.lines());
        lines
    }

    fn monitor(&self) -> Vec<String> {
        let file = self.dir.join(TARGETS);
        let mut lines = vec![
            format!("# 4. {} has the targets for Prometheus.", file.display()),
            format!("#    Copy it into the folder `targets` of your copy of {MONITORING_DIR},"),
            String::from("#    under a name of its own for each cluster."),
            format!(
                "#    Copy {METRICS_KEY} beside the configuration of Prometheus, for its user alone."
            ),
            String::from(
                "#    Clusters of one Prometheus share that key: put it into --dir before the first run.",
            ),
        ];
        if !self.has_targets {
            lines.push(String::from(
                "#    You have rewritten its list: update that by hand.",
            ));
        }
        lines
    }

    fn advice(&self) -> Vec<String> {
        let mut lines = vec![String::from(TLS)];
        let nodes = self.nodes().count();
        if nodes.is_multiple_of(2) {
            lines.push(format!(
                "# {nodes} nodes survive no more failures than {}. Prefer 3 or 5.",
                nodes - 1
            ));
        }
        if self.successor.is_some() {
            lines.push(String::from(
                "# The files have none of the settings of the single process: add them before step 1.",
            ));
        }
        lines
    }
}

/// Command that runs `command` on the host of a process.
fn on_host(process: &Process, ssh: &str, command: &str) -> String {
    if process.is_loopback() {
        format!("sh -c {}", quoted(command))
    } else {
        format!("{ssh} {} {}", process.host, quoted(command))
    }
}
