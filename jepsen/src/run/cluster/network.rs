//! Network between the processes, with faults: one network namespace per process, joined by a
//! bridge.
//!
//! The bridge has its own namespace, so that no firewall rule of the machine affects it. The
//! harness is attached to the bridge, and faults between processes never cut it off. Rules that
//! drop, delay or duplicate packets are in the namespace of the receiving or sending process.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::Ipv4Addr;

use super::netem::{Delay, Netem};
use super::{HarnessError, command};
use crate::run::reach;

/// Network between the processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Network {
    /// One network namespace per process. Needs root, `ip`, `iptables` and `nsenter`.
    Namespaces,
    /// Loopback addresses, without faults between processes.
    Loopback,
}

/// Prefix for the names of namespaces and links, followed by the process id of the harness.
pub(super) const PREFIX: &str = "sbj";

/// Broken directions of links between processes, as pairs of receiver and sender.
pub type BlockedLinks = reach::BlockedLinks<String>;

/// Fault of the packets between processes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Packets {
    /// Each packet is lost with this probability.
    Loss(f64),
    /// Each packet arrives twice with this probability.
    Twice(f64),
    /// Packets arrive late. With jitter, they overtake each other.
    Late(Delay),
}

/// Namespaces of one cluster. Dropping them removes them.
#[derive(Debug)]
pub struct Namespaces {
    /// Prefix for the names of all namespaces and links.
    token: String,
    /// First three bytes of all addresses.
    prefix: String,
    /// Last byte of each process's address.
    places: BTreeMap<String, u64>,
    netem: Vec<Netem>,
    /// Broken directions of links.
    deaf: BlockedLinks,
    /// Processes whose link is down.
    unplugged: BTreeSet<String>,
}

/// Missing requirement for namespaces; `None` if this machine can create them.
pub(super) fn missing() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("network namespaces need root".to_owned());
    }
    let commands = ["ip", "iptables", "iptables-restore", "nsenter"];
    let lacks = commands.into_iter().find(|name| !command::exists(name))?;
    Some(format!(
        "network namespaces need the command {lacks}, which is not installed"
    ))
}

impl Network {
    /// Namespaces if this machine supports them, else loopback addresses.
    pub fn best() -> Self {
        if missing().is_none() {
            Self::Namespaces
        } else {
            Self::Loopback
        }
    }
}

fn ip(arguments: &str) -> Result<(), HarnessError> {
    let words: Vec<&str> = arguments.split(' ').collect();
    command::done("ip", &words).map(drop)
}

impl Namespaces {
    /// Creates the bridge and attaches the harness. `nth` distinguishes the clusters of one
    /// harness.
    pub(super) fn new(nth: u32) -> Result<Self, HarnessError> {
        let pid = std::process::id();
        let number = (pid.wrapping_mul(7).wrapping_add(nth)) % (32 * 256);
        let prefix = format!("10.{}.{}", 224 + number / 256, number % 256);
        let made = Self {
            token: format!("{PREFIX}{pid}.{nth}"),
            prefix,
            places: BTreeMap::new(),
            netem: Vec::new(),
            deaf: BlockedLinks::new(),
            unplugged: BTreeSet::new(),
        };
        let (token, hub) = (&made.token, made.namespace("hub"));
        ip(&format!("netns add {hub}"))?;
        ip(&format!("-n {hub} link add bridge type bridge"))?;
        ip(&format!("-n {hub} link set bridge up"))?;
        ip(&format!(
            "link add {token} type veth peer name harness netns {hub}"
        ))?;
        ip(&format!("-n {hub} link set harness master bridge up"))?;
        ip(&format!("addr add {}.254/24 dev {token}", made.prefix))?;
        ip(&format!("link set {token} up"))?;
        Ok(made)
    }

    /// Creates the namespace of a process, with an address that ends in `last`.
    pub(super) fn add(&mut self, name: &str, last: u64) -> Result<(), HarnessError> {
        let (hub, own, prefix) = (self.namespace("hub"), self.namespace(name), &self.prefix);
        ip(&format!("netns add {own}"))?;
        ip(&format!(
            "-n {hub} link add port{last} type veth peer name eth0 netns {own}"
        ))?;
        ip(&format!("-n {hub} link set port{last} master bridge up"))?;
        ip(&format!("-n {own} addr add {prefix}.{last}/24 dev eth0"))?;
        ip(&format!("-n {own} link set lo up"))?;
        ip(&format!("-n {own} link set eth0 up"))?;
        self.places.insert(name.to_owned(), last);
        let chains = ":INPUT ACCEPT [0:0]\n:CUT - [0:0]\n:PACKETS - [0:0]\n-A INPUT -j CUT\n-A INPUT -j PACKETS";
        self.restore(name, "filter", chains)?;
        self.restore(
            name,
            "mangle",
            ":PACKETS - [0:0]\n-A POSTROUTING -j PACKETS",
        )
    }

    /// Name of a process's namespace.
    pub(super) fn namespace(&self, name: &str) -> String {
        format!("{}-{name}", self.token)
    }

