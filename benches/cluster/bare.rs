//! Floor of a fan-out: a program without users or state that writes the same frames to every
//! socket, one write each.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use switchboard_test_kit::cpu_seconds;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::crowd::{Crowd, Pace};
use super::floors;

/// Argument with which this program runs as that floor instead.
pub(crate) const BARE: &str = "bare";

/// Request to write frames to every client. The next byte is their number.
const GO: &[u8] = b"GO";

/// Frames in the format of the gateway, and of about the same length.
fn frames(count: u8) -> Vec<u8> {
    let text = format!(
        "{{\"type\":\"push\",\"seq\":1234,\"granted\":12345,\"id\":\"m-0123456789\",\"topic\":\"room\",\"data\":\"{:x>126}\"}}",
        ""
    );
    let length = u16::try_from(text.len())
        .expect("it is short")
        .to_be_bytes();
    [&[0x81, 126, length[0], length[1]], text.as_bytes()]
        .concat()
        .repeat(count.into())
}

/// Accepts every client, and writes to all of them on request. Runs forever.
pub(crate) fn serve(address: &str) {
    let listener = TcpListener::bind(address).expect("the address is free");
    let mut clients: Vec<TcpStream> = Vec::new();
    let mut head = [0; 1024];
    while let Ok((mut stream, _)) = listener.accept() {
        let _ = stream.set_nodelay(true);
        while let Ok(read @ 1..) = stream.read(&mut head) {
            let Some(count) = head[..read].strip_prefix(GO).and_then(|rest| rest.first()) else {
                let welcome =
                    b"HTTP/1.1 101 Switching Protocols\r\n\r\n\x81\x12{\"type\":\"welcome\"}";
                if stream.write_all(welcome).is_ok() {
                    clients.push(stream);
                }
                break;
            };
            let frames = frames(*count);
            clients.retain_mut(|client| client.write_all(&frames).is_ok());
            if stream.write_all(&[*count]).is_err() {
                break;
            }
        }
    }
}

/// Measures the frames per second of CPU time, with `burst` frames in each write and a socket for
/// each query.
pub(crate) async fn frames_a_core(
    address: &str,
    queries: Vec<String>,
    burst: u8,
    times: usize,
) -> f64 {
    let floor = floors::Program::start(&[BARE, address]);
    drop(floors::connect(address).await);
    let crowd = Crowd::gather(address, queries, Pace::AtOnce(1)).await;
    let mut control = floors::connect(address).await;
    let before = cpu_seconds(floor.id());
    for _ in 0..times {
        control
            .write_all(&[GO, &[burst]].concat())
            .await
            .expect("the program reads");
        control.read_u8().await.expect("the program answers");
        crowd.hear((crowd.len() * usize::from(burst)) as u64).await;
    }
    (crowd.len() * usize::from(burst) * times) as f64 / (cpu_seconds(floor.id()) - before)
}
