//! Proxy configurations that ship, and the programs that run them.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use switchboard_runtime::platform::PortReservation;
use tokio::net::TcpStream;

use crate::harness::packages::project_file;
use crate::harness::{Cluster, eventually, in_time, reserve_port};

/// Configuration of a proxy for two gateways.
pub struct Configuration {
    pub name: &'static str,
    program: Program,
    source: Source,
}

#[derive(Clone, Copy)]
enum Program {
    Nginx,
    Haproxy,
    Caddy,
    Apache,
}

impl Program {
    fn name(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Haproxy => "haproxy",
            Self::Caddy => "caddy",
            Self::Apache => "apache2",
        }
    }

    /// Adds what the main file of an installation has, and returns the command. Gets the folder of
    /// the proxy, with the file `conf`.
    fn command(self, folder: &Path) -> Command {
        match self {
            Self::Nginx => nginx(folder),
            Self::Haproxy => haproxy(folder),
            Self::Caddy => caddy(folder),
            Self::Apache => apache(folder),
        }
    }

    /// Text in the log for each start and each reload.
    fn load_message(self) -> &'static str {
        match self {
            Self::Nginx => "start worker processes",
            Self::Haproxy => "Loading success",
            Self::Caddy => "autosaved config",
            Self::Apache => "resuming normal operations",
        }
    }
}

enum Source {
    /// Block of the manual in the language that is named like the configuration.
    Manual,
    Compose,
    /// That of HAProxy, changed so that it forwards TCP, as a Service of Kubernetes does.
    Tcp,
    Text(&'static str),
}

pub const NGINX: Configuration = Configuration {
    name: "nginx",
    program: Program::Nginx,
    source: Source::Manual,
};

pub const HAPROXY: Configuration = Configuration {
    name: "haproxy",
    program: Program::Haproxy,
    source: Source::Manual,
};

pub const APACHE: Configuration = Configuration {
    name: "apache",
    program: Program::Apache,
    source: Source::Manual,
};

/// Service of Kubernetes before a probe has failed: each connection goes to a random gateway.
pub const RANDOM: Configuration = Configuration {
    name: "random",
    program: Program::Haproxy,
    source: Source::Text(
        "listen api
            bind :80
            bind :8080
            balance random(1)
            retries 0
            timeout connect 75s
            timeout client 75s
            timeout server 75s
            server gw-1 10.0.0.21:8100 weight 256
            server gw-2 10.0.0.22:8100 weight 256\n",
    ),
};

/// Proxy that serves the API of one gateway below `/ops/board/`, and forbids frames as many do.
pub const PREFIX: Configuration = Configuration {
    name: "prefix",
    program: Program::Nginx,
    source: Source::Text(
        "events {}
        http {
            access_log off;
            server {
                listen 80;
                listen 8080;
                location /ops/board/ {
                    proxy_pass http://10.0.0.21:8100/;
                    proxy_http_version 1.1;
                    proxy_set_header Host $http_host;
                    proxy_buffering off;
                    add_header X-Frame-Options DENY;
                }
            }
        }\n",
    ),
};

pub const ALL: [Configuration; 6] = [
    NGINX,
    HAPROXY,
    Configuration {
        name: "compose",
        program: Program::Haproxy,
        source: Source::Compose,
    },
    Configuration {
        name: "tcp",
        program: Program::Haproxy,
        source: Source::Tcp,
    },
    Configuration {
        name: "caddy",
        program: Program::Caddy,
        source: Source::Manual,
    },
    APACHE,
];

/// Proxy in front of a cluster. Dropping it stops the proxy.
pub struct Proxy {
    pub name: &'static str,
    program: Program,
    child: Child,
    pub clients: String,
    pub api: String,
    folder: PathBuf,
    _reservations: [PortReservation; 2],
}

impl Proxy {
    /// Output of the program, with its logs of requests and of errors.
    pub fn logs(&self) -> String {
        ["log", "access.log", "errors"]
            .map(|name| fs::read_to_string(self.folder.join(name)).unwrap_or_default())
            .concat()
    }

    /// Reloads the configuration as `systemctl reload` does, and waits until it applies.
    pub async fn reload(&self) {
        let loads = || self.logs().matches(self.program.load_message()).count();
        let before = eventually("the proxy is ready for a reload", async || {
            Some(loads()).filter(|count| *count > 0 && self.takes_signals())
        })
        .await;

        match self.program {
            Program::Nginx => self.signal(Signal::HUP),
            Program::Haproxy => self.signal(Signal::USR2),
            Program::Apache => self.signal(Signal::USR1),
            Program::Caddy => reload_caddy(&self.folder).await,
        }

        eventually(&format!("{} reloads", self.name), async || {
            (loads() > before).then_some(())
        })
        .await;
    }

