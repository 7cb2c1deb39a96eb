//! Division of the files that a gateway may open among its limits. Each socket is a file.
//!
//! 1. Clients, handshakes, the API and the gateway itself each get a minimum.
//! 2. Limits that the operator has set get the files that they need, as far as these last.
//! 3. Limits at their defaults get the rest. Clients and the API take these files as they come.

use switchboard_runtime::net::{FileReserve, FileShare, file_shortage};

use super::{ClientLimits, Settings};

/// Files that a gateway needs besides the sockets that have limits: its log, and its own links to
/// other processes.
const FILES_OF_ITS_OWN: usize = 256;

/// Divisor of the API's reserve: calls, watches and session streams leave that part to other
/// requests.
const API_HEADROOM_PART: usize = 6;

/// Files of one limit.
#[derive(Debug, Clone, Copy)]
struct Allotment {
    /// Value of the setting.
    wanted: usize,
    /// Files that no other limit takes.
    reserved: usize,
    /// Files that the limit should have reserved after the next round.
    goal: usize,
}

impl Allotment {
    fn new(wanted: usize, minimum: usize, requested: Option<usize>) -> Self {
        Self {
            wanted,
            reserved: wanted.min(minimum),
            goal: requested.unwrap_or(0),
        }
    }

    fn lack(&self) -> usize {
        self.goal.saturating_sub(self.reserved)
    }
}

/// Reserves spare files for the goals, in equal parts if they do not last. Returns the rest.
fn reserve(mut allotments: [&mut Allotment; 3], mut spare: usize) -> usize {
    allotments.sort_by_key(|allotment| allotment.lack());

    for (waiting, allotment) in (1..=3).rev().zip(allotments) {
        let part = allotment.lack().min(spare / waiting);
        allotment.reserved += part;
        spare -= part;
    }
    spare
}

impl Settings {
    /// Fits the limits of connections to the files that the process may open. Returns a phrase for
    /// each lowered limit.
    pub fn fit(&mut self, files_max: usize) -> Vec<String> {
        let ClientLimits {
            connections_max,
            handshakes_max,
            ..
        } = self.clients;
        let api_max = self.api.listener.connections_max;
        let own_max = self.peers.streams_max + FILES_OF_ITS_OWN;
        let needed = handshakes_max + api_max + own_max;
        if connections_max + needed <= files_max {
            return Vec::new();
        }

        // An eighth is enough beside the clients, but a gateway can hardly do with fewer files than
        // its own.
        let kept = needed
            .min((files_max / 8).max(FILES_OF_ITS_OWN))
            .min(files_max / 2);
        let own = own_max.min(kept / 4);

        let default = ClientLimits::default();
        let if_set = |value, default| (value != default).then_some(value);
        let mut clients = Allotment::new(
            connections_max,
            kept,
            if_set(connections_max, default.connections_max),
        );
        let mut handshakes = Allotment::new(
            handshakes_max,
            kept / 2,
            if_set(handshakes_max, default.handshakes_max),
        );
        let mut api = Allotment::new(
            api_max,
            kept - own - handshakes.reserved,
            self.api.requested_connections(),
        );

        let spare = files_max - own - clients.reserved - handshakes.reserved - api.reserved;
        let mut spare = reserve([&mut clients, &mut handshakes, &mut api], spare);
        if clients.reserved == clients.wanted {
            handshakes.goal = handshakes.wanted;
            api.goal = api.wanted;
            spare = reserve([&mut clients, &mut handshakes, &mut api], spare);
        }

        self.share_files([clients, handshakes, api], spare)
    }