    /// First three bytes of all addresses.
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    fn address(&self, name: &str) -> String {
        format!("{}.{}", self.prefix, self.places[name])
    }

    /// Command prefix that runs a program in the namespace of a process. The prefix replaces itself
    /// with the program, so the process id stays the same.
    pub(super) fn inside(&self, name: &str) -> Vec<String> {
        vec![
            "nsenter".to_owned(),
            format!("--net=/run/netns/{}", self.namespace(name)),
            "--".to_owned(),
        ]
    }

    /// Replaces all chains named in `rules` atomically.
    fn restore(&self, name: &str, table: &str, rules: &str) -> Result<(), HarnessError> {
        let inside = self.inside(name);
        let mut words: Vec<&str> = inside[1..].iter().map(String::as_str).collect();
        words.extend(["iptables-restore", "--wait", "--noflush"]);
        command::fed(&inside[0], &words, &format!("*{table}\n{rules}\nCOMMIT\n")).map(drop)
    }

    /// Breaks exactly these directions of links and restores all others. Packets in flight are
    /// lost.
    pub fn cut(&mut self, deaf: &BlockedLinks) -> Result<(), HarnessError> {
        self.deaf.clone_from(deaf);
        for name in self.places.keys() {
            let mut rules = ":CUT - [0:0]\n".to_owned();
            for (_, from) in deaf.iter().filter(|(hearer, _)| hearer == name) {
                let _ = writeln!(rules, "-A CUT -s {} -j DROP", self.address(from));
            }
            self.restore(name, "filter", rules.trim_end())?;
        }
        Ok(())
    }

    /// Takes the link of a process up or down. Without it, the harness and clients can't reach the
    /// process either.
    pub fn plug(&mut self, name: &str, plugged: bool) -> Result<(), HarnessError> {
        if plugged {
            self.unplugged.remove(name);
        } else {
            self.unplugged.insert(name.to_owned());
        }
        ip(&format!(
            "-n {} link set eth0 {}",
            self.namespace(name),
            if plugged { "up" } else { "down" }
        ))
    }

    /// Broken directions of links.
    pub(super) fn deaf(&self) -> &BlockedLinks {
        &self.deaf
    }

    /// Processes whose link is down.
    pub(super) fn unplugged(&self) -> &BTreeSet<String> {
        &self.unplugged
    }

    /// Name of the process with this address.
    pub(super) fn named(&self, address: Ipv4Addr) -> Option<&str> {
        let [.., last] = address.octets();
        let found = self
            .places
            .iter()
            .find(|(_, place)| **place == u64::from(last));
        found
            .map(|(name, _)| name.as_str())
            .filter(|name| self.address(name) == address.to_string())
    }

    /// Applies a fault to the packets that the processes `of` receive from other processes, and
    /// ends all other packet faults. [`Packets::Twice`] applies to the packets that they send.
    pub fn packets(&mut self, of: &[String], what: Packets) -> Result<(), HarnessError> {
        let everybody: Vec<String> = self.places.keys().cloned().collect();
        self.packets_between(of, &everybody, what)
    }

    /// Applies a fault like [`Self::packets`], but only to packets from `others`.
    pub fn packets_between(
        &mut self,
        of: &[String],
        others: &[String],
        what: Packets,
    ) -> Result<(), HarnessError> {
        self.calm()?;
        if let Packets::Late(delay) = what {
            for name in of {
                self.netem.push(Netem::start(&self.namespace(name), delay)?);
            }
        }
        for name in of {
            let (table, mut rules) = match what {
                Packets::Twice(_) => ("mangle", ":PACKETS - [0:0]".to_owned()),
                Packets::Loss(_) | Packets::Late(_) => ("filter", ":PACKETS - [0:0]".to_owned()),
            };
            for other in others.iter().filter(|other| *other != name) {
                let address = self.address(other);
                let _ = match what {
                    Packets::Loss(chance) => write!(
                        rules,
                        "\n-A PACKETS -s {address} -m statistic --mode random --probability {chance:.3} -j DROP"
                    ),
                    Packets::Twice(chance) => write!(
                        rules,
                        "\n-A PACKETS -d {address} -m statistic --mode random --probability {chance:.3} -j TEE --gateway {address}"
                    ),
                    Packets::Late(_) => {
                        write!(rules, "\n-A PACKETS -s {address} -j NFQUEUE --queue-num 0")
                    }
                };
            }
            self.restore(name, table, &rules)?;
        }
        Ok(())
    }

    /// Ends all packet faults.
    pub fn calm(&mut self) -> Result<(), HarnessError> {
        for name in self.places.keys() {
            self.restore(name, "filter", ":PACKETS - [0:0]")?;
            self.restore(name, "mangle", ":PACKETS - [0:0]")?;
        }
        // The threads stop after the rules are gone, because a queue without a reader drops every
        // packet.
        self.netem.clear();
        Ok(())
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        self.netem.clear();
        let names: Vec<String> = self
            .places
            .keys()
            .map(|name| self.namespace(name))
            .collect();
        let _ = ip(&format!("link del {}", self.token));
        for name in names.iter().chain([&self.namespace("hub")]) {
            let _ = ip(&format!("netns del {name}"));
        }
    }
}

