//! Command lines of the processes, and of the operator's commands.

use std::ops::Range;
use std::path::Path;

use switchboard_runtime::simulation::LIMITS_VARIABLE;
use switchboard_test_kit::{Launch, StartError, arguments, run_command};

use super::{Cluster, Credentials, HarnessError, Host, Process, READY_WITHIN, Shim, sweep};

/// Port for the TCP clients of goim.
const GOIM_PORT: u16 = 3101;

/// Last bytes of the addresses of gateways that come and go.
const PASSING: Range<u64> = 150..250;

impl Cluster {
    /// Starts the process of a host, with the id that its directory node has now.
    pub(super) async fn start_process(&mut self, name: &str) -> Result<(), StartError> {
        let launch = self.launch(&self.addresses.place(name).clone());
        let mut process = Process::new(launch.map_err(|error| StartError::Failed(error.0))?);
        let started = process.start(READY_WITHIN).await;
        self.processes.insert(name.to_owned(), process);
        started.map(drop)
    }

    /// Gives the next start of a process the current members and credentials.
    ///
    /// # Errors
    /// When a credential can't be written.
    pub fn reconfigure(&mut self, name: &str) -> Result<(), HarnessError> {
        let launch = self.launch(&self.addresses.place(name).clone())?;
        self.process(name).launch().arguments = launch.arguments;
        Ok(())
    }

    /// Describes a gateway that is no lasting part of the cluster, without starting it. All such
    /// gateways share one log. Their addresses repeat after 100 numbers.
    ///
    /// # Errors
    /// When a credential can't be written.
    pub fn passing_gateway(&mut self, nth: u64) -> Result<(Host, Process), HarnessError> {
        let last = PASSING.start + nth % (PASSING.end - PASSING.start);
        let host = self.base.host_at(&format!("passing-{nth}"), last);
        let launch = Launch {
            log: self.base.file("passing.log"),
            ..self.launch(&host)?
        };
        Ok((host, Process::new(launch)))
    }

    /// Gateway for clients of goim in a secured cluster, and its address for them. These clients
    /// have no tokens, so they need a gateway of their own.
    pub fn goim_gateway(&self) -> Option<(&Host, String)> {
        let host = self
            .addresses
            .gateways
            .last()
            .filter(|_| self.credentials.is_some())?;
        Some((host, format!("{}:{GOIM_PORT}", host.ip)))
    }

    fn launch(&mut self, host: &Host) -> Result<Launch, HarnessError> {
        let name = host.name.as_str();
        if name.starts_with("srv-") {
            return self.launch_server(host);
        }
        if self.plan.serve && name.starts_with("node-") {
            return self.launch_with(host, self.host_arguments(host), name);
        }
        let (arguments, peer) = if name.starts_with("node-") {
            (
                self.node_arguments(host),
                format!("node/{}", self.group.id(name)),
            )
        } else {
            (self.gateway_arguments(host), format!("gateway/{name}"))
        };
        self.launch_with(host, arguments, &peer)
    }

    /// Describes a server: this program, with the policy and the lease of the gateways.
    fn launch_server(&self, Host { name, clients, .. }: &Host) -> Result<Launch, HarnessError> {
        let carriers: Vec<&str> = self
            .addresses
            .gateways
            .iter()
            .map(Host::api_address)
            .collect();
        let mut arguments = vec![
            "serve".to_owned(),
            format!("--name={name}"),
            format!("--listen={clients}"),
            format!("--carriers={}", carriers.join(",")),
            format!("--lease={}ms", self.plan.lease.as_millis()),
            format!(
                "--used-serials={}",
                self.plan.past().map_or(0, |past| past.serial)
            ),
        ];
        let mut every_second = self.addresses.servers.iter().skip(1).step_by(2);
        if every_second.any(|server| server.name == *name) {
            arguments.push("--has-balancer".to_owned());
        }
        arguments.extend(
            self.plan
                .gateway_flags
                .iter()
                .skip_while(|flag| *flag != "--policy")
                .take(2)
                .cloned(),
        );
        Ok(self.launch_at(name, &std::env::current_exe()?, arguments))
    }

    /// Describes a process in the network of its host, with the mark by which a sweep finds it.
    pub(super) fn launch_at(&self, name: &str, program: &Path, arguments: Vec<String>) -> Launch {
        let mut launch = self.base.launch(name, program, arguments);
        if let Some(namespaces) = &self.namespaces {
            launch.prefix = namespaces.inside(name);
        }
        launch.with_variable(sweep::OWNER, &std::process::id().to_string())
    }

