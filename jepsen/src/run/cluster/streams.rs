//! Directory nodes that gateways have streams to, according to the kernel's list of TCP
//! connections.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use switchboard_test_kit::arguments::PEER_PORT;

use super::Cluster;

/// Kernel's code for an established connection.
const ESTABLISHED: &str = "01";

/// Remote addresses of the peer streams in a list from `/proc/<pid>/net/tcp`.
fn peers(list: &str) -> BTreeSet<Ipv4Addr> {
    let peer = |line: &str| {
        let mut columns = line.split_whitespace().skip(2);
        let (remote, state) = (columns.next()?, columns.next()?);
        let (address, port) = remote.split_once(':')?;
        let is_peer = state == ESTABLISHED && u16::from_str_radix(port, 16) == Ok(PEER_PORT);
        // The kernel prints the address as an integer in host byte order; its bytes are in network
        // order.
        let address = u32::from_str_radix(address, 16).ok()?;
        is_peer.then(|| Ipv4Addr::from(address.to_ne_bytes()))
    };
    list.lines().filter_map(peer).collect()
}

impl Cluster {
    /// Directory nodes to which a gateway has a stream. Empty without namespaces, because all
    /// processes then share one list.
    pub fn followed(&self) -> BTreeSet<String> {
        let Some(namespaces) = &self.namespaces else {
            return BTreeSet::new();
        };
        let gateways = self
            .addresses
            .gateways
            .iter()
            .filter_map(|place| self.processes.get(&place.name)?.pid());
        let lists =
            gateways.filter_map(|pid| std::fs::read_to_string(format!("/proc/{pid}/net/tcp")).ok());
        let addresses: BTreeSet<Ipv4Addr> = lists.flat_map(|list| peers(&list)).collect();
        let names = addresses
            .into_iter()
            .filter_map(|address| namespaces.named(address));
        names
            .filter(|name| name.starts_with("node-"))
            .map(str::to_owned)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_streams_to_peers_are_found() {
        let list = "  sl  local_address rem_address   st tx_queue rx_queue
   0: 6500E00A:1F40 00000000:0000 0A 00000000:00000000
   1: 6500E00A:9C40 0200E00A:1C20 01 00000000:00000000
   2: 6500E00A:9C41 0300E00A:1C20 06 00000000:00000000
   3: 6500E00A:9C42 0300E00A:1BBC 01 00000000:00000000";
        assert_eq!(peers(list), BTreeSet::from([Ipv4Addr::new(10, 224, 0, 2)]));
    }
}
