//! Floors that the machine sets: durable appends to files, and round trips of a packet.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, sleep_until};

use super::table::Times;

/// Argument with which this program runs as an echo server instead.
pub(crate) const ECHO: &str = "echo";

/// Length of a packet for round trips.
const PACKET: usize = 256;

/// Appends chunks to three files at once, each chunk flushed by `fdatasync` before the next: the
/// cost of three copies with nothing but the disk. Returns the chunks per second of the slowest
/// file.
pub(crate) fn durable_appends(dir: &Path, chunk_bytes: usize, time: Duration) -> f64 {
    let writers: Vec<_> = (0..3)
        .map(|n| {
            let path = dir.join(format!("floor-{n}"));
            std::thread::spawn(move || {
                let mut file = File::create(&path).expect("a file can be created");
                let chunk = vec![0x5a; chunk_bytes];
                let (began, mut chunks) = (std::time::Instant::now(), 0_u32);
                while began.elapsed() < time {
                    file.write_all(&chunk).expect("the disk has room");
                    file.sync_data().expect("the disk works");
                    chunks += 1;
                }
                let rate = f64::from(chunks) / began.elapsed().as_secs_f64();
                // A remaining file only takes space until the directory is removed.
                let _ = std::fs::remove_file(&path);
                rate
            })
        })
        .collect();
    writers
        .into_iter()
        .map(|writer| writer.join().expect("no writer panics"))
        .fold(f64::INFINITY, f64::min)
}

/// Sends every packet back, forever.
pub(crate) async fn echo(address: &str) {
    let listener = TcpListener::bind(address)
        .await
        .expect("the address is free");
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            continue;
        };
        let _ = stream.set_nodelay(true);
        tokio::spawn(async move {
            let mut packet = [0; PACKET];
            while stream.read_exact(&mut packet).await.is_ok()
                && stream.write_all(&packet).await.is_ok()
            {}
        });
    }
}

/// Process of a floor or a peer. Killed with its workers when dropped.
#[derive(Debug)]
pub(crate) struct Program(Child);

impl Program {
    /// Starts this program in another role.
    pub(crate) fn start(args: &[&str]) -> Self {
        let program = std::env::current_exe().expect("this program has a path");
        Self::run(Command::new(program).args(args))
    }

    /// Like [`Self::start`], as an argument of another command that keeps the process id.
    pub(crate) fn start_under(prefix: &[String], args: &[&str]) -> Self {
        let program = std::env::current_exe().expect("this program has a path");
        Self::run(
            Command::new(&prefix[0])
                .args(&prefix[1..])
                .arg(program)
                .args(args),
        )
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    pub(crate) fn run(command: &mut Command) -> Self {
        Self::run_with_errors(command.stderr(Stdio::null()))
    }

    /// Like [`Self::run`], but the program shares the standard error of the benchmark.
    pub(crate) fn run_with_errors(command: &mut Command) -> Self {
        Self(
            command
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .spawn()
                .expect("it starts"),
        )
    }

    /// Ids of the process and of its workers.
    pub(crate) fn ids(&self) -> Vec<u32> {
        let workers = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.id()))
            .unwrap_or_default();
        [self.id()]
            .into_iter()
            .chain(workers.split_whitespace().filter_map(|id| id.parse().ok()))
            .collect()
    }

    pub(crate) fn id(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        for pid in self
            .ids()
            .into_iter()
            .filter_map(|id| Pid::from_raw(id.cast_signed()))
        {
            // It may have ended by itself.
            let _ = kill_process(pid, Signal::KILL);
        }
        let _ = self.0.wait();
    }
}

/// Interval between two turns of one caller, so that all callers together have this rate; zero
/// without a rate.
pub(crate) fn every(callers: usize, rate: Option<f64>) -> Duration {
    rate.map_or(Duration::ZERO, |rate| {
        Duration::from_secs_f64(callers as f64 / rate)
    })
}

/// Measures round trips of a packet to another process, at the same pace and over as many
/// connections as the pushes.
pub(crate) async fn ping_pong(
    address: &str,
    connections: usize,
    rate: Option<f64>,
    time: Duration,
) -> Times {
    let _echo = Program::start(&[ECHO, address]);
    let every = every(connections, rate);
    let callers: Vec<_> = (0..connections)
        .map(|n| {
            let address = address.to_owned();
            tokio::spawn(async move {
                let mut stream = connect(&address).await;
                let (mut packet, mut times) = ([1; PACKET], Times::default());
                let begin = Instant::now() + every.mul_f64(n as f64 / connections as f64);
                for turn in 0.. {
                    sleep_until(begin + every * turn).await;
                    let sent = Instant::now();
                    if sent >= begin + time {
                        break;
                    }
                    stream
                        .write_all(&packet)
                        .await
                        .expect("the echo server reads");
                    stream
                        .read_exact(&mut packet)
                        .await
                        .expect("the echo server answers");
                    times.push(sent.elapsed());
                }
                times
            })
        })
        .collect();
    let mut times = Times::default();
    for caller in callers {
        times.extend(caller.await.expect("no caller panics"));
    }
    times
}

/// Connects, and waits for a process that is starting.
pub(crate) async fn connect(address: &str) -> TcpStream {
    connect_within(address, Duration::from_secs(5)).await
}

/// Like [`connect`], for a process that may take this time to start.
pub(crate) async fn connect_within(address: &str, within: Duration) -> TcpStream {
    let give_up = Instant::now() + within;
    loop {
        match TcpStream::connect(address).await {
            Ok(stream) => {
                stream.set_nodelay(true).expect("a socket takes the option");
                return stream;
            }
            Err(error) => assert!(Instant::now() < give_up, "{address}: {error}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}
