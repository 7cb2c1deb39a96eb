//! Simulated network: streams with delays between machines that may crash, over links that may
//! break.
//!
//! Streams are reliable like TCP: data on a broken link is sent again, and arrives after the link
//! is restored. A process that ends resets its streams. A machine without power sends nothing, and
//! resets all incoming data after its return.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use fastrand::Rng;
use switchboard_runtime::simulation::Pipe;
use tokio::sync::oneshot;

use super::pipes::{Acceptor, Reader, Writer};

/// Number of unread bytes, in transit or arrived, at which a writer must wait.
pub(super) const WINDOW_BYTES: usize = 256 << 10;

/// Index of a machine.
pub(super) type Host = usize;

/// End of a stream: the stream's id, and whether this end connected.
pub(super) type End = (u64, bool);

/// Unit of transfer.
#[derive(Debug)]
pub(super) enum Part {
    Bytes(Vec<u8>),
    Finish,
    Reset,
}

/// One direction of a stream.
#[derive(Debug, Default)]
pub(super) struct Direction {
    /// Parts in transit with their arrival times, in order.
    under_way: VecDeque<(Duration, Part)>,
    under_way_bytes: usize,
    pub(super) arrived: VecDeque<u8>,
    pub(super) finished: bool,
    pub(super) reset: bool,
    /// The receiver has closed its end.
    pub(super) unread: bool,
    /// The sender has closed its end.
    pub(super) closed: bool,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl Direction {
    pub(super) fn is_full(&self) -> bool {
        self.under_way_bytes + self.arrived.len() >= WINDOW_BYTES
    }
}

#[derive(Debug)]
struct Connection {
    /// Machines of the acceptor and of the connector, each with the number of its process starts.
    hosts: [(Host, u64); 2],
    /// Data from the acceptor and from the connector.
    directions: [Direction; 2],
}

#[derive(Debug)]
struct Listener {
    host: Host,
    queue: VecDeque<(QueuedPipe, SocketAddr)>,
    waker: Option<Waker>,
}

/// Accepted pipe that implements `Debug`.
#[derive(Debug)]
struct QueuedPipe(End);

#[derive(Debug)]
struct Attempt {
    at: Duration,
    from: Host,
    to: SocketAddr,
    answer: oneshot::Sender<io::Result<End>>,
}

#[derive(Debug, Clone)]
struct Machine {
    address: SocketAddr,
    /// Number of process starts. Streams of earlier processes are dead.
    life: u64,
    runs: bool,
    powered: bool,
}

/// Delays of the links.
#[derive(Debug, Clone)]
pub(super) struct LinkDelays {
    /// Shortest and longest usual delay.
    pub(super) delay: (Duration, Duration),
    /// One in this number of parts is late.
    pub(super) late_one_in: u32,
    /// Maximum additional delay of a late part.
    pub(super) late_by: Duration,
}

/// Shared network. Clones have the same state.
#[derive(Debug, Clone)]
pub(super) struct Network(Arc<Mutex<State>>);

#[derive(Debug)]
pub(super) struct State {
    now: Duration,
    rng: Rng,
    weather: LinkDelays,
    machines: Vec<Machine>,
    listening: BTreeMap<SocketAddr, Listener>,
    attempts: Vec<Attempt>,
    connections: BTreeMap<u64, Connection>,
    /// Arrival time of the first part in each direction, so that a step only visits due ones.
    due: BTreeSet<(Duration, End)>,
    next: u64,
    /// Broken links, from sender to receiver.
    cut: BTreeSet<(Host, Host)>,
    next_port: u16,
    woken: Vec<Waker>,
}

impl Network {
    pub(super) fn new(seed: u64, machines: &[SocketAddr], weather: LinkDelays) -> Self {
        let machine = |address: &SocketAddr| Machine {
            address: *address,
            life: 0,
            runs: false,
            powered: true,
        };
        Self(Arc::new(Mutex::new(State {
            now: Duration::ZERO,
            rng: Rng::with_seed(seed),
            weather,
            machines: machines.iter().map(machine).collect(),
            listening: BTreeMap::new(),
            attempts: Vec::new(),
            connections: BTreeMap::new(),
            due: BTreeSet::new(),
            next: 1,
            cut: BTreeSet::new(),
            next_port: 20_000,
            woken: Vec::new(),
        })))
    }