    /// Number of the child processes.
    pub fn workers(&self) -> usize {
        let pid = self.child.id();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
        children.split_whitespace().count()
    }

    /// The master of HAProxy ignores its signal for a moment after it has reported a load.
    fn takes_signals(&self) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let caught = u64::from_str_radix(mask.unwrap().trim(), 16).unwrap();

        let has_handler = caught >> (Signal::USR2.as_raw() - 1) & 1 == 1;
        has_handler || !matches!(self.program, Program::Haproxy)
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // SIGTERM also ends the child processes. Caddy has none, and would wait for open streams.
        let signal = match self.program {
            Program::Caddy => Signal::KILL,
            _ => Signal::TERM,
        };
        if let Ok(None) = self.child.try_wait() {
            self.signal(signal);
            let _ = self.child.wait();
        }
    }
}

impl Configuration {
    /// Starts the proxy, with replacements in its configuration. A missing program is skipped with
    /// a message.
    pub async fn start(&self, cluster: &Cluster, changes: &[(&str, &str)]) -> Option<Proxy> {
        switchboard_test_kit::installed(self.program.name())?;
        let (folder, mut text) = (cluster.file(self.name), self.text());
        fs::create_dir(&folder).unwrap();
        for (old, new) in changes {
            assert!(text.contains(old), "{old}");
            text = text.replace(old, new);
        }
        // Another test can take a port before the proxy does. The proxy ends then.
        for _ in 0..5 {
            let mut proxy = self.launch(&text, cluster, &folder);
            let ready = eventually("the proxy listens or ends", async || {
                let ended = proxy.child.try_wait().unwrap().is_some();
                if ended {
                    Some(false)
                } else {
                    TcpStream::connect(&proxy.clients).await.ok().map(|_| true)
                }
            });
            if ready.await {
                return Some(proxy);
            }
        }
        panic!(
            "{} ends: {}",
            self.name,
            fs::read_to_string(folder.join("log")).unwrap()
        );
    }

    /// Text of the configuration, with the addresses and ports of the manual.
    fn text(&self) -> String {
        let read = |path| fs::read_to_string(project_file(path)).unwrap();
        match self.source {
            Source::Manual => {
                let manual = read("docs/operate/proxies.md");
                let (_, rest) = manual.split_once(&format!("```{}", self.name)).unwrap();
                rest.split_once("```").unwrap().0.to_owned()
            }
            Source::Tcp => {
                let is_of_http = |line: &&str| {
                    ["forwardfor", "errorfile", "retry-on"]
                        .iter()
                        .any(|word| line.contains(word))
                };
                let text = HAPROXY.text().replace("mode http", "mode tcp");
                text.split_inclusive('\n')
                    .filter(|line| !is_of_http(line))
                    .collect()
            }
            Source::Text(text) => text.to_owned(),
            Source::Compose => {
                let text = read("deploy/haproxy.cfg")
                    .replace("bind :8000", "bind :80")
                    .replace("bind :8100", "bind :8080");
                text.replace("gateway-1:", "10.0.0.21:")
                    .replace("gateway-2:", "10.0.0.22:")
            }
        }
    }

    fn launch(&self, text: &str, cluster: &Cluster, folder: &Path) -> Proxy {
        let reservations = [reserve_port(), reserve_port()];
        let [clients, api] = reservations.each_ref().map(|one| one.address().port());
        fs::write(
            folder.join("conf"),
            with_addresses(text, cluster, (clients, api)),
        )
        .unwrap();
        let log = fs::File::create(folder.join("log")).unwrap();
        let mut command = self.program.command(folder);
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        Proxy {
            name: self.name,
            program: self.program,
            child,
            clients: format!("127.0.0.1:{clients}"),
            api: format!("http://127.0.0.1:{api}"),
            folder: folder.to_owned(),
            _reservations: reservations,
        }
    }
}

