//! No event and no list of an app names the servers, users or topics of another one.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{call, catch_up, create_app, expect};
use crate::harness::{Cluster, Http, eventually, in_time};
use crate::session_streams::process::Stream;
use crate::webhooks::Receiver;

const TYPES: [&str; 15] = [
    "user.online",
    "user.offline",
    "connection.opened",
    "connection.closed",
    "meta.changed",
    "topic.joined",
    "topic.left",
    "gateway.up",
    "gateway.down",
    "gateway.draining",
    "gateway.undrained",
    "member.joined",
    "member.left",
    "topic.occupied",
    "topic.vacated",
];

/// Routes that are no lists of an app: two streams, and the public metrics of the process.
const NO_LISTS: [&str; 3] = ["/v1/watch", "/v1/sessions:stream", "/metrics"];

/// App with one server. Its host, user, topic and rule all have the name `mark`.
struct Owner {
    mark: &'static str,
    /// Name of the server in the directory.
    server: String,
    http: Http,
    receiver: Receiver,
}

impl Owner {
    async fn create(cluster: &Cluster, app: Option<&str>, mark: &'static str) -> Self {
        let http = match app {
            Some(app) => create_app(cluster, app).await,
            None => cluster.http.clone(),
        };
        let api = &cluster.node(1).api();
        let rule = format!("PUT /v1/member-rules/{mark}");
        let rooms = json!({ "topics": ["*"], "grace_ms": 0 });
        expect(200, call(&http, api, &rule, rooms).await);

        let receiver = Receiver::start("secret").await;
        let webhook = json!({ "url": receiver.url, "secret": "secret", "types": TYPES });
        expect(201, http.post(api, "/v1/webhooks", webhook).await);

        let server = app.map_or(mark.to_owned(), |app| format!("{app}:{mark}"));
        Self {
            mark,
            server,
            http,
            receiver,
        }
    }

    /// Starts the server with a member of a room, and drains it.
    async fn start_server(&self, cluster: &Cluster) -> Stream {
        let mark = self.mark;
        let api = &cluster.gateway("gw-1").api();
        let stream = Stream::try_open(api, self.http.key()).await.unwrap();
        let mut stream = stream.attached(mark, 1, None).await;

        let connections = stream.register(&[mark], &[mark]).await;
        let join = json!({ "op": "join_member", "topic": mark, "user": mark });
        stream.sync(json!({ "seq": 2, "ops": [join] })).await;
        let meta = format!(
            "PUT /v1/connections/{}/meta",
            connections[0].as_str().unwrap()
        );
        expect(
            200,
            call(&self.http, api, &meta, json!({ "by": mark })).await,
        );

        let drain = format!("/v1/gateways/{}/drain", self.server);
        for method in ["POST", "DELETE", "POST"] {
            let body = json!({});
            let sent = cluster
                .http
                .send(method.parse().unwrap(), api, &drain, &[], Some(&body));
            let answer = sent.await.unwrap();
            assert!(answer.status < 300, "{method}: {}", answer.body);
        }
        stream
    }

    /// Key that reads in the app. The administrator of the default app may see all apps.
    fn reader<'a>(&'a self, default_reader: &'a Http) -> &'a Http {
        if self.is_default() {
            default_reader
        } else {
            &self.http
        }
    }

    fn is_default(&self) -> bool {
        self.server == self.mark
    }

    #[track_caller]
    fn assert_own(&self, owners: &[Self], source: &str, text: &str) {
        for other in owners.iter().filter(|other| other.mark != self.mark) {
            assert!(
                !text.contains(other.mark),
                "{}, {source}: {text}",
                self.mark
            );
        }
    }

    #[track_caller]
    fn assert_all_types_are_own(&self, owners: &[Self], source: &str, events: &[Value]) {
        self.assert_own(owners, source, &json!(events).to_string());

        let own = events
            .iter()
            .filter(|event| event.to_string().contains(self.mark));
        let types: BTreeSet<_> = own.filter_map(|event| event["type"].as_str()).collect();
        assert_eq!(types, TYPES.into(), "{}, {source}", self.mark);
    }
}