    /// Locks the state. While the lock is held, nothing may be called or dropped that can run code
    /// of a process.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0
            .lock()
            .expect("nothing panics while it holds the network")
    }

    /// Delivers everything that is due at `now`.
    pub(super) fn tick(&self, now: Duration) {
        let (woken, opened) = {
            let mut state = self.state();
            state.now = now;
            state.deliver();
            let opened = state.connect();
            (std::mem::take(&mut state.woken), opened)
        };
        for (answer, outcome) in opened {
            if let Err(Ok(end)) = answer.send(outcome) {
                // The process that tried to connect has given up.
                self.state().drop_end(end);
            }
        }
        woken.into_iter().for_each(Waker::wake);
    }

    pub(super) fn bind(&self, host: Host, address: &str) -> io::Result<Acceptor> {
        let mut address: SocketAddr = address.parse().map_err(io::Error::other)?;
        let mut state = self.state();
        if address.port() == 0 {
            address.set_port(state.new_port());
        }
        if state.machines[host].address.ip() != address.ip() {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        if state.listening.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        state.listening.insert(
            address,
            Listener {
                host,
                queue: VecDeque::new(),
                waker: None,
            },
        );
        Ok(Acceptor {
            network: self.clone(),
            address,
            life: state.machines[host].life,
        })
    }

    pub(super) fn connect(
        &self,
        from: Host,
        address: &str,
    ) -> io::Result<impl Future<Output = io::Result<Pipe>> + Send + 'static> {
        let to: SocketAddr = address.parse().map_err(io::Error::other)?;
        let (answer, answered) = oneshot::channel();
        let mut state = self.state();
        let at = state.now + state.delay() + state.delay();
        state.attempts.push(Attempt {
            at,
            from,
            to,
            answer,
        });
        let network = self.clone();
        Ok(async move {
            match answered.await {
                Ok(Ok(end)) => Ok(network.pipe(end)),
                Ok(Err(error)) => Err(error),
                Err(_) => Err(io::ErrorKind::ConnectionAborted.into()),
            }
        })
    }

    pub(super) fn pipe(&self, end: End) -> Pipe {
        Pipe {
            read: Box::new(Reader {
                network: self.clone(),
                end,
            }),
            write: Box::new(Writer {
                network: self.clone(),
                end,
            }),
        }
    }

    /// Records the start of a process.
    pub(super) fn start(&self, host: Host) {
        let mut state = self.state();
        let machine = &mut state.machines[host];
        (machine.life, machine.runs, machine.powered) = (machine.life + 1, true, true);
    }

    /// Records the end of a process. Without power, the machine can't reset its streams.
    pub(super) fn stop(&self, host: Host, powered: bool) {
        let mut state = self.state();
        let machine = &mut state.machines[host];
        (machine.runs, machine.powered) = (false, powered);
        state
            .listening
            .retain(|_, listening| listening.host != host);
        if powered {
            state.reset_where(|hosts| hosts.iter().any(|(of, _)| *of == host));
        }
    }

    /// Breaks or restores a link in one direction.
    pub(super) fn set_cut(&self, from: Host, to: Host, cut: bool) {
        let mut state = self.state();
        if cut {
            state.cut.insert((from, to));
        } else {
            state.cut.remove(&(from, to));
        }
    }

    /// Broken links, from sender to receiver.
    pub(super) fn cuts(&self) -> BTreeSet<(Host, Host)> {
        self.state().cut.clone()
    }

    /// Restores all links.
    pub(super) fn heal(&self) {
        self.state().cut.clear();
    }

    /// Changes the delays of all links.
    pub(super) fn set_weather(&self, weather: LinkDelays) {
        self.state().weather = weather;
    }

    /// Resets all streams between two machines.
    pub(super) fn reset(&self, one: Host, other: Host) {
        self.state().reset_where(|hosts| {
            let both = [hosts[0].0, hosts[1].0];
            both == [one, other] || both == [other, one]
        });
    }
}

impl State {
    fn delay(&mut self) -> Duration {
        let (least, most) = self.weather.delay;
        let usual = least + (most - least).mul_f64(self.rng.f64());
        match self.weather.late_one_in {
            0 => usual,
            one_in if self.rng.u32(0..one_in) == 0 => {
                usual + self.weather.late_by.mul_f64(self.rng.f64())
            }
            _ => usual,
        }
    }

