//! Tests of the server and the client against each other.

mod authority;
mod destinations;
mod tls;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{ConnectInfo, Request};
use axum::http::{HeaderMap, Method};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Client, ClientError, Proxies, ServeLimits, serve};
use crate::net::{self, Listener, Stream};
use switchboard_test_support::patience;

const NOW: Duration = Duration::from_millis(50);

struct Server {
    address: String,
    stop: CancellationToken,
    served: JoinHandle<()>,
}

impl Server {
    async fn start(router: Router, limits: ServeLimits) -> Self {
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.address().to_string();
        let stop = CancellationToken::new();
        let served = tokio::spawn(serve(listener, router, limits, stop.clone()));
        Self {
            address,
            stop,
            served,
        }
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }
}

async fn get_from(
    client: &Client,
    url: &str,
    within: Duration,
) -> Result<super::Response, ClientError> {
    client
        .request(Method::GET, url, HeaderMap::new(), Bytes::new(), within)
        .await
}

#[tokio::test]
async fn every_wait_and_every_answer_of_the_client_has_a_limit() {
    let chunks = || stream::iter(vec![Ok::<_, Infallible>(Bytes::from_static(b"one\ntw"))]);
    let routes = Router::new()
        .route(
            "/echo",
            any(|request: Request| async move { request.into_body() }),
        )
        .route("/never", get(std::future::pending::<()>))
        .route("/large", get(|| async { vec![b'x'; 4096] }))
        .route(
            "/lines",
            get(move || async move {
                Body::from_stream(chunks().chain(stream::iter([Ok("o\n\nlast".into())])))
            }),
        )
        .route(
            "/silent",
            get(move || async move { Body::from_stream(chunks().chain(stream::pending())) }),
        );
    let server = Server::start(routes, ServeLimits::default()).await;
    let client = Client::new().answer_bytes_max(1024);

    let echo = client
        .request(
            Method::PUT,
            &server.url("/echo"),
            HeaderMap::new(),
            "hello".into(),
            patience(),
        )
        .await
        .unwrap();
    assert_eq!(echo.body, "hello");
    let late = get_from(&client, &server.url("/never"), NOW)
        .await
        .unwrap_err();
    assert!(
        matches!(late, ClientError::Timeout { .. }) && !late.not_sent(),
        "{late}"
    );
    let large = get_from(&client, &server.url("/large"), patience())
        .await
        .unwrap_err();
    assert!(
        matches!(large, ClientError::TooLarge { limit: 1024, .. }),
        "{large}"
    );

    let mut lines = client
        .stream(
            &server.url("/lines"),
            HeaderMap::new(),
            patience(),
            patience(),
        )
        .await
        .unwrap();
    for expected in [Some("one"), Some("two"), Some(""), Some("last"), None] {
        assert_eq!(lines.line().await.unwrap(), expected.map(Bytes::from));
    }
    let mut silent = client
        .stream(&server.url("/silent"), HeaderMap::new(), patience(), NOW)
        .await
        .unwrap();
    assert_eq!(silent.line().await.unwrap().unwrap(), "one");
    assert!(matches!(
        silent.line().await,
        Err(ClientError::Timeout { .. })
    ));

    for url in ["ftp://a/", "what", "http://", "https://"] {
        let refused = get_from(&client, url, patience()).await.unwrap_err();
        assert!(
            matches!(refused, ClientError::Url { .. }) && refused.not_sent(),
            "{url}: {refused}"
        );
    }
    let closed = Listener::bind("127.0.0.1:0").await.unwrap().address();
    let refused = get_from(&client, &format!("http://{closed}/"), patience())
        .await
        .unwrap_err();
    assert!(
        matches!(refused, ClientError::Connect { .. }) && refused.not_sent(),
        "{refused}"
    );
}

