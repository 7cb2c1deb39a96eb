//! Apps as tenants: two apps and the default one have users and topics with equal names.

mod removal;
mod routes;
mod servers;
mod shares;
mod sockets;
mod takeovers;

use serde_json::{Value, json};

use crate::harness::{Answer, Cluster, Http, Socket};

/// Stored name of the user `alice` of the app `shop`, as text and in a URL.
const STORED: &str = "\u{1f}shop\u{1f}alice";
const STORED_IN_URL: &str = "%1Fshop%1Falice";

/// App with a service, and with a client of `alice` in the topic `live://1`.
struct Tenant {
    app: &'static str,
    http: Http,
    alice: Socket,
}

/// Creates an app that admits clients without tokens, and returns a service with all its rights.
pub async fn create_app(cluster: &Cluster, id: &str) -> Http {
    let api = cluster.node(1).api();
    let app = json!({ "id": id, "clients_without_token": true });
    expect(201, call(&cluster.http, &api, "POST /v1/apps", app).await);
    let key = json!({ "name": "service", "roles": ["admin"], "app": id });
    let created = expect(201, call(&cluster.http, &api, "POST /v1/keys", key).await);
    assert_eq!(
        (&created["name"], &created["app"]),
        (&json!("service"), &json!(id))
    );
    catch_up(cluster).await;
    cluster.http.with_key(created["key"].as_str().unwrap())
}

/// Makes every process show all changes so far.
async fn catch_up(cluster: &Cluster) {
    for api in cluster.apis() {
        cluster.user(&api, "nobody").await;
    }
}

/// Secured node with gateways, whose apps may post to the receivers of a test.
async fn start_for_apps(gateways: u64) -> Cluster {
    let mut cluster = Cluster::secured(1);
    cluster.set("SWITCHBOARD_CALLBACK_ALLOW", "127.0.0.0/8");
    cluster.start_all(&[], gateways).await;
    cluster.wait_for_key(&cluster.http).await;
    cluster
}

async fn start() -> (Cluster, Vec<Tenant>) {
    let cluster = start_for_apps(1).await;
    let mut tenants = Vec::new();
    // One id is the beginning of another.
    for app in ["default", "shop", "shop2"] {
        let http = if app == "default" {
            cluster.http.clone()
        } else {
            create_app(&cluster, app).await
        };
        tenants.push(Tenant {
            app,
            http,
            alice: connect(&cluster, app).await,
        });
    }
    (cluster, tenants)
}

async fn connect(cluster: &Cluster, app: &str) -> Socket {
    let socket = cluster
        .connect(
            "gw-1",
            &format!("alice&app={app}&topics=live://1&calls=true"),
        )
        .await;
    assert_eq!(socket.greeting["user"], "alice");
    socket
}

/// Sends a request such as `GET /v1/stats`. All requests have the same idempotency key.
async fn call(http: &Http, api: &str, request: &str, body: Value) -> Answer {
    let (method, path) = request.split_once(' ').unwrap();
    let body = Some(&body).filter(|body| !body.is_null());
    http.send(
        method.parse().unwrap(),
        api,
        path,
        &[("idempotency-key", api)],
        body,
    )
    .await
    .unwrap()
}

/// Checks the status of an answer, and that its body shows no stored name.
#[track_caller]
fn expect(status: u16, answer: Answer) -> Value {
    assert_eq!(answer.status, status, "{}", answer.body);
    assert!(
        !answer.body.to_string().contains("\\u001f"),
        "{}",
        answer.body
    );
    answer.body
}

/// One field of all objects in a list.
fn column(list: &Value, field: &str) -> Value {
    list.as_array()
        .unwrap()
        .iter()
        .map(|row| row[field].clone())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_admin_of_the_default_app_selects_another_one() {
    let (cluster, tenants) = start().await;
    let (admin, shop, reader) = (
        &cluster.http,
        &tenants[1],
        cluster.create_key("service", &["read"]).await,
    );
    for api in cluster.apis() {
        let by_header = async |path| {
            admin
                .send(
                    "GET".parse().unwrap(),
                    &api,
                    path,
                    &[("switchboard-app", "shop")],
                    None,
                )
                .await
                .unwrap()
        };
        for answer in [
            admin.get(&api, "/v1/connections?app=shop").await,
            by_header("/v1/connections").await,
        ] {
            assert_eq!(
                column(&expect(200, answer)["connections"], "id"),
                json!([shop.alice.id])
            );
        }
        expect(400, by_header("/v1/stats?app=shop2").await);
        for (http, query, status) in [
            (admin, "app=none", 404),
            (admin, "app=", 400),
            (admin, "app=a%1Fb", 400),
            (&reader, "app=default", 200),
            (&reader, "app=shop", 403),
            (&reader, "app=none", 403),
            (&shop.http, "app=shop", 200),
            (&shop.http, "app=default", 403),
            (&shop.http, "all_apps=true", 403),
        ] {
            expect(status, http.get(&api, &format!("/v1/stats?{query}")).await);
        }
        for path in ["/v1/gateways", "/v1/stats?all_apps=true"] {
            assert_eq!(
                reader.get(&api, path).await.body["gateways"][0]["connections"],
                3,
                "{path}"
            );
        }
    }
    let api = cluster.gateway("gw-1").api();
    expect(
        201,
        admin
            .post(&api, "/v1/apps", json!({ "id": "off", "enabled": false }))
            .await,
    );
    expect(403, admin.get(&api, "/v1/stats?app=off").await);
    for (app, role, status) in [
        ("none", "read", 404),
        ("shop", "gateway", 201),
        ("off", "read", 201),
    ] {
        expect(
            status,
            admin
                .post(
                    &api,
                    "/v1/keys",
                    json!({ "name": role, "roles": [role], "app": app }),
                )
                .await,
        );
    }
    let limited = json!({ "name": "k", "roles": ["read"], "users": ["a*"] });
    let limited = admin.with_key(
        admin.post(&api, "/v1/keys?app=shop", limited).await.body["key"]
            .as_str()
            .unwrap(),
    );
    for (path, status) in [
        ("/v1/users/alice", 200),
        ("/v1/users/bob", 403),
        ("/v1/watch", 403),
    ] {
        expect(status, limited.get(&api, path).await);
    }
    expect(
        204,
        call(admin, &api, "DELETE /v1/apps/shop", Value::Null).await,
    );
    catch_up(&cluster).await;
    expect(401, shop.http.get(&api, "/v1/stats").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_and_the_sdk_select_an_app() {
    let (cluster, mut tenants) = start().await;
    let (api, alice) = (cluster.gateway("gw-1").api(), &mut tenants[1].alice);
    let sdk = switchboard_client::Client::builder(&api)
        .key(cluster.http.key().unwrap())
        .app("shop")
        .build()
        .unwrap();
    assert_eq!(sdk.user("alice").await.unwrap().connections[0].id, alice.id);
    for (words, shown) in [
        ("whereis alice", &*alice.id),
        ("history alice", &alice.id),
        ("topics", "live://1"),
        ("status", "3 connections"),
        ("keys create chat --role read", "swk_"),
        ("keys", "shop/chat"),
        ("keys revoke chat", "revoked"),
        ("kick alice", "1"),
        ("audit", "shop/alice"),
    ] {
        let done = cluster
            .verb(
                &words
                    .split(' ')
                    .chain(["--app", "shop", "--api", &api])
                    .collect::<Vec<_>>(),
            )
            .await;
        assert!(
            done.code == 0 && done.out.contains(shown) && !done.out.contains("shop2"),
            "{words}: {done:?}"
        );
    }
    alice.expect_close(4003).await;
}