    fn is_cut(&self, from: Host, to: Host) -> bool {
        self.cut.contains(&(from, to))
    }

    pub(super) fn life(&self, host: Host) -> u64 {
        self.machines[host].life
    }

    /// Direction that an end receives.
    pub(super) fn incoming(&mut self, (id, connector): End) -> Option<&mut Direction> {
        self.connections
            .get_mut(&id)
            .map(|connection| &mut connection.directions[usize::from(!connector)])
    }

    /// Direction that an end sends.
    pub(super) fn outgoing(&mut self, (id, connector): End) -> Option<&mut Direction> {
        self.connections
            .get_mut(&id)
            .map(|connection| &mut connection.directions[usize::from(connector)])
    }

    /// Sends a part from an end.
    pub(super) fn send(&mut self, end: End, part: Part) {
        let delay = self.delay();
        let at = self.now + delay;
        let Some(direction) = self.outgoing(end) else {
            return;
        };
        // Parts of a stream never overtake each other.
        let at = direction
            .under_way
            .back()
            .map_or(at, |(last, _)| at.max(*last));
        if let Part::Bytes(bytes) = &part {
            direction.under_way_bytes += bytes.len();
        }
        direction.under_way.push_back((at, part));
        if direction.under_way.len() == 1 {
            self.due.insert((at, end));
        }
    }

    /// Closes both halves of an end that no process holds.
    fn drop_end(&mut self, end: End) {
        self.stop_reading(end);
        self.stop_writing(end);
    }

    pub(super) fn stop_reading(&mut self, end: End) {
        let Some(direction) = self.incoming(end) else {
            return;
        };
        direction.unread = true;
        let unread = !direction.arrived.is_empty();
        direction.arrived.clear();
        if unread {
            self.send(end, Part::Reset);
        }
    }

    pub(super) fn stop_writing(&mut self, end: End) {
        let Some(direction) = self.outgoing(end) else {
            return;
        };
        if !std::mem::replace(&mut direction.closed, true) {
            self.send(end, Part::Finish);
        }
    }

    fn reset_where(&mut self, is_meant: impl Fn(&[(Host, u64); 2]) -> bool) {
        let meant: Vec<u64> = self
            .connections
            .iter()
            .filter(|(_, connection)| is_meant(&connection.hosts))
            .map(|(id, _)| *id)
            .collect();
        for id in meant {
            self.send((id, true), Part::Reset);
            self.send((id, false), Part::Reset);
        }
    }

    /// Delivers all due parts.
    fn deliver(&mut self) {
        while let Some((at, from)) = self.due.first().copied().filter(|(at, _)| *at <= self.now) {
            self.due.remove(&(at, from));
            self.deliver_one(from);
            self.forget_if_over(from.0);
        }
    }

    /// Removes a stream when both ends are closed and no data is in transit.
    fn forget_if_over(&mut self, id: u64) {
        let over = |direction: &Direction| {
            direction.unread && direction.closed && direction.under_way.is_empty()
        };
        if self
            .connections
            .get(&id)
            .is_some_and(|connection| connection.directions.iter().all(over))
        {
            self.connections.remove(&id);
        }
    }