    /// Sets the limits to their reserves, and lets clients and the API share the spare files.
    fn share_files(
        &mut self,
        [clients, handshakes, api]: [Allotment; 3],
        spare: usize,
    ) -> Vec<String> {
        let clients_max = clients.wanted.min(clients.reserved + spare);
        self.clients.connections_max = clients_max;
        self.clients.handshakes_max = handshakes.reserved;

        let shortages = [
            file_shortage("connections-max", "clients", clients.wanted, clients_max),
            file_shortage(
                "handshakes-max",
                "handshakes",
                handshakes.wanted,
                handshakes.reserved,
            ),
        ];
        let mut shortages: Vec<_> = shortages.into_iter().flatten().collect();
        shortages.extend(self.api.fit(api.reserved + spare));

        let beside_clients = api.reserved + spare - (clients_max - clients.reserved);
        if beside_clients < self.api.listener.connections_max {
            shortages.push(format!(
                "{beside_clients} API connections beside {clients_max} clients, and further ones only in the place of \
                 clients (--api-connections-max)"
            ));
        }

        // A client that finds no file beyond the reserve needs a handshake to learn of that.
        let headroom = if clients_max > clients.reserved {
            handshakes.reserved / 2
        } else {
            0
        };
        let of_clients = FileReserve {
            files: clients.reserved + handshakes.reserved,
            headroom,
        };
        let of_api = FileReserve {
            files: api.reserved,
            headroom: api.reserved / API_HEADROOM_PART,
        };
        let [of_clients, of_api] = FileShare::pair([of_clients, of_api], spare);
        self.clients.files = Some(of_clients);
        self.api.listener.files = Some(of_api);

        shortages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Limits of clients, handshakes, API connections and watches with this many files. A value of
    /// 0 leaves the default.
    fn fitted(files: usize, given: [usize; 4]) -> [usize; 4] {
        fn limits(settings: &mut Settings) -> [&mut usize; 4] {
            let Settings { clients, api, .. } = settings;
            let ClientLimits {
                connections_max,
                handshakes_max,
                ..
            } = clients;
            [
                connections_max,
                handshakes_max,
                &mut api.listener.connections_max,
                &mut api.watches_max,
            ]
        }

        let mut settings = Settings::default();
        for (limit, value) in limits(&mut settings)
            .into_iter()
            .zip(given)
            .filter(|(_, value)| *value > 0)
        {
            *limit = value;
        }
        let wanted = limits(&mut settings).map(|limit| *limit);

        let shortages = settings.fit(files).join("; ");
        let granted = limits(&mut settings).map(|limit| *limit);
        let flags = [
            "connections-max",
            "handshakes-max",
            "api-connections-max",
            "watches-max",
        ];
        for ((flag, wanted), granted) in flags.into_iter().zip(wanted).zip(granted) {
            assert_eq!(
                shortages.contains(&format!("not {wanted} (--{flag})")),
                granted < wanted,
                "{shortages}"
            );
        }

        let shares = settings
            .clients
            .files
            .iter()
            .chain(&settings.api.listener.files);
        let sockets: Vec<_> = shares
            .flat_map(|share| std::iter::from_fn(move || share.take()))
            .collect();
        assert!(
            sockets.len() < files && granted[3] < granted[2],
            "{files}: {granted:?}"
        );
        granted
    }

    #[test]
    fn defaults_share_the_files_and_each_lowered_limit_is_named() {
        assert_eq!(fitted(64, [0; 4]), [32, 16, 8, 4]);
        assert_eq!(fitted(1024, [0; 4]), [768, 128, 576, 288]);
        assert_eq!(fitted(20_000, [0; 4]), [17_500, 1250, 10_000, 1000]);
        assert_eq!(fitted(524_288, [0; 4]), [499_936, 10_000, 10_000, 1000]);
        assert_eq!(
            fitted(usize::MAX, [0; 4]),
            [1_000_000, 10_000, 10_000, 1000]
        );
    }

    #[test]
    fn a_limit_that_is_set_wins_over_a_default() {
        assert_eq!(
            fitted(20_000, [0, 0, 12_000, 0]),
            [6125, 1250, 12_000, 1000]
        );
        assert_eq!(
            fitted(20_000, [0, 0, 40_000, 0]),
            [2500, 1250, 15_625, 1000]
        );
        assert_eq!(
            fitted(20_000, [0, 0, 0, 3000]),
            [12_125, 1250, 10_000, 3000]
        );
        assert_eq!(
            fitted(20_000, [0, 5000, 0, 0]),
            [13_750, 5000, 10_000, 1000]
        );
        assert_eq!(fitted(20_000, [100, 0, 0, 0]), [100, 9950, 9325, 1000]);
        assert_eq!(
            fitted(20_000, [500_000, 0, 2000, 0]),
            [16_125, 1250, 2000, 1000]
        );
        assert_eq!(
            fitted(20_000, [500_000, 0, 40_000, 0]),
            [10_000, 1250, 8125, 1000]
        );
    }
}
