//! Tokens, keys, apps, certificates and signatures.

use axum::http::StatusCode;
use serde_json::{Value, json};
use switchboard_runtime::signature::Signer;
use switchboard_test_kit::{Authority, TlsClient};

use super::driver::{Driver, bytes, settings};
use super::inbox::{Inbox, Request};
use super::{assert_has, cached, connect};
use crate::harness::packages::run;
use crate::harness::{Cluster, Http, Socket, eventually};

const SECRET: &str = "a secret of more than thirty-two bytes, with ü";

/// Script that writes a private and a public key of each type that gateways accept.
const WRITE_KEYS: &str = "node -e \"for (const [name, type] of Object.entries({
        rsa: 'rsa', 'P-256': 'ec', 'P-384': 'ec', ed25519: 'ed25519',
    })) {
        const { privateKey, publicKey } = crypto.generateKeyPairSync(type, { modulusLength: 2048, namedCurve: name });
        fs.writeFileSync(name + '.key', privateKey.export({ type: 'pkcs8', format: 'pem' }));
        fs.writeFileSync(name + '.pem', publicKey.export({ type: 'spki', format: 'pem' }));
    }\"";

const APP_SECRET: &str = "secret-of-the-shop-with-more-than-32-bytes";

const KEY_TYPES: [&str; 4] = ["rsa", "P-256", "P-384", "ed25519"];

async fn open(cluster: &Cluster, token: &Value) -> Option<Socket> {
    let path = format!("/ws?token={}", token.as_str().unwrap());
    let mut socket = Socket::try_open(cluster.gateway("gw-1"), &path)
        .await
        .ok()?;
    socket.welcome().await;
    Some(socket)
}

