//! Fields, parameters and lists with which a caller means to narrow a request.

use serde_json::{Value, json};

use super::assert_refused;
use crate::harness::{Cluster, Socket, reserve_port};
use crate::session_streams::process::Stream;

/// Name that no route knows, and that resembles none.
const UNKNOWN: &str = "only_for";

/// Routes with a method of writes that change and send nothing.
const READS: [&str; 1] = ["POST /v1/users:lookup"];

/// Routes whose body is the data of the caller, or no JSON.
const FREE_BODIES: [&str; 3] = [
    "PUT /v1/connections/{id}/meta",
    "PATCH /v1/connections/{id}/meta",
    "POST /v1/message-store/restore",
];

/// Fields whose value is the data of the caller.
const FREE_FIELDS: [&str; 3] = ["data", "meta", "headers"];

/// Own routes that change or send something, each with the example of its body.
async fn writes(cluster: &Cluster) -> Vec<(String, Value)> {
    let description = cluster.granted("GET /v1/openapi.json", Value::Null).await;

    let mut writes = Vec::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let route = format!("{} {path}", method.to_uppercase());
            let is_read = matches!(&**method, "get" | "head") || READS.contains(&&*route);
            if !is_read && path.starts_with("/v1/") {
                let example = &operation["requestBody"]["content"]["application/json"]["example"];
                writes.push((route, example.clone()));
            }
        }
    }
    writes
}

/// Replaces the addresses in an example, so that an accepted request reaches no other host.
fn redirect(example: &mut Value, address: &str) {
    for (name, value) in example.as_object_mut().into_iter().flatten() {
        if name.ends_with("url") {
            *value = json!(format!("http://{address}/"));
        } else if name == "peer" {
            *value = json!(address);
        }
    }
    for nested in example.as_array_mut().into_iter().flatten() {
        redirect(nested, address);
    }
    for (_, nested) in example.as_object_mut().into_iter().flatten() {
        redirect(nested, address);
    }
}

/// Copies of a body with the unknown field: at its top, and in the first object of each list.
fn with_unknown_field(example: &Value) -> Vec<Value> {
    let mut places = vec![String::new()];
    for (name, value) in example.as_object().into_iter().flatten() {
        if value[0].is_object() && !FREE_FIELDS.contains(&name.as_str()) {
            places.push(format!("/{name}/0"));
        }
    }

    let widen = |place: String| {
        let mut body = example.clone();
        body.pointer_mut(&place).unwrap()[UNKNOWN] = json!("bob");
        body
    };
    places.into_iter().map(widen).collect()
}

/// Client of ann in the topic `news`, which has two stored messages.
async fn start() -> (Cluster, Socket) {
    let cluster = Cluster::start(1, 1).await;
    let rule = json!({ "topics": ["news"], "users": ["ann"] });
    cluster.granted("PUT /v1/message-rules/news", rule).await;
    for n in 0..2 {
        let push = json!({ "data": n });
        cluster.granted("POST /v1/topics/news/push", push).await;
    }

    let mut ann = Socket::open(cluster.gateway("gw-1"), "/ws?user=ann&topics=news").await;
    ann.welcome().await;
    (cluster, ann)
}

