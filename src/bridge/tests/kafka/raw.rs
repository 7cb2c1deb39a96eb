//! Records that the producer of this build can't write, in a `Produce` request of version 3.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{PATIENCE, TOPIC, World};

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

/// Number below 64 as a signed varint.
fn varint(number: usize) -> u8 {
    assert!(number < 64);
    u8::try_from(number * 2).unwrap()
}

fn short(bytes: &[u8]) -> Vec<u8> {
    [&[varint(bytes.len())], bytes].concat()
}

/// Small record with an empty key.
pub(crate) fn record(payload: &[u8], headers: &[(&[u8], &[u8])]) -> Vec<u8> {
    let mut record = vec![0; 4];
    record.extend(short(payload));
    record.push(varint(headers.len()));
    for (name, value) in headers {
        record.extend(short(name));
        record.extend(short(value));
    }
    short(&record)
}

/// Stores one record in the first partition at the mock brokers, which verify no checksum.
pub(crate) async fn produce(world: &World, compression: u8, record: &[u8]) {
    let magic = [2];
    let attributes = [0, compression];
    let one = 1_u32.to_be_bytes();
    let batch = [
        &[0; 4][..],
        &magic,
        &[0; 4],
        &attributes,
        &[0; 20],
        &[0xff; 14],
        &one,
        record,
    ];
    let batches = sized(&[&[0; 8][..], &sized(&batch.concat())].concat());

    let head = [
        0, 0, 0, 3, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff, 0, 1, 0, 0, 0x10, 0,
    ];
    let request = [
        &head[..],
        &one,
        &[0, 6],
        TOPIC.as_bytes(),
        &one,
        &[0; 4],
        &batches,
    ];

    let mut broker = TcpStream::connect(world.brokers()).await.unwrap();
    broker.write_all(&sized(&request.concat())).await.unwrap();
    let answer = tokio::time::timeout(PATIENCE, broker.read_u32());
    answer.await.unwrap().unwrap();
}