    /// Delivers the first part that an end has sent.
    fn deliver_one(&mut self, from: End) {
        let now = self.now;
        let Some(connection) = self.connections.get(&from.0) else {
            return;
        };
        let (sender, (receiver, life)) = (
            connection.hosts[usize::from(from.1)].0,
            connection.hosts[usize::from(!from.1)],
        );
        let machine = self.machines[receiver].clone();
        let held_back = self.is_cut(sender, receiver) || !machine.powered;
        let again = now + Duration::from_millis(self.rng.u64(40..200));
        let direction = self.outgoing(from).expect("the connection is there");
        if held_back {
            // The part is sent again after a while.
            let Some((at, _)) = direction.under_way.front_mut() else {
                return;
            };
            *at = again;
            self.due.insert((again, from));
            return;
        }
        let Some((_, part)) = direction.under_way.pop_front() else {
            return;
        };
        if let Part::Bytes(bytes) = &part {
            direction.under_way_bytes -= bytes.len();
        }
        let next = direction.under_way.front().map(|(at, _)| (*at, from));
        self.due.extend(next);
        let direction = self.outgoing(from).expect("the connection is there");
        let of_the_dead = machine.life != life || !machine.runs;
        match part {
            // The receiving process has ended or no longer reads, so the sender gets a reset.
            Part::Bytes(_) if of_the_dead || direction.unread => {
                self.send((from.0, !from.1), Part::Reset)
            }
            Part::Bytes(bytes) => direction.arrived.extend(bytes),
            Part::Finish => direction.finished = true,
            Part::Reset => {
                direction.reset = true;
                let (writer, closed) = {
                    let back = self.incoming(from).expect("the connection is there");
                    back.reset = true;
                    (back.writer.take(), back.reader.take())
                };
                self.woken.extend([writer, closed].into_iter().flatten());
            }
        }
        let direction = self.outgoing(from).expect("the connection is there");
        let woken = [direction.reader.take(), direction.writer.take()];
        self.woken.extend(woken.into_iter().flatten());
    }

    /// Accepts or refuses all due connections.
    fn connect(&mut self) -> Vec<(oneshot::Sender<io::Result<End>>, io::Result<End>)> {
        let mut settled = Vec::new();
        for mut attempt in std::mem::take(&mut self.attempts) {
            if attempt.answer.is_closed() {
                continue;
            }
            if attempt.at > self.now {
                self.attempts.push(attempt);
                continue;
            }
            let host = self
                .machines
                .iter()
                .position(|machine| machine.address.ip() == attempt.to.ip());
            let Some(host) = host else {
                settled.push((attempt.answer, Err(io::ErrorKind::HostUnreachable.into())));
                continue;
            };
            if self.is_cut(attempt.from, host)
                || self.is_cut(host, attempt.from)
                || !self.machines[host].powered
            {
                attempt.at = self.now + Duration::from_millis(self.rng.u64(100..400));
                self.attempts.push(attempt);
                continue;
            }
            if !self.listening.contains_key(&attempt.to) {
                settled.push((attempt.answer, Err(io::ErrorKind::ConnectionRefused.into())));
                continue;
            }
            let end = self.open(attempt.from, host, attempt.to);
            settled.push((attempt.answer, Ok(end)));
        }
        settled
    }

    fn new_port(&mut self) -> u16 {
        self.next_port = self.next_port.checked_add(1).unwrap_or(20_000);
        self.next_port
    }

    fn open(&mut self, from: Host, to: Host, address: SocketAddr) -> End {
        let id = self.next;
        self.next += 1;
        let peer = SocketAddr::new(self.machines[from].address.ip(), self.new_port());
        let hosts = [(to, self.life(to)), (from, self.life(from))];
        self.connections.insert(
            id,
            Connection {
                hosts,
                directions: Default::default(),
            },
        );
        let listening = self.listening.get_mut(&address).expect("somebody listens");
        listening.queue.push_back((QueuedPipe((id, false)), peer));
        self.woken.extend(listening.waker.take());
        (id, true)
    }

    /// Takes the next connection of a listener.
    pub(super) fn accepted(
        &mut self,
        address: SocketAddr,
        waker: &Waker,
    ) -> Option<(End, SocketAddr)> {
        let listening = self.listening.get_mut(&address)?;
        if let Some((QueuedPipe(end), from)) = listening.queue.pop_front() {
            return Some((end, from));
        }
        listening.waker = Some(waker.clone());
        None
    }

    /// Closes a listener, unless a later process owns the address.
    pub(super) fn unbind(&mut self, address: SocketAddr, life: u64) {
        let of = self
            .listening
            .get(&address)
            .map(|listening| self.life(listening.host));
        if of == Some(life)
            && let Some(listening) = self.listening.remove(&address)
        {
            for (QueuedPipe(end), _) in listening.queue {
                self.drop_end(end);
            }
        }
    }

    /// Whether the process that opened this end still runs.
    pub(super) fn is_alive(&self, (id, connector): End) -> bool {
        self.connections.get(&id).is_some_and(|connection| {
            let (host, life) = connection.hosts[usize::from(connector)];
            let machine = &self.machines[host];
            machine.life == life && machine.runs
        })
    }
}