/// All events that a key gets with these further parameters, up to the end of the test.
async fn events(http: &Http, api: &str, parameters: &str) -> Vec<Value> {
    let types = TYPES.join(",");
    let path = format!("/v1/watch?from_revision=0&types={types}{parameters}");
    let mut watch = http.lines(api, &path).await;
    let mut events: Vec<Value> = Vec::new();
    while !events.iter().any(is_last_event) {
        let line = in_time("an event", watch.line()).await.unwrap().unwrap();
        events.push(serde_json::from_slice(&line).unwrap());
    }
    events
}

/// Whether an event is the drain of the shared gateway, with which the test ends.
fn is_last_event(event: &Value) -> bool {
    event["type"] == "gateway.draining" && event["gateway"] == "gw-2"
}

/// Reads every list of the API's description as each app.
async fn check_lists(cluster: &Cluster, owners: &[Owner], default_reader: &Http) {
    let api = cluster.node(1).api();
    let description = cluster.http.get(&api, "/v1/openapi.json");
    let paths = description.await.body["paths"].take();
    let paths = paths.as_object().unwrap().iter();
    let lists: Vec<_> = paths
        .filter(|(path, methods)| methods["get"].is_object() && !NO_LISTS.contains(&path.as_str()))
        .map(|(path, _)| path)
        .collect();
    assert!(lists.len() > 30, "{lists:?}");

    for (api, owner) in cluster
        .apis()
        .iter()
        .flat_map(|api| owners.iter().map(move |it| (api, it)))
    {
        let http = owner.reader(default_reader);
        let mut own = 0;
        for path in &lists {
            // These cover all apps, for a key that belongs to none.
            if owner.is_default() && ["/v1/servers", "/v1/diagnosis"].contains(&path.as_str()) {
                continue;
            }

            let names = ["{user}", "{topic}", "{name}", "{id}"].iter();
            let path = names.fold((*path).clone(), |path, name| path.replace(name, owner.mark));
            let text = http.get(api, &path).await.body.to_string();
            owner.assert_own(owners, &path, &text);
            own += usize::from(text.contains(owner.mark));
        }
        assert!(own > 5, "{}: {own}", owner.mark);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_event_and_every_list_of_an_app_has_only_its_own_names() {
    let cluster = super::start_for_apps(2).await;
    let reader = cluster.create_key("reader", &["read", "control"]).await;
    let mut owners = Vec::new();
    for (app, mark) in [
        (None, "aardvark"),
        (Some("shop"), "bandicoot"),
        (Some("shop2"), "capybara"),
    ] {
        owners.push(Owner::create(&cluster, app, mark).await);
    }

    let mut streams = Vec::new();
    for owner in &owners {
        streams.push(owner.start_server(&cluster).await);
    }
    catch_up(&cluster).await;
    check_lists(&cluster, &owners, &reader).await;

    let api = &cluster.node(1).api();
    for (owner, stream) in owners.iter().zip(streams) {
        let end = format!("DELETE /v1/sessions/{}", stream.session);
        call(&cluster.http, api, &end, Value::Null).await;
        eventually("the room is vacated", async || {
            let path = format!("/v1/topics/{}/users", owner.mark);
            (owner.http.get(api, &path).await.body["users"] == json!([])).then_some(())
        })
        .await;
    }
    check_lists(&cluster, &owners, &reader).await;

    let drained = cluster.http.post(api, "/v1/gateways/gw-2/drain", json!({}));
    assert!(drained.await.status < 300);
    for api in [api, &cluster.gateway("gw-1").api()] {
        let of_all_apps = events(&cluster.http, api, "").await;
        for owner in &owners {
            let is_named = |event: &Value| event["gateway"] == owner.server;
            assert!(of_all_apps.iter().any(is_named), "{}", owner.server);
        }

        let selected = events(&cluster.http, api, "&app=default").await;
        owners[0].assert_all_types_are_own(&owners, api, &selected);
    }

    for owner in &owners {
        for api in [api, &cluster.gateway("gw-1").api()] {
            let watched = events(owner.reader(&reader), api, "").await;
            owner.assert_all_types_are_own(&owners, api, &watched);
        }

        // Events of different users and topics may overtake each other.
        let posted = eventually("the webhook has all events", async || {
            let events = owner.receiver.first_copies();
            let has = |kind: &&str| events.iter().any(|event| event["type"] == **kind);
            (TYPES.iter().all(has) && events.iter().any(is_last_event)).then_some(events)
        });
        owner.assert_all_types_are_own(&owners, "webhook", &posted.await);
    }
}