    /// Completes the arguments of a process, whose certificate names it as `peer`.
    pub(super) fn launch_with(
        &mut self,
        host: &Host,
        mut arguments: Vec<String>,
        peer: &str,
    ) -> Result<Launch, HarnessError> {
        let name = host.name.as_str();
        arguments.extend(self.store_flags());
        match &mut self.credentials {
            Some(credentials) => arguments.extend(credentials.flags(peer)?),
            None if self.namespaces.is_some() || self.plan.serve => {
                arguments.push("--insecure".to_owned());
            }
            None => {}
        }

        let of_shim = self.shims.get(name).map(Shim::environment);
        Ok(self
            .launch_at(name, &self.plan.binary, arguments)
            .with_environment(&of_shim.unwrap_or_default())
            .with_variable(LIMITS_VARIABLE, &self.plan.limits.variable()))
    }

    fn node_arguments(&self, host: &Host) -> Vec<String> {
        let (id, data) = (self.group.id(&host.name), self.data_dir(&host.name));
        self.with_node_flags(if self.plan.autopilot {
            // The checkers and the certificates need ids that are known in advance.
            let listed = arguments::listed_node(&host.ip, &data, &self.node_list());
            listed.into_iter().chain([format!("--id={id}")]).collect()
        } else {
            arguments::directory_node(id, &host.ip, &data, &self.base.founders)
        })
    }

    /// Arguments of a process with both roles.
    fn host_arguments(&self, host: &Host) -> Vec<String> {
        let of_node = self.data_dir(&host.name);
        let data = of_node.parent().expect("the node has a folder in it");

        let mut arguments = arguments::host(&host.ip, data, &self.node_list());
        arguments.push(format!("--id={}", host.name));
        self.with_node_flags(self.with_gateway_flags(host, arguments))
    }

    /// Peer addresses for `--nodes`.
    pub(super) fn node_list(&self) -> Vec<String> {
        self.group
            .hosts()
            .map(|name| self.addresses.place(name).peer.clone())
            .collect()
    }

    pub(super) fn with_node_flags(&self, mut arguments: Vec<String>) -> Vec<String> {
        arguments.extend(self.plan.autopilot.then(|| "--autopilot".to_owned()));
        arguments.extend(self.plan.node_flags.iter().cloned());
        arguments
    }

    fn gateway_arguments(&self, host: &Host) -> Vec<String> {
        let directory: Vec<String> = self
            .members()
            .iter()
            .map(|name| self.addresses.place(name).peer.clone())
            .collect();
        let arguments = arguments::gateway(&host.name, &host.ip, &directory);
        self.with_gateway_flags(host, arguments)
    }

    fn with_gateway_flags(&self, host: &Host, mut arguments: Vec<String>) -> Vec<String> {
        if !self.plan.gateway_flags.iter().any(|flag| flag == "--lease") {
            arguments.extend([
                "--lease".to_owned(),
                humantime::format_duration(self.plan.lease).to_string(),
            ]);
        }
        match self
            .goim_gateway()
            .filter(|(goim, _)| goim.name == host.name)
        {
            Some((_, address)) => arguments.extend(["--listen-goim".to_owned(), address]),
            None => arguments.extend(
                self.credentials
                    .iter()
                    .flat_map(|credentials| credentials.token_flags()),
            ),
        }
        let may_be_partial = host.name != self.addresses.gateways[0].name;
        arguments.extend(self.plan.limits.gateway_flags(may_be_partial));
        arguments.extend(
            (self.plan.partial_replicas && may_be_partial).then(|| String::from("--replica=lru:4")),
        );
        arguments.extend(self.plan.gateway_flags.iter().cloned());
        arguments
    }

    /// Runs a command of the program against the first gateway, and returns its output.
    ///
    /// # Errors
    /// When the command fails or does not end, with its message.
    pub async fn command(&self, words: &[&str]) -> Result<String, String> {
        let failed =
            |why: &dyn std::fmt::Display| format!("switchboard {}: {why}", words.join(" "));
        let credentials = self.credentials.as_ref().map(Credentials::environment);
        let credentials = credentials.transpose().map_err(|error| failed(&error))?;
        let mut environment = vec![("SWITCHBOARD_API", self.addresses.gateways[0].api.as_str())];
        for (name, value) in credentials.iter().flatten() {
            environment.push((name, value));
        }

        let running = run_command(&self.plan.binary, words, &environment);
        let done = tokio::time::timeout(READY_WITHIN, running)
            .await
            .map_err(|late| failed(&late))?
            .map_err(|error| failed(&error))?;
        if done.code != 0 {
            return Err(failed(&done.err.trim()));
        }
        Ok(done.out.trim().to_owned())
    }
}