#[tokio::test]
async fn requests_are_finished_before_the_end_up_to_the_deadline() {
    let begun = Arc::new(Notify::new());
    let go = Arc::new(Notify::new());
    let routes = {
        let begun = Arc::clone(&begun);
        let go = Arc::clone(&go);
        Router::new()
            .route(
                "/wait",
                get(async move || {
                    begun.notify_one();
                    go.notified().await;
                    "done"
                }),
            )
            .route("/never", get(std::future::pending::<()>))
    };
    let limits = ServeLimits {
        drain: patience(),
        ..ServeLimits::default()
    };
    let server = Server::start(routes.clone(), limits).await;
    let url = server.url("/wait");
    let asking = tokio::spawn(async move {
        get_from(&Client::new(), &url, patience())
            .await
            .unwrap()
            .body
    });
    begun.notified().await;
    server.stop.cancel();
    go.notify_one();
    assert_eq!(asking.await.unwrap(), "done");
    timeout(patience(), server.served).await.unwrap().unwrap();

    let server = Server::start(
        routes,
        ServeLimits {
            drain: NOW,
            ..ServeLimits::default()
        },
    )
    .await;
    let mut stuck = net::connect(&server.address).await.unwrap();
    stuck
        .write_all(b"GET /never HTTP/1.1\r\nHost: a\r\n\r\n")
        .await
        .unwrap();
    server.stop.cancel();
    timeout(patience(), server.served)
        .await
        .expect("the deadline holds")
        .unwrap();
    assert_eq!(stuck.read(&mut [0; 8]).await.unwrap_or(0), 0);
}

#[tokio::test]
async fn a_reader_who_takes_nothing_is_given_up() {
    let endless = stream::repeat_with(|| Ok::<_, Infallible>(Bytes::from(vec![b'x'; 1 << 16])));
    let routes = Router::new().route(
        "/endless",
        get(async move || Body::from_stream(endless.clone())),
    );
    let limits = ServeLimits {
        write_stall: NOW,
        connections_max: 1,
        ..ServeLimits::default()
    };
    let server = Server::start(routes, limits).await;
    let mut deaf = net::connect(&server.address).await.unwrap();
    deaf.write_all(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n")
        .await
        .unwrap();
    // The server closes the connection and releases its permit, although the client has not left.
    let free = async {
        loop {
            match get_from(&Client::new(), &server.url("/else"), patience()).await {
                Ok(answer) if answer.status == 404 => break,
                _ => tokio::task::yield_now().await,
            }
        }
    };
    timeout(patience(), free)
        .await
        .expect("the deaf reader is closed");
}

async fn echo(mut socket: WebSocket) {
    while let Some(Ok(message)) = socket.recv().await {
        if matches!(message, Message::Text(_)) && socket.send(message).await.is_err() {
            break;
        }
    }
}

#[tokio::test]
async fn an_upgraded_socket_outlives_http_and_still_counts_as_open() {
    async fn ws(
        ConnectInfo(from): ConnectInfo<std::net::SocketAddr>,
        upgrade: WebSocketUpgrade,
    ) -> Response {
        assert!(from.ip().is_loopback());
        upgrade.on_upgrade(echo).into_response()
    }
    let routes = Router::new().route("/ws", any(ws));
    let limits = ServeLimits {
        connections_max: 1,
        header_timeout: NOW,
        ..ServeLimits::default()
    };
    let server = Server::start(routes, limits).await;
    let stream = net::connect(&server.address).await.unwrap();
    let (socket, _) =
        tokio_tungstenite::client_async(format!("ws://{}/ws", server.address), stream)
            .await
            .unwrap();
    let (mut write, mut read) = socket.split();
    let mut say = async |text: &'static str| {
        use futures_util::SinkExt;
        write
            .send(tokio_tungstenite::tungstenite::Message::text(text))
            .await
            .unwrap();
        let heard = timeout(patience(), read.next())
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        assert_eq!(heard.into_text().unwrap().as_str(), text);
    };
    say("one").await;
    let refused = get_from(&Client::new(), &server.url("/ws"), patience()).await;
    assert!(
        !matches!(&refused, Ok(answer) if answer.status != 503),
        "{refused:?}"
    );
    server.stop.cancel();
    timeout(patience(), server.served).await.unwrap().unwrap();
    say("two").await;
}

