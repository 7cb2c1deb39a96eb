//! Requests to a name with two addresses.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use hyper::Method;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

use super::*;
use crate::http_api::Error;
use crate::http_api::builder::tls;
use crate::http_api::endpoint::Endpoint;
use crate::http_api::requests::{ApiRequest, Apis};

const HOSTS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 1), Ipv4Addr::new(127, 0, 0, 2)];

/// Wait for each address.
const WITHIN: Duration = Duration::from_secs(5);

/// Number of clients among which each address is the first of some.
const CLIENTS: usize = 40;

fn shuffling_lookup(_: Name) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
    let mut found = HOSTS.map(|host| SocketAddr::from((host, 0))).to_vec();
    found.rotate_left(random::number() % HOSTS.len());
    Box::pin(std::future::ready(Ok(found)))
}

/// Sockets at both addresses, with one port. They refuse connections until they listen.
fn sockets() -> [TcpSocket; 2] {
    loop {
        let [first, second] = HOSTS.map(|_| TcpSocket::new_v4().unwrap());
        first.bind((HOSTS[0], 0).into()).unwrap();
        let port = first.local_addr().unwrap().port();
        match second.bind((HOSTS[1], port).into()) {
            Ok(()) => return [first, second],
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::AddrInUse),
        }
    }
}

/// Process at one address, which ends when it is dropped.
struct Server {
    port: u16,
    _tasks: JoinSet<()>,
}

/// Answers every request with this status, and with the address as the body.
fn serve(socket: TcpSocket, status: u16) -> Server {
    let listener: TcpListener = socket.listen(1024).unwrap();
    let address = listener.local_addr().unwrap();

    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(stream).lines();
            while lines
                .next_line()
                .await
                .unwrap()
                .is_some_and(|line| !line.is_empty())
            {}

            let answer = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{address}");
            lines.get_mut().write_all(answer.as_bytes()).await.unwrap();
        }
    });

    Server {
        port: address.port(),
        _tasks: tasks,
    }
}

/// Outcomes of two requests in a row, for each of many new clients.
async fn ask_twice(server: Server, method: Method) -> Vec<[Result<Bytes, Error>; 2]> {
    let request = ApiRequest {
        is_repeatable: method == Method::GET,
        method,
        ..ApiRequest::get("/".to_owned(), WITHIN)
    };
    let tls = tls(&[], false).unwrap();

    let clients = (0..CLIENTS).map(async |_| {
        let endpoint = Endpoint::read(&format!("gateways:{}", server.port), None).unwrap();
        let apis = Apis::new(vec![endpoint], &tls, shuffling_lookup);
        let first = apis.send(&request).await;
        let second = apis.send(&request).await;
        [first, second].map(|outcome| outcome.map(|response| response.body))
    });
    futures_util::future::join_all(clients).await
}

async fn assert_all_succeed(server: Server, method: Method) {
    for outcome in ask_twice(server, method).await.into_iter().flatten() {
        outcome.unwrap();
    }
}

#[tokio::test]
async fn clients_spread_over_the_addresses_and_keep_theirs() {
    let [server, _other] = sockets().map(|socket| serve(socket, 200));

    let mut used = BTreeSet::new();
    for outcomes in ask_twice(server, Method::GET).await {
        let [first, second] = outcomes.map(Result::unwrap);
        assert_eq!(first, second);
        used.insert(first);
    }
    assert_eq!(used.len(), HOSTS.len());
}

#[tokio::test]
async fn a_write_passes_an_address_that_refuses() {
    let [_refusing, healthy] = sockets();
    assert_all_succeed(serve(healthy, 200), Method::POST).await;
}

#[tokio::test]
async fn a_write_passes_an_address_that_drops_packets() {
    let [silent, healthy] = sockets();

    // A listener whose queue is full ignores further connections.
    let silent = silent.listen(0).unwrap();
    let _queued = TcpStream::connect(silent.local_addr().unwrap())
        .await
        .unwrap();

    assert_all_succeed(serve(healthy, 200), Method::POST).await;
}

#[tokio::test]
async fn a_read_passes_a_frozen_process() {
    let [frozen, healthy] = sockets();
    let _frozen = frozen.listen(1024).unwrap();
    assert_all_succeed(serve(healthy, 200), Method::GET).await;
}

#[tokio::test]
async fn a_write_to_a_frozen_process_is_not_repeated_and_the_next_one_avoids_it() {
    let [frozen, healthy] = sockets();
    let _frozen = frozen.listen(1024).unwrap();

    let clients = ask_twice(serve(healthy, 200), Method::POST).await;
    assert!(
        clients
            .iter()
            .any(|[first, _]| matches!(first, Err(Error::Unknown { .. })))
    );
    assert!(clients.iter().all(|[_, second]| second.is_ok()));
}

#[tokio::test]
async fn a_client_leaves_a_process_that_is_unavailable() {
    let [stopping, healthy] = sockets();
    let _stopping = serve(stopping, 503);

    let clients = ask_twice(serve(healthy, 200), Method::GET).await;
    assert!(clients.iter().all(|[_, second]| second.is_ok()));
}