/// Whether the gateway lets the client subscribe.
async fn may_subscribe(socket: &mut Socket, topic: &str, token: Option<&Value>) -> bool {
    socket
        .send(json!({ "type": "subscribe", "id": 1, "topics": [topic], "token": token }))
        .await;
    let answer = socket.next().await.unwrap();
    assert!(
        answer["type"] == "ok" || answer["code"] == "forbidden",
        "{answer}"
    );
    answer["type"] == "ok"
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_accepts_tokens_with_their_rights() {
    let Some([node, python, _]) = Driver::all().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    run(WRITE_KEYS, cluster.data()).await;
    cluster.set_file(
        "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE",
        "secret",
        SECRET,
    );
    let files = KEY_TYPES.map(|name| {
        format!(
            "--client-token-public-key-file={}",
            cluster.file(&format!("{name}.pem")).display()
        )
    });
    let names = [
        "--client-token-audience=chat",
        "--client-token-issuer=login",
    ];
    cluster
        .start_gateway_with(
            "gw-1",
            &files
                .iter()
                .map(String::as_str)
                .chain(names)
                .collect::<Vec<_>>(),
        )
        .await;
    cluster.wait_ready().await;

    for mut driver in [node, python] {
        for name in KEY_TYPES {
            let key = std::fs::read_to_string(cluster.file(&format!("{name}.key"))).unwrap();
            driver
                .call_with(
                    "signer.new",
                    json!([]),
                    json!({ "private_key": key, "audience": "chat", "issuer": "login" }),
                )
                .await;
            let token = driver.call("signer.connection", json!([name])).await;
            assert!(
                open(&cluster, &token).await.is_some(),
                "{}: {name}",
                driver.name
            );
        }
        assert_eq!(
            driver
                .refusal("signer.new", json!([]), json!({ "secret": "short" }))
                .await,
            "argument"
        );
        driver
            .call_with(
                "signer.new",
                json!([]),
                json!({ "secret": SECRET, "audience": "chat", "issuer": "login" }),
            )
            .await;
        let expired = driver
            .call_with(
                "signer.connection",
                json!(["alice"]),
                json!({ "ttl_ms": -60_000 }),
            )
            .await;
        assert!(open(&cluster, &expired).await.is_none());
        use_rights(&cluster, &mut driver).await;
    }
}

async fn use_rights(cluster: &Cluster, driver: &mut Driver) {
    let user = format!("Zoë/{}", driver.name);
    let rights = json!({ "topics": ["in:{user}"], "subscribe": ["room:*"], "publish": ["room:7"], "device": "ios", "meta": { "plan": "pro" } });
    let mut socket = open(
        cluster,
        &driver
            .call_with("signer.connection", json!([user]), rights)
            .await,
    )
    .await
    .unwrap();
    driver.use_apis(&cluster.apis()).await;
    let connection = driver.call("service.connection", json!([socket.id])).await;
    assert_has(
        &connection,
        &json!({ "user": user, "device": "ios", "meta": { "plan": "pro" } }),
    );
    driver
        .call("service.push_to_topic", json!([format!("in:{user}"), 1]))
        .await;
    assert_eq!(socket.expect_push().await, 1);
    assert!(may_subscribe(&mut socket, "room:7", None).await);
    for (topic, answer) in [("room:7", "ok"), ("room:8", "error")] {
        socket
            .send(json!({ "type": "publish", "id": 1, "topic": topic }))
            .await;
        socket.frame(answer).await;
    }

    socket
        .send(json!({ "type": "status", "id": 1, "data": "away" }))
        .await;
    assert_eq!(socket.frame("error").await["code"], "forbidden");

    let topic = r"dm:\*";
    let token = driver
        .call("signer.subscription", json!([user, topic]))
        .await;
    assert!(!may_subscribe(&mut socket, topic, None).await);
    for other in [r"dm:\7", "dm:*"] {
        assert!(
            !may_subscribe(&mut socket, other, Some(&token)).await,
            "the name is no pattern"
        );
    }
    assert!(may_subscribe(&mut socket, topic, Some(&token)).await);
    assert!(
        open(cluster, &token).await.is_none(),
        "a token for one topic opens no connection"
    );
}

/// Cluster with keys, client tokens and the app `shop`, whose node has a certificate.
async fn secured_cluster(authority: &Authority) -> Cluster {
    let mut cluster = Cluster::secured(1);
    let plain = cluster.environment.clone();
    let [chain, key] = ["api.pem", "api.key"].map(|name| cluster.file(name));
    authority
        .issue(&[cluster.peer(1).split(':').next().unwrap().to_owned()])
        .write(&chain, &key)
        .unwrap();
    let files = [
        ("SWITCHBOARD_TLS_CERT_FILE", chain),
        ("SWITCHBOARD_TLS_KEY_FILE", key),
    ];
    cluster
        .environment
        .extend(files.map(|(name, path)| (name.to_owned(), path.display().to_string())));
    cluster.http = Http::trusting(&TlsClient::trusting(&authority.pem()))
        .with_key(cluster.http.key().unwrap());
    cluster.start_all(&[], 0).await;
    cluster.wait_for_key(&cluster.http).await;
    assert_eq!(
        cluster
            .http
            .post(
                &cluster.node(1).api(),
                "/v1/apps",
                json!({ "id": "shop", "secret": APP_SECRET })
            )
            .await
            .status,
        201
    );
    cluster.environment = plain;
    cluster.set_file(
        "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE",
        "secret",
        SECRET,
    );
    cluster.start_steady_gateways(1).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_needs_a_trusted_authority_and_a_key_and_stays_in_its_app() {
    let Some(drivers) = Driver::all().await else {
        return;
    };
    let authority = Authority::new("an authority of a company");
    let cluster = secured_cluster(&authority).await;
    for mut driver in drivers {
        let user = driver.name;
        driver
            .call_with(
                "signer.new",
                json!([]),
                json!({ "secret": APP_SECRET, "app": "shop" }),
            )
            .await;
        let token = driver.call("signer.connection", json!([user])).await;
        let mut socket = eventually("the gateway knows the app", async || {
            open(&cluster, &token).await
        })
        .await;

        let mut settings = settings(&[cluster.node(1).api()]);
        let mut push_with = async |name: &str, value: Value, options: Value| {
            settings[name] = value;
            driver
                .call_with("service.new", json!([]), settings.clone())
                .await;
            driver
                .try_call("service.push_to_user", json!([user, name]), options)
                .await
        };
        let untrusted = push_with("app", json!("shop"), json!({ "deadline_ms": 200 }))
            .await
            .unwrap();
        assert_eq!(untrusted["outcome"], "unavailable", "{untrusted}");
        assert_eq!(
            push_with("ca", json!(authority.pem()), json!({}))
                .await
                .unwrap_err()["code"],
            "unauthorized"
        );
        assert_eq!(
            push_with("key", json!(cluster.http.key()), cached(json!({})))
                .await
                .unwrap()["outcome"],
            "delivered"
        );
        assert_eq!(socket.expect_push().await, "key");
        assert_eq!(
            push_with("app", json!("default"), json!({})).await.unwrap()["outcome"],
            "offline"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_genuine_and_recent_webhook_requests_pass() {
    let Some([node, python, _]) = Driver::all().await else {
        return;
    };
    let (cluster, mut drivers) = (Cluster::start(1, 1).await, [node, python]);
    for (user, secret) in [("Zoë", None), ("..", Some("any text, with ü"))] {
        let mut receiver = Inbox::open().await;
        let webhook = json!({ "url": receiver.url, "user": user, "types": ["user.online"], "secret": secret });
        let webhook = cluster
            .http
            .post(&cluster.node(1).api(), "/v1/webhooks", webhook)
            .await
            .body;
        let secret = secret.or(webhook["secret"].as_str()).unwrap();
        let _socket = connect(&cluster, user).await;
        let request = receiver.next().await;
        for driver in &mut drivers {
            verify(driver, &request, secret, user).await;
        }
        request.answer(StatusCode::OK);
    }
}

async fn verify(driver: &mut Driver, request: &Request, secret: &str, user: &str) {
    let [id, time, signature] =
        ["id", "timestamp", "signature"].map(|name| request.header(&format!("webhook-{name}")));
    let arguments = |body: &[u8], time: &str, signature: &str| json!([bytes(body), { "Webhook-Id": id, "Webhook-Timestamp": time, "Webhook-Signature": signature }]);
    let genuine = arguments(&request.body, time, &format!("v1,b3RoZXI= {signature}"));
    driver.call("verifier.new", json!(["another secret"])).await;
    assert_eq!(
        driver
            .refusal("verifier.events", genuine.clone(), json!({}))
            .await,
        "signature"
    );
    driver
        .call("verifier.new", json!([["another secret", secret]]))
        .await;
    let events = driver.call("verifier.events", genuine).await;
    assert_has(&events[0], &json!({ "type": "user.online", "user": user }));

    let shifted = |seconds: i64| {
        let time = time.parse::<u64>().unwrap().strict_add_signed(seconds);
        let headers = Signer::new(secret).unwrap().sign(id, time, &request.body);
        arguments(
            &request.body,
            &time.to_string(),
            headers["webhook-signature"].to_str().unwrap(),
        )
    };
    let changed = arguments(&[&request.body[..], b" "].concat(), time, signature);
    let malformed = [
        arguments(&request.body, "soon", signature),
        arguments(&request.body, time, "v1,ü"),
        json!([bytes(b""), {}]),
    ];
    for forged in malformed
        .into_iter()
        .chain([changed, shifted(-1000), shifted(1000)])
    {
        assert_eq!(
            driver.refusal("verifier.verify", forged, json!({})).await,
            "signature"
        );
    }
    driver
        .call_with(
            "verifier.new",
            json!([secret]),
            json!({ "tolerance_ms": 2_000_000 }),
        )
        .await;
    assert_eq!(
        driver.call("verifier.verify", shifted(-1000)).await,
        request.json()
    );
}