/// Router that answers with the address of the client.
fn who() -> Router {
    let who =
        |ConnectInfo(from): ConnectInfo<std::net::SocketAddr>| async move { from.ip().to_string() };
    Router::new().route("/", get(who))
}

/// Sends bytes and returns all that the server sends until it closes the connection.
async fn told(server: &Server, bytes: &[u8]) -> String {
    let mut stream = net::connect(&server.address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut answer = Vec::new();
    // A connection that is closed with unread bytes ends with a reset.
    let _ = timeout(patience(), stream.read_to_end(&mut answer))
        .await
        .expect("the server closes it");
    String::from_utf8(answer).unwrap()
}

const REQUEST: &[u8] =
    b"GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 198.51.100.9, 127.0.0.3\r\nConnection: close\r\n\r\n";

#[tokio::test]
async fn a_trusted_balancer_says_whom_a_request_is_from_and_nobody_else_does() {
    for (trusted, client) in [
        (&["127.0.0.0/8"][..], "198.51.100.9"),
        (&["192.0.2.0/24"], "127.0.0.1"),
    ] {
        let trusted = trusted
            .iter()
            .map(|network| network.parse().unwrap())
            .collect();
        let proxies = Proxies {
            trusted,
            proxy_protocol: false,
        };
        let server = Server::start(
            who(),
            ServeLimits {
                proxies,
                ..ServeLimits::default()
            },
        )
        .await;
        let answer = told(&server, REQUEST).await;
        assert!(answer.ends_with(client), "{answer}");
    }
}

#[tokio::test]
async fn a_trusted_balancer_begins_with_the_proxy_protocol_in_time_or_is_closed() {
    let proxies = Proxies {
        trusted: ["127.0.0.1".parse().unwrap()].into(),
        proxy_protocol: true,
    };
    let server = Server::start(
        who(),
        ServeLimits {
            proxies,
            header_timeout: NOW,
            ..ServeLimits::default()
        },
    )
    .await;
    let header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xcb\x00\x71\x07\x7f\0\0\x01\x12\x67\x1f\x40";
    let request = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let answer = told(&server, &[&header[..], request].concat()).await;
    assert!(answer.ends_with("203.0.113.7"), "{answer}");
    assert_eq!(told(&server, request).await, "", "it has to begin so");
    assert_eq!(
        told(&server, &header[..20]).await,
        "",
        "half a header is not waited for"
    );
}

#[tokio::test]
async fn a_head_that_the_parser_refuses_gets_the_reason() {
    let server = Server::start(who(), ServeLimits::default()).await;
    let with_headers = |count: usize| {
        format!(
            "GET / HTTP/1.1\r\nHost: a\r\n{}\r\n",
            "a: b\r\n".repeat(count - 1)
        )
    };
    let binary = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xcb\x00\x71\x07\x7f\0\0\x01\x12\x67\x1f\x40";
    let cases: [(&[u8], &str, &str); 5] = [
        (
            b"PROXY TCP4 198.51.100.1 10.0.0.1 4711 80\r\n",
            "400",
            "--proxy-protocol",
        ),
        (binary, "400", "--proxy-protocol"),
        (b"\x16\x03\x01\x02\x00\x01", "400", "speaks no TLS"),
        (b"GET /a b HTTP/1.1\r\n", "400", "not valid HTTP"),
        (
            &with_headers(101).into_bytes(),
            "431",
            "more than 100 headers",
        ),
    ];
    for (start, status, reason) in cases {
        let answer = told(&server, &[start, REQUEST].concat()).await;
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(reason),
            "{answer}"
        );
        assert!(
            answer.ends_with("}}") && answer.matches("HTTP/1.1 4").count() == 1,
            "{answer}"
        );
    }
    let answer = told(&server, &[with_headers(100).as_bytes(), REQUEST].concat()).await;
    assert_eq!(answer.matches("200 OK").count(), 2, "{answer}");
}

