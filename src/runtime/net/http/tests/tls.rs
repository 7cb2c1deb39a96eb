//! Tests of the client over TLS, with their own authorities and certificates.

use std::io::Write;

use rcgen::{CertificateParams, date_time_ymd};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use super::authority::{Authority, acceptor};
use super::{Client, ClientError, get_from, patience};
use crate::net::Listener;
use crate::net::http::{Authorities, AuthoritiesError};

fn file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

/// Starts a server with a certificate for `name`, which answers one request per connection.
async fn serve(
    authority: &Authority,
    name: &str,
    change: impl FnOnce(&mut CertificateParams),
) -> (String, JoinSet<()>) {
    serve_with(authority.acceptor(name, change)).await
}

async fn serve_with(acceptor: tokio_rustls::TlsAcceptor) -> (String, JoinSet<()>) {
    let listener = Listener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/", listener.address());
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        loop {
            let (stream, _) = listener.accept().await;
            // A client that refuses the certificate closes the connection.
            let Ok(mut stream) = acceptor.accept(stream).await else {
                continue;
            };
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                if stream.read_buf(&mut request).await.unwrap_or(0) == 0 {
                    break;
                }
            }
            let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello";
            let _ = stream.write_all(answer).await;
            let _ = stream.shutdown().await;
        }
    });
    (url, tasks)
}

#[tokio::test]
async fn a_self_signed_server_with_only_p384_is_reached_if_its_certificate_is_named() {
    for (names, common_name, year, expected) in [
        (&["127.0.0.1"][..], "server", 3000, "hello"),
        (&[], "127.0.0.1", 3000, "hello"),
        (
            &["example.com"],
            "127.0.0.1",
            3000,
            "not for 127.0.0.1, but for example.com",
        ),
        (&["127.0.0.1"], "server", 2001, "has expired"),
    ] {
        let mut params =
            CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>())
                .unwrap();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, common_name);
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(year, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let [named, stranger] = [certificate.pem(), Authority::new("other").pem()]
            .map(|pem| Client::trusting(Authorities::read(file(&pem).path()).unwrap()));
        let (url, _server) = serve_with(acceptor(
            certificate,
            &key,
            Some(rustls::crypto::ring::kx_group::SECP384R1),
        ))
        .await;
        let answer = get_from(&named, &url, patience()).await;
        let text = answer.map_or_else(
            |error| error.to_string(),
            |answer| format!("{:?}", answer.body),
        );
        assert!(text.contains(expected), "{text}");
        get_from(&stranger, &url, patience()).await.unwrap_err();
    }
}

#[tokio::test]
async fn a_certificate_is_checked_and_what_is_wrong_with_it_is_told() {
    let [trusted, stranger, impostor] = ["trusted", "stranger", "trusted"].map(Authority::new);
    let client = Client::trusting(Authorities::read(file(&trusted.pem()).path()).unwrap());
    let (url, _good) = serve(&trusted, "127.0.0.1", |_| {}).await;
    for _ in 0..2 {
        assert_eq!(
            get_from(&client, &url, patience()).await.unwrap().body,
            "hello"
        );
    }
    let refused = async |url: &str| {
        let error = get_from(&client, url, patience()).await.unwrap_err();
        assert!(
            matches!(error, ClientError::Connect { .. }) && error.not_sent(),
            "{error}"
        );
        error.to_string()
    };
    let (url, _unknown) = serve(&stranger, "127.0.0.1", |_| {}).await;
    let why = refused(&url).await;
    assert!(
        why.contains("untrusted issuer") && why.contains("--ca-file"),
        "{why}"
    );
    let (url, _forged) = serve(&impostor, "127.0.0.1", |_| {}).await;
    assert!(
        refused(&url)
            .await
            .contains("not signed by the authority that it names")
    );
    let (url, _other) = serve(&trusted, "example.com", |_| {}).await;
    let why = refused(&url).await;
    assert!(
        why.contains("not for 127.0.0.1, but for") && why.contains("example.com"),
        "{why}"
    );
    let (url, _old) = serve(&trusted, "127.0.0.1", |params| {
        params.not_after = date_time_ymd(2001, 1, 1)
    })
    .await;
    assert!(refused(&url).await.contains("has expired"));
    let (url, _early) = serve(&trusted, "127.0.0.1", |params| {
        params.not_before = date_time_ymd(4000, 1, 1)
    })
    .await;
    assert!(refused(&url).await.contains("not valid yet"));
    let plain = super::Server::start(super::who(), super::ServeLimits::default()).await;
    let why = refused(&format!("https://{}/", plain.address)).await;
    assert!(why.contains("does not speak TLS"), "{why}");
}

#[test]
fn a_file_of_authorities_holds_certificates_or_is_refused() {
    let of = |text: &str| Authorities::read(file(text).path()).unwrap_err();
    assert!(matches!(of("nothing"), AuthoritiesError::Empty { .. }));
    let nonsense = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    assert!(matches!(
        of(nonsense),
        AuthoritiesError::Certificate { nth: 1, .. }
    ));
    assert!(matches!(
        of("-----BEGIN CERTIFICATE-----\nAAAA"),
        AuthoritiesError::Read { .. }
    ));
    assert!(matches!(
        Authorities::read("missing".as_ref()),
        Err(AuthoritiesError::Read { .. })
    ));
}