/// Asserts that ann is still connected and has got nothing, and that the messages are there.
async fn assert_untouched(cluster: &Cluster, ann: &mut Socket) {
    assert_eq!(cluster.stored_in("news").await, 2);

    let push = json!({ "data": "first" });
    cluster.granted("POST /v1/users/ann/push", push).await;
    assert_eq!(ann.expect_push().await, "first");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_write_of_the_catalogue_refuses_an_unknown_name_and_a_condition() {
    let (cluster, mut ann) = start().await;
    let port = reserve_port();
    let writes = writes(&cluster).await;
    assert!(writes.len() > 40, "{writes:?}");

    for (route, mut example) in writes {
        redirect(&mut example, &port.address().to_string());
        let (method, path) = route.split_once(' ').unwrap();
        let id = match path.split('/').nth(2).unwrap() {
            "connections" => &ann.id,
            "gateways" => "gw-1",
            _ => "1",
        };
        let path = path
            .replace("{id}", id)
            .replace("{user}", "ann")
            .replace("{topic}", "news")
            .replace("{name}", "news")
            .replace("{session}", "s-1");

        let narrowed = format!("{path}?{UNKNOWN}=bob");
        let condition = [("if-unmodified-since", "Sat, 01 Jan 2000 00:00:00 GMT")];
        let mut attempts = vec![
            (&narrowed, &[][..], example.clone(), UNKNOWN),
            (&path, &condition, example.clone(), "If-Unmodified-Since"),
        ];
        if !FREE_BODIES.contains(&&*route) {
            let bodies = with_unknown_field(&example).into_iter();
            attempts.extend(bodies.map(|body| (&path, &[][..], body, UNKNOWN)));
        }

        for (path, headers, body, name) in attempts {
            for api in cluster.apis() {
                println!("{method} {api}{path} {body}");
                let body = (!body.is_null()).then_some(&body);
                let answer = cluster
                    .http
                    .send(method.parse().unwrap(), &api, path, headers, body);
                assert_refused(&answer.await.unwrap(), 400, name);
            }
        }
    }
    assert_untouched(&cluster, &mut ann).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_field_of_another_route_or_an_empty_list_widens_nothing() {
    let (cluster, mut ann) = start().await;
    let item = json!({ "user": "ann", "data": 1 });

    for (request, body, name) in [
        (
            "DELETE /v1/topics/news/messages?since=1",
            Value::Null,
            "since",
        ),
        (
            "DELETE /v1/topics/news/messages",
            json!({ "since": 1 }),
            "since",
        ),
        (
            "POST /v1/broadcast",
            json!({ "data": 1, "topic": "a" }),
            "topic",
        ),
        (
            "POST /v1/broadcast",
            json!({ "data": 1, "users": ["bob"] }),
            "users",
        ),
        ("POST /v1/broadcast?topic=a", json!({ "data": 1 }), "topic"),
        (
            "POST /v1/broadcast",
            json!({ "data": 1, "devices": [] }),
            "devices",
        ),
        (
            "POST /v1/users/ann/push",
            json!({ "data": 1, "devices": [] }),
            "devices",
        ),
        (
            "POST /v1/users/ann/push",
            json!({ "data": 1, "devices": null }),
            "devices",
        ),
        (
            "POST /v1/topics/news/push",
            json!({ "data": 1, "devices": [] }),
            "devices",
        ),
        (
            "POST /v1/users/ann/call",
            json!({ "event": "e", "devices": [] }),
            "devices",
        ),
        (
            "POST /v1/users/ann/disconnect",
            json!({ "devices": [] }),
            "devices",
        ),
        (
            "POST /v1/push:batch",
            json!({ "items": [], "independent": [item] }),
            "exactly one",
        ),
        (
            "POST /v1/keys",
            json!({ "name": "k", "roles": ["push"], "users": [] }),
            "users",
        ),
    ] {
        assert_refused(&cluster.attempt(request, body).await, 400, name);
    }

    let mut stream = Stream::start(&cluster, "gw-1", "chat").await;
    for (body, name) in [
        (json!({ "all": true, "data": 1, "users": ["bob"] }), "users"),
        (
            json!({ "user": "ann", "data": 1, "devices": [] }),
            "devices",
        ),
        (json!({ "topics": [], "data": 1 }), "topics"),
    ] {
        let (status, refusal) = stream.request("push", body).await;
        assert!(
            status == 400 && refusal.to_string().contains(name),
            "{refusal}"
        );
    }

    let publish = json!({ "type": "publish", "id": 1, "topic": "news", "data": 1, "to": "bob" });
    ann.send(publish).await;
    let refusal = ann.frame("error").await;
    assert!(
        refusal.to_string().contains("unknown field `to`"),
        "{refusal}"
    );

    assert_untouched(&cluster, &mut ann).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_routes_of_goim_ignore_unknown_parameters_as_goim_does() {
    let (cluster, mut ann) = start().await;

    let push = "POST /goim/push/all?operation=1&trace=7";
    assert_eq!(cluster.granted(push, json!("hello")).await["code"], 0);
    ann.frame("push").await;
}