/// Removes the namespaces of killed harnesses. `gone` reports whether the harness with a process id
/// has ended.
pub(super) fn sweep(gone: impl Fn(&str) -> bool) {
    let listed = command::done("ip", &["netns", "list"]).unwrap_or_default();
    for name in listed
        .lines()
        .filter_map(|line| line.split_whitespace().next())
    {
        let owner = name
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split('.').next());
        if owner.is_some_and(&gone) {
            // This also removes the harness's end of the link.
            let _ = ip(&format!("netns del {name}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::net::UdpSocket;
    use std::os::fd::AsFd;
    use std::time::{Duration, Instant};

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    use super::*;

    /// Maximum wait for a packet that must arrive.
    /// Wait that shows that a packet does not arrive.
    const COMES: Duration = Duration::from_secs(10);
    const NEVER: Duration = Duration::from_millis(300);

    /// Opens a socket in the namespace of a process. The socket belongs to the namespace of the
    /// thread that opens it.
    fn socket(network: &Namespaces, name: &str) -> UdpSocket {
        let (path, address) = (
            format!("/run/netns/{}", network.namespace(name)),
            network.address(name),
        );
        let open = move || {
            let namespace = File::open(path).unwrap();
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            UdpSocket::bind((address, 9000)).unwrap()
        };
        std::thread::spawn(open).join().unwrap()
    }

    /// Sends `count` packets. Returns the number of arrived packets and the delay of the first.
    fn arrive(from: &UdpSocket, to: &UdpSocket, count: usize) -> (usize, Duration) {
        let (began, mut first, mut arrived) = (Instant::now(), Duration::ZERO, 0);
        for _ in 0..count {
            // The send fails if the link is down.
            let _ = from.send_to(b"packet", to.local_addr().unwrap());
        }
        to.set_read_timeout(Some(NEVER)).unwrap();
        while to.recv(&mut [0; 64]).is_ok() {
            arrived += 1;
            first = if arrived == 1 { began.elapsed() } else { first };
        }
        (arrived, first)
    }

    fn reaches(from: &UdpSocket, to: &UdpSocket) -> bool {
        arrive(from, to, 1).0 > 0
    }

    /// Waits until a packet arrives, because a restored link takes a moment.
    fn recovers(from: &UdpSocket, to: &UdpSocket) {
        let began = Instant::now();
        while !reaches(from, to) {
            assert!(
                began.elapsed() < COMES,
                "packets don't get through any more"
            );
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn packets_are_dropped_delayed_and_doubled_where_that_was_asked_for() {
        if let Some(why) = missing() {
            switchboard_test_kit::skip_unsupported(&why);
            return;
        }
        let mut network = Namespaces::new(900).unwrap();
        for (last, name) in (1..).zip(["a", "b", "c"]) {
            network.add(name, last).unwrap();
        }
        let [a, b, c] = ["a", "b", "c"].map(|name| socket(&network, name));
        recovers(&a, &b);
        recovers(&c, &b);

        network
            .cut(&BlockedLinks::from([("b".to_owned(), "a".to_owned())]))
            .unwrap();
        assert_eq!(
            (reaches(&a, &b), reaches(&b, &a), reaches(&c, &b)),
            (false, true, true),
            "one way, one pair"
        );
        network.cut(&BlockedLinks::new()).unwrap();
        recovers(&a, &b);

        let of = ["b".to_owned()];
        network.packets(&of, Packets::Loss(0.5)).unwrap();
        let (arrived, _) = arrive(&a, &b, 400);
        assert!((100..300).contains(&arrived), "{arrived} of 400 arrived");
        assert_eq!(arrive(&b, &a, 100).0, 100, "what it sends is not lost");
        network
            .packets(&["a".to_owned()], Packets::Twice(1.0))
            .unwrap();
        assert_eq!(arrive(&a, &b, 50).0, 100);
        let delay = Delay {
            least: Duration::from_millis(120),
            jitter: Duration::from_millis(10),
        };
        network.packets(&of, Packets::Late(delay)).unwrap();
        let (arrived, first) = arrive(&a, &b, 50);
        assert!(
            arrived == 50 && first >= delay.least,
            "{arrived} arrived, the first one after {first:?}"
        );
        network.calm().unwrap();
        assert_eq!(arrive(&a, &b, 50).0, 50);

        network.plug("b", false).unwrap();
        assert_eq!((reaches(&a, &b), reaches(&a, &c)), (false, true));
        network.plug("b", true).unwrap();
        recovers(&a, &b);
        let token = network.token.clone();
        drop((a, b, c, network));
        assert!(
            !command::done("ip", &["netns", "list"])
                .unwrap()
                .contains(&token)
        );
    }
}