#[tokio::test]
async fn an_answer_before_the_body_keeps_the_connection_or_announces_the_close() {
    let routes = Router::new().route("/", any(|| async { "no" }));
    let server = Server::start(routes, ServeLimits::default()).await;
    let answer_to = async |stream: &mut Stream, request: &str| {
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\nno") {
            let read = timeout(patience(), stream.read_buf(&mut answer)).await;
            assert_ne!(read.unwrap().unwrap(), 0, "closed without an answer");
        }
        String::from_utf8(answer).unwrap()
    };
    let post = |rest: &str| format!("POST / HTTP/1.1\r\nHost: a\r\n{rest}");

    for unfinished in [
        "Content-Length: 2\r\n\r\n",
        "Content-Length: 2\r\nExpect: 100-continue\r\n\r\n",
        "Content-Length: 9000000\r\n\r\n{",
        "Transfer-Encoding: chunked\r\n\r\n1\r\n{\r\n",
    ] {
        let mut stream = net::connect(&server.address).await.unwrap();
        let answer = answer_to(&mut stream, &post(unfinished)).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        assert!(answer.contains("connection: close"), "{answer}");
    }

    // The server takes several reads for this body.
    let large = post(&format!("Content-Length: 40000\r\n\r\n{:40000}", ""));
    let mut stream = net::connect(&server.address).await.unwrap();
    let answer = answer_to(&mut stream, &large).await;
    if !answer.contains("connection: close") {
        answer_to(&mut stream, &post("\r\n")).await;
    }
}

#[tokio::test]
async fn a_slow_sender_of_headers_is_closed_and_others_are_served() {
    let server = Server::start(
        who(),
        ServeLimits {
            header_timeout: NOW,
            ..ServeLimits::default()
        },
    )
    .await;
    let mut slow = Vec::new();
    for half in [
        &b"G"[..],
        b"GET / HTTP/1.1\r\nHost: a\r\n",
        b"GET / HTTP/1.1\r\nHost: a\r\nX: ",
    ] {
        let mut stream = net::connect(&server.address).await.unwrap();
        stream.write_all(half).await.unwrap();
        slow.push(stream);
    }
    assert_eq!(
        get_from(&Client::new(), &server.url("/"), patience())
            .await
            .unwrap()
            .status,
        200
    );
    for mut stream in slow {
        let mut rest = Vec::new();
        // A reset means the same.
        let _ = timeout(patience(), stream.read_to_end(&mut rest))
            .await
            .expect("it is closed");
        assert!(
            !String::from_utf8_lossy(&rest).contains(" 200 "),
            "{rest:?}"
        );
    }
}

#[tokio::test]
async fn a_head_that_comes_byte_by_byte_has_no_more_time_than_any_other() {
    let limits = ServeLimits {
        header_timeout: Duration::from_millis(300),
        ..ServeLimits::default()
    };
    let server = Server::start(who(), limits).await;
    let (mut read, mut write) = net::connect(&server.address).await.unwrap().into_split();
    let mut pace = tokio::time::interval(Duration::from_millis(10));
    let trickle = async {
        write
            .write_all(b"GET / HTTP/1.1\r\nHost: a\r\nX: ")
            .await
            .unwrap();
        loop {
            pace.tick().await;
            // The connection may be closed already.
            let _ = write.write_all(b"x").await;
        }
    };
    let closed = async {
        timeout(patience(), read.read_to_end(&mut Vec::new()))
            .await
            .expect("it is closed")
    };
    tokio::select! {
        _ = closed => {}
        () = trickle => {}
    }
}

