//! Floor of a durable registration: three processes on tokio that append requests to their files.
//! They have no state, no elections and no watchers. The first one takes the `SET` commands that
//! Redis gets, and answers when all three have synced them.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::block_in_place;

use super::floors::{Program, connect};
use super::processes::Cluster;
use super::redis::OK;

/// Argument with which this program runs as one of these processes.
pub(crate) const BARE_LOG: &str = "bare-log";

/// Commands of a client, and the signal that they are durable.
type Proposal = (Vec<u8>, oneshot::Sender<()>);

/// Starts the processes, and returns them with the address of the first.
pub(crate) fn start(cluster: &Cluster) -> ([Program; 3], String) {
    let [a, b, c] = [85, 86, 87].map(|n| format!("{}:7200", cluster.host(n)));
    let start = |addresses: &str| {
        Program::start(&[
            BARE_LOG,
            &format!("{addresses} {}", cluster.dir().display()),
        ])
    };
    ([start(&format!("{a},{b},{c}")), start(&b), start(&c)], a)
}

/// Serves for ever. `setup` has the own address, those of the followers, and a folder.
pub(crate) async fn serve(setup: &str) -> io::Result<()> {
    let (addresses, dir) = setup.split_once(' ').expect("the setup has two parts");
    let mut addresses = addresses.split(',');
    let own = addresses.next().expect("there is an address");
    let (listener, file) = (
        TcpListener::bind(own).await?,
        File::create(Path::new(dir).join(own))?,
    );
    let mut followers = Vec::new();
    for address in addresses {
        followers.push(connect(address).await);
    }
    if followers.is_empty() {
        return follow(listener.accept().await?.0, file).await;
    }
    let (proposals, queue) = mpsc::unbounded_channel();
    tokio::spawn(lead(queue, followers, file));
    loop {
        tokio::spawn(answer(listener.accept().await?.0, proposals.clone()));
    }
}

fn append(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    block_in_place(|| file.write_all(bytes).and_then(|()| file.sync_data()))
}

async fn follow(mut leader: TcpStream, mut file: File) -> io::Result<()> {
    leader.set_nodelay(true)?;
    loop {
        let mut entry = vec![0; leader.read_u32().await? as usize];
        leader.read_exact(&mut entry).await?;
        append(&mut file, &entry)?;
        leader.write_u8(1).await?;
    }
}

async fn lead(
    mut queue: mpsc::UnboundedReceiver<Proposal>,
    mut followers: Vec<TcpStream>,
    mut file: File,
) -> io::Result<()> {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, usize::MAX).await > 0 {
        let length: usize = waiting.iter().map(|(commands, _)| commands.len()).sum();
        let mut entry = (length as u32).to_be_bytes().to_vec();
        for (commands, _) in waiting.iter() {
            entry.extend(commands);
        }
        for follower in &mut followers {
            follower.write_all(&entry).await?;
        }
        append(&mut file, &entry)?;
        for follower in &mut followers {
            follower.read_u8().await?;
        }
        for (_, durable) in waiting.drain(..) {
            // The client may be gone.
            let _ = durable.send(());
        }
    }
    Ok(())
}

async fn answer(
    mut client: TcpStream,
    proposals: mpsc::UnboundedSender<Proposal>,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut read = vec![0; 256 << 10];
    loop {
        let length @ 1.. = client.read(&mut read).await? else {
            return Ok(());
        };
        let (durable, signal) = oneshot::channel();
        proposals
            .send((read[..length].to_vec(), durable))
            .map_err(io::Error::other)?;
        signal.await.map_err(io::Error::other)?;
        let commands = read[..length].split(|byte| *byte == b'*').count() - 1;
        client.write_all(&OK.repeat(commands)).await?;
    }
}
