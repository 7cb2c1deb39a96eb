//! Process of `redis-server`, which may be Redis or Valkey.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpStream, UnixStream};

use crate::{Launch, Process, installed, poll};

/// Longest wait until a server has loaded its data, on the slowest machine.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Server with its own folder. Dropping it kills the process.
#[derive(Debug)]
pub struct RedisServer {
    /// The process, for signals and restarts.
    pub process: Process,
    address: Option<SocketAddr>,
    folder: PathBuf,
}

impl RedisServer {
    /// Name of the program.
    pub const PROGRAM: &str = "redis-server";

    /// Name of the Unix socket in the folder, at which a server without an address listens.
    pub const SOCKET: &str = "redis.sock";

    /// Starts a server as [`Self::new`] describes it, and waits until it answers.
    pub async fn start(folder: &Path, address: Option<&str>, lines: &str) -> Option<Self> {
        let mut server = Self::new(folder, address, lines)?;
        server.restart().await;
        Some(server)
    }

    /// Describes a server at an address (`ip:port`) that keeps nothing on disk, unless these lines
    /// of configuration say so. With `sentinel monitor` among them, the server is a Sentinel.
    /// Without the program, the test is [left out](crate::skip).
    ///
    /// # Panics
    /// If the address is invalid, or the folder can't be written.
    pub fn new(folder: &Path, address: Option<&str>, lines: &str) -> Option<Self> {
        let program = installed(Self::PROGRAM)?;
        let address: Option<SocketAddr> =
            address.map(|text| text.parse().expect("an IP address with a port"));
        let listener = match address {
            Some(address) => format!(
                "bind {0}\nbind-source-addr {0}\nport {1}",
                address.ip(),
                address.port()
            ),
            None => format!("port 0\nunixsocket {}", Self::SOCKET),
        };
        let (file, log) = (folder.join("redis.conf"), folder.join("redis.log"));
        let is_sentinel = lines.contains("sentinel monitor");
        let of_data = if is_sentinel {
            ""
        } else {
            "save \"\"\nrepl-diskless-sync-delay 0"
        };
        // A process title would overwrite the environment, by which failure tests find processes.
        let common =
            format!("dir {folder:?}\nlogfile {log:?}\nprotected-mode no\nset-proc-title no");
        std::fs::create_dir_all(folder).expect("the folder can be created");
        std::fs::write(&file, format!("{listener}\n{common}\n{of_data}\n{lines}\n"))
            .expect("the folder takes a file");
        let arguments = [file.display().to_string()]
            .into_iter()
            .chain(is_sentinel.then(|| "--sentinel".into()))
            .collect();
        Some(Self {
            process: Process::new(Launch::new(&program, arguments, &log)),
            address,
            folder: folder.to_owned(),
        })
    }

    /// Starts the process, which does not run now, and waits until it has loaded its data.
    ///
    /// # Panics
    /// If the server does not answer.
    pub async fn restart(&mut self) {
        self.process.spawn().expect("the program starts");
        self.until_ready().await;
    }

    /// Waits until a server with these settings has loaded its data, whoever has started it.
    ///
    /// # Panics
    /// If the server does not answer.
    pub async fn until_ready(&self) {
        let is_ready = async || match self.address {
            Some(address) => answers(TcpStream::connect(address).await.ok()?).await,
            None => answers(UnixStream::connect(self.socket()).await.ok()?).await,
        };
        let ready = tokio::time::timeout(READY_WITHIN, poll(READY_WITHIN, is_ready)).await;
        assert!(
            matches!(ready, Ok(Some(()))),
            "Redis does not answer: {}",
            self.process.last_message()
        );
    }

    /// Path of the Unix socket.
    pub fn socket(&self) -> PathBuf {
        self.folder.join(Self::SOCKET)
    }
}

/// `Some` if the server answers a command, also by asking for a password.
async fn answers(stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
    let (mut stream, mut answer) = (BufReader::new(stream), String::new());
    stream.write_all(b"PING\r\n").await.ok()?;
    stream.read_line(&mut answer).await.ok()?;
    (!answer.is_empty() && !answer.starts_with("-LOADING")).then_some(())
}