#[tokio::test]
async fn one_address_can_not_take_the_places_of_all_and_upgraded_sockets_need_none() {
    let open_from = async |server: &Server| net::connect(&server.address).await.unwrap();
    let routes = || {
        Router::new().route(
            "/ws",
            any(async |upgrade: WebSocketUpgrade| upgrade.on_upgrade(echo)),
        )
    };
    let limits = ServeLimits {
        per_address_max: 2,
        ..ServeLimits::default()
    };
    let server = Server::start(routes(), limits.clone()).await;
    let url = format!("ws://{}/ws", server.address);
    let mut upgraded = Vec::new();
    for _ in 0..3 {
        let connected = async {
            loop {
                let stream = open_from(&server).await;
                if let Ok((socket, _)) = tokio_tungstenite::client_async(&url, stream).await {
                    break socket;
                }
                tokio::task::yield_now().await;
            }
        };
        upgraded.push(
            timeout(patience(), connected)
                .await
                .expect("an upgraded socket gives its place back"),
        );
    }
    let refused = async {
        let mut silent = Vec::new();
        loop {
            let mut stream = open_from(&server).await;
            let mut answer = Vec::new();
            if timeout(NOW, stream.read_to_end(&mut answer)).await.is_ok() {
                break String::from_utf8(answer).unwrap();
            }
            silent.push(stream);
        }
    };
    let answer = timeout(patience(), refused)
        .await
        .expect("there are two places");
    assert!(answer.starts_with("HTTP/1.1 429 "), "{answer}");

    let proxies = Proxies {
        trusted: ["127.0.0.1".parse().unwrap()].into(),
        proxy_protocol: false,
    };
    let server = Server::start(who(), ServeLimits { proxies, ..limits }).await;
    let _silent = [
        open_from(&server).await,
        open_from(&server).await,
        open_from(&server).await,
    ];
    assert_eq!(
        get_from(&Client::new(), &server.url("/"), patience())
            .await
            .unwrap()
            .status,
        200
    );
}

#[tokio::test]
async fn an_idle_connection_outlives_the_time_for_a_head_and_a_slow_head_does_not() {
    let limits = ServeLimits {
        header_timeout: NOW,
        idle_timeout: patience() * 2,
        ..ServeLimits::default()
    };
    let server = Server::start(who(), limits).await;
    let ask = async |stream: &mut Stream| {
        stream
            .write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            .await
            .unwrap();
        let mut answer = [0; 512];
        let length = timeout(patience(), stream.read(&mut answer))
            .await
            .unwrap()
            .unwrap();
        String::from_utf8_lossy(&answer[..length]).into_owned()
    };
    let connect = async || net::connect(&server.address).await.unwrap();
    let mut pooled = connect().await;
    let mut unused = connect().await;
    let mut slow = connect().await;
    for stream in [&mut pooled, &mut slow] {
        assert!(ask(stream).await.starts_with("HTTP/1.1 200"));
    }
    // By the time the server closes `slow`, the time for a head has passed for the others, too.
    slow.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
    let _ = timeout(patience(), slow.read_to_end(&mut Vec::new()))
        .await
        .expect("a slow head is closed");
    for stream in [&mut pooled, &mut unused] {
        assert!(
            ask(stream).await.starts_with("HTTP/1.1 200"),
            "an idle connection takes requests"
        );
    }

    let limits = ServeLimits {
        idle_timeout: NOW,
        ..ServeLimits::default()
    };
    let server = Server::start(who(), limits).await;
    let mut silent = net::connect(&server.address).await.unwrap();
    assert!(ask(&mut silent).await.starts_with("HTTP/1.1 200"));
    let closed = timeout(patience(), silent.read(&mut [0; 8]))
        .await
        .expect("silence has a limit");
    assert_eq!(closed.unwrap_or(0), 0);
}