/// Replaces the addresses of the manual with those of the test.
fn with_addresses(text: &str, cluster: &Cluster, (clients, api): (u16, u16)) -> String {
    let mut text = text.to_owned();
    for (number, gateway) in [("21", "gw-1"), ("22", "gw-2")] {
        for (port, which) in [("8000", "clients"), ("8100", "api")] {
            text = text.replace(
                &format!("10.0.0.{number}:{port}"),
                cluster.gateway(gateway).address(which),
            );
        }
    }
    let listeners = [
        ("listen PORT;", "listen 127.0.0.1:PORT;"),
        ("bind :PORT\n", "bind 127.0.0.1:PORT\n"),
        ("\n:PORT {", "\n:PORT {\n    bind 127.0.0.1"),
        ("Listen PORT\n", "Listen 127.0.0.1:PORT\n"),
        ("*:PORT>", "*:PORT>"),
    ];
    for (printed, port) in [("8080", api), ("80", clients)] {
        for (old, new) in listeners {
            text = text.replace(
                &old.replace("PORT", printed),
                &new.replace("PORT", &port.to_string()),
            );
        }
    }
    assert!(!text.contains("10.0.0."), "{text}");
    text
}

fn rewrite(folder: &Path, change: impl Fn(String) -> String) {
    let conf = folder.join("conf");
    fs::write(&conf, change(fs::read_to_string(&conf).unwrap())).unwrap();
}

fn nginx(folder: &Path) -> Command {
    // The workers write large bodies to a folder, so they have to remain the user of the test;
    // nginx ignores `user` for any but root.
    let own = format!(
        "http {{\n    client_body_temp_path {};",
        folder.join("bodies").display()
    );
    rewrite(folder, |text| {
        let text = text.replace("/var/log/nginx", &folder.to_string_lossy());
        format!(
            "user root;\nerror_log stderr notice;\n{}",
            text.replace("http {", &own)
        )
    });
    let mut command = Command::new("nginx");
    let pid = format!("daemon off; pid {};", folder.join("pid").display());
    command
        .arg("-p")
        .arg(folder)
        .args(["-e", "stderr", "-c"])
        .arg(folder.join("conf"))
        .args(["-g", &pid]);
    command
}

fn haproxy(folder: &Path) -> Command {
    let mut command = Command::new("haproxy");
    command.args(["-W", "-db", "-f"]).arg(folder.join("conf"));
    command
}

fn caddy(folder: &Path) -> Command {
    // Two instances could not share the usual administrative listener.
    let admin = folder.join("admin");
    rewrite(folder, |text| {
        let rest = text
            .trim_start()
            .strip_prefix('{')
            .expect("the global options come first");
        format!("{{\n\tadmin unix/{}{rest}", admin.display())
    });
    caddy_verb(folder, "run")
}

async fn reload_caddy(folder: &Path) {
    let mut command = tokio::process::Command::from(caddy_verb(folder, "reload"));
    let ended = in_time("caddy reload", command.arg("--force").output()).await;
    let output = ended.unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn caddy_verb(folder: &Path, verb: &str) -> Command {
    let mut command = Command::new("caddy");
    command
        .args([verb, "--adapter", "caddyfile", "--config"])
        .arg(folder.join("conf"));
    command
        .env("HOME", folder)
        .env("XDG_DATA_HOME", folder)
        .env("XDG_CONFIG_HOME", folder);
    command
}

fn apache(folder: &Path) -> Command {
    let manual = fs::read_to_string(project_file("docs/operate/proxies.md")).unwrap();
    let (_, rest) = manual.split_once("Apache needs the modules").unwrap();
    let named = rest
        .split_once("```")
        .unwrap()
        .0
        .split('`')
        .skip(1)
        .step_by(2);
    let file = |name| format!("/usr/lib/apache2/modules/mod_{name}.so");
    // A module without a file is a part of the program.
    let modules = ["authz_core"]
        .into_iter()
        .chain(named)
        .filter(|name| Path::new(&file(*name)).exists());
    let loads: String = modules
        .map(|name| ["LoadModule ", name, "_module ", &file(name), "\n"].concat())
        .collect();
    let root = folder.display();
    let own = format!(
        "ServerName localhost\nServerRoot {root}\nDefaultRuntimeDir {root}\nPidFile {root}/pid\n"
    );
    // Debian logs the request lines of all virtual hosts without a log of their own.
    let logs = format!("ErrorLog {root}/errors\nCustomLog {root}/access.log %r\n");
    rewrite(folder, |text| {
        let text = text.replace("/var/log/apache2", &folder.to_string_lossy());
        format!("{loads}{own}{logs}User #65534\nGroup #65534\n{text}")
    });
    let mut command = Command::new("apache2");
    command
        .args(["-DFOREGROUND", "-f"])
        .arg(folder.join("conf"));
    // Apache ends its children with a signal to its whole group.
    command.process_group(0);
    command
}
