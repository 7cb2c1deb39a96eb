//! Global names, as in Erlang's simple_global and syn, through the Rust SDK.
//! `global_names/coverage.tsv` names a test for each row of `docs/migrate/erlang.md`.

mod failures;
mod groups;
mod manual;

use std::collections::BTreeMap;

use serde_json::json;
use switchboard_client::{
    Call, ChangeKind, Claim, ClaimError, Client, ConnectionFilter, Error, ErrorCode, Loss,
    OwnedName, Push, Registry, To, WatchItem,
};

use crate::harness::{Cluster, LEASE, effort, eventually, in_time, scaled};

impl Cluster {
    /// Client of these processes, in this order.
    fn client_of(&self, apis: &[String]) -> Client {
        Client::new(&apis.join(",")).unwrap()
    }

    /// Client of all processes.
    fn client(&self) -> Client {
        self.client_of(&self.apis())
    }

    /// Registry of a process with this name, at all gateways.
    fn registry(&self, name: &str) -> Registry {
        registry_at(&self.gateway_apis(), name)
    }

    fn gateway_apis(&self) -> String {
        let apis: Vec<_> = self
            .gateways
            .values()
            .map(|gateway| gateway.api())
            .collect();
        apis.join(",")
    }
}

fn registry_at(apis: &str, name: &str) -> Registry {
    let builder = Registry::builder(apis).name(name).lease(scaled(LEASE));
    builder.start().unwrap()
}

/// Answers messages with the name of the worker, until the name is lost.
async fn serve(mut name: OwnedName, worker: &str) -> Loss {
    while let Some(message) = name.next().await {
        message.reply(&worker).unwrap();
    }
    name.lost().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_is_registered_found_called_and_given_up() {
    let cluster = Cluster::start(1, 2).await;
    let one = cluster.registry("worker-1");
    let other = cluster.registry("worker-2");
    let cart = one.claim("cart/7").await.unwrap();
    let connection = cart.connection().to_owned();
    match other.claim("cart/7").await {
        Err(ClaimError::Taken { owner, .. }) => {
            assert_eq!(
                (&*owner.gateway, &owner.connection, owner.live),
                ("worker-1", &connection, true)
            );
        }
        taken => panic!("{taken:?}"),
    }
    let call = Push::json(&"who?").unwrap().wait_for_reply();
    let served = tokio::spawn(serve(cart, "worker-1"));
    for api in cluster.apis() {
        let client = cluster.client_of(&[api]);
        let found = client.user("cart/7").await.unwrap();
        assert_eq!(
            (found.online, &*found.connections[0].gateway),
            (true, "worker-1")
        );
        let answer = client.push(To::User("cart/7"), &call).await.unwrap();
        assert_eq!(answer.replies::<String>().unwrap(), ["worker-1"]);
    }
    // Ending the task that has the name unregisters it.
    served.abort();
    let client = cluster.client();
    eventually("the name is free", async || {
        (!client.user("cart/7").await.unwrap().online).then_some(())
    })
    .await;
    assert!(matches!(
        client.push(To::User("cart/7"), &call).await,
        Err(Error::Offline {
            as_of_revision: 1..
        })
    ));
    let cart = other.claim("cart/7").await.unwrap();
    other.close().await;
    assert_eq!(cart.lost().await, Loss::Stopped);
    assert!(!cart.may_serve() && !client.user("cart/7").await.unwrap().online);
    assert!(matches!(
        other.claim("cart/8").await,
        Err(ClaimError::Stopped)
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_of_a_name_is_changed_by_its_owner_and_by_others() {
    let cluster = Cluster::start(1, 1).await;
    let client = cluster.client();
    let worker = cluster.registry("worker-1");
    let cart = worker
        .claim(Claim::new("cart-7").meta(&json!({ "items": 1 })).unwrap())
        .await
        .unwrap();
    let read = async || {
        let connection = client.connection(cart.connection()).await.unwrap().unwrap();
        (connection.meta.get().to_owned(), connection.meta_version)
    };
    assert_eq!(read().await, (json!({ "items": 1 }).to_string(), 1));
    assert_eq!(
        cart.set_meta(&json!({ "items": 2 }), None).await.unwrap(),
        2
    );
    assert_eq!(
        client
            .set_meta(cart.connection(), &json!({ "items": 3 }), Some(2))
            .await
            .unwrap()
            .meta_version,
        3
    );
    let late = cart
        .set_meta(&json!({ "items": 0 }), Some(2))
        .await
        .unwrap_err();
    assert_eq!(late.code(), Some(ErrorCode::Fenced), "{late}");
    let late = client
        .set_meta(cart.connection(), &json!({ "items": 0 }), Some(2))
        .await
        .unwrap_err();
    assert_eq!(late.code(), Some(ErrorCode::Fenced), "{late}");
    assert!(
        cart.set_meta(&"no object", None)
            .await
            .unwrap_err()
            .to_string()
            .contains("JSON object")
    );
    assert_eq!(read().await, (json!({ "items": 3 }).to_string(), 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_are_listed_for_one_worker_and_for_all() {
    let cluster = Cluster::start(1, 1).await;
    let (client, one, other) = (
        cluster.client(),
        cluster.registry("worker-1"),
        cluster.registry("worker-2"),
    );
    let scoped = |name: &str| Claim::new(name).device("carts");
    let _names = [
        one.claim(scoped("cart-7")).await.unwrap(),
        one.claim("game-1").await.unwrap(),
        other.claim(scoped("cart-8")).await.unwrap(),
    ];
    assert_eq!(one.names(), ["cart-7", "game-1"]);
    let list = async |filter| {
        let connections = client.connections(filter).all().await.unwrap();
        let mut names: Vec<_> = connections
            .into_iter()
            .map(|connection| connection.user.unwrap())
            .collect();
        names.sort();
        names
    };
    assert_eq!(
        list(ConnectionFilter::default()).await,
        ["cart-7", "cart-8", "game-1"]
    );
    let mut of_one = ConnectionFilter::default();
    of_one.gateway = Some("worker-1".to_owned());
    assert_eq!(list(of_one).await, ["cart-7", "game-1"]);
    let mut carts = ConnectionFilter::default();
    carts.device = Some("carts".to_owned());
    assert_eq!(list(carts).await, ["cart-7", "cart-8"]);
    let found = client.users(&["cart-7", "cart-9"]).await.unwrap();
    assert_eq!(
        (found["cart-7"].online, found["cart-9"].online),
        (true, false)
    );
    let gateways = client.request("GET", "/v1/gateways", &()).await.unwrap();
    let mut workers: Vec<_> = gateways["gateways"]
        .as_array()
        .unwrap()
        .iter()
        .map(|g| g["id"].as_str().unwrap())
        .collect();
    workers.sort_unstable();
    assert_eq!(workers, ["gw-1", "worker-1", "worker-2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_joins_by_snapshot_and_misses_no_change() {
    let cluster = Cluster::start(1, 1).await;
    let client = cluster.client();
    let worker = cluster.registry("worker-1");
    let mut names = BTreeMap::new();
    for n in 0..20 {
        let name = format!("name-{n}");
        names.insert(name.clone(), worker.claim(name).await.unwrap());
    }
    let page = client
        .connections(ConnectionFilter::default())
        .next()
        .await
        .unwrap()
        .unwrap();
    let mut copy: BTreeMap<String, String> = page
        .connections
        .into_iter()
        .map(|connection| (connection.user.unwrap(), connection.id))
        .collect();
    assert_eq!(copy.len(), 20);
    // Changes between the snapshot and the watch.
    names.remove("name-3");
    names.insert(
        "name-new".to_owned(),
        worker.claim("name-new").await.unwrap(),
    );
    names["name-5"]
        .set_meta(&json!({ "v": 1 }), None)
        .await
        .unwrap();
    drop(names.remove("name-4"));
    names.insert(
        "name-last".to_owned(),
        worker.claim("name-last").await.unwrap(),
    );

    let mut watch = client.watch().after(page.revision);
    let mut meta = Vec::new();
    while !copy.contains_key("name-last") {
        let WatchItem::Change(change) = in_time("a change", watch.next()).await.unwrap() else {
            continue;
        };
        let user = change.user.unwrap_or_default();
        match change.kind {
            ChangeKind::ConnectionOpened => drop(copy.insert(user, change.connection.unwrap())),
            ChangeKind::ConnectionClosed => drop(copy.remove(&user)),
            ChangeKind::MetaChanged => meta.push((user, change.meta.unwrap().get().to_owned())),
            _ => {}
        }
    }
    assert_eq!(meta, [("name-5".to_owned(), json!({ "v": 1 }).to_string())]);
    let expected = names
        .iter()
        .map(|(name, owned)| (name.clone(), owned.connection().to_owned()));
    assert_eq!(copy, expected.collect());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_registrations_at_the_same_time_have_exactly_one_owner() {
    let cluster = Cluster::start(3, 3).await;
    // Each process speaks to another gateway.
    let workers = [1, 2, 3].map(|n| {
        let api = cluster.gateway(&format!("gw-{n}")).api();
        registry_at(&api, &format!("worker-{n}"))
    });
    let mut wins = [0; 3];
    for round in 0..effort(50, 200) {
        let name = format!("name-{round}");
        let claims = workers.iter().map(|worker| worker.claim(name.as_str()));
        let claimed = futures_util::future::join_all(claims).await;
        let owners: Vec<usize> = (0..3).filter(|n| claimed[*n].is_ok()).collect();
        assert_eq!(owners.len(), 1, "{name}: {claimed:?}");
        let lost = claimed
            .iter()
            .filter(|claim| matches!(claim, Err(ClaimError::Taken { .. })));
        assert_eq!(lost.count(), 2, "{name}: {claimed:?}");
        wins[owners[0]] += 1;
    }
    println!("wins of the three workers: {wins:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_claim_gets_a_name_after_its_owner_has_finished() {
    let cluster = Cluster::start(1, 1).await;
    let one = cluster.registry("worker-1");
    let other = cluster.registry("worker-2");
    let first = one.claim("cart-7").await.unwrap();
    let newest = tokio::spawn(async move {
        other
            .claim(Claim::new("cart-7").newest_wins())
            .await
            .map(|name| (name, other))
    });
    let loss = in_time("the owner is asked to release the name", first.lost()).await;
    assert!(
        matches!(loss, Loss::Released { code: 4004, .. }),
        "{loss:?}"
    );
    assert!(!newest.is_finished(), "the first owner is not done yet");
    let granted = first.granted();
    drop(first);
    let (second, _other) = in_time("the name moves", newest).await.unwrap().unwrap();
    assert!(second.granted() > granted && second.may_serve());

    // A service takes the name away from its owner.
    let client = cluster.client();
    let told = async {
        let loss = second.lost().await;
        drop(second);
        loss
    };
    let mut disconnect = switchboard_client::Disconnect::default();
    disconnect.reason = Some("moved".to_owned());
    let (loss, answer) = tokio::join!(told, client.disconnect("cart-7", &disconnect));
    assert_eq!(
        loss,
        Loss::Released {
            code: 4003,
            reason: Some("moved".to_owned())
        }
    );
    assert_eq!(
        (
            answer.as_ref().unwrap().disconnected,
            &*answer.unwrap().pending
        ),
        (1, &[][..])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_in_an_app_answers_calls() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway_apis();
    let created = cluster.http.post(&api, "/v1/apps", json!({ "id": "shop" }));
    assert_eq!(created.await.status, 201);
    cluster.user(&api, "nobody").await;

    let builder = Registry::builder(&api).app("shop").lease(scaled(LEASE));
    let registry = builder.start().unwrap();
    let claim = Claim::new("cart-7").accept_calls();
    let served = tokio::spawn(serve(registry.claim(claim).await.unwrap(), "worker-1"));

    let call = Call::new("who");
    let answer = registry.client().call(To::User("cart-7"), &call).await;
    assert_eq!(answer.unwrap().json::<String>().unwrap(), "worker-1");
    assert!(!cluster.client().user("cart-7").await.unwrap().online);
    served.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_banned_or_invalid_name_is_refused() {
    let cluster = Cluster::start(1, 1).await;
    let client = cluster.client();
    let registry = cluster.registry("worker-1");
    let ban = json!({ "reason": "fraud" });
    client
        .request("PUT", "/v1/bans/cart-7", &ban)
        .await
        .unwrap();

    for (name, expected) in [
        ("cart-7", ErrorCode::Forbidden),
        ("", ErrorCode::BadRequest),
    ] {
        let refused = in_time("a refusal", registry.claim_when_free(name)).await;
        assert!(
            matches!(refused, Err(ClaimError::Refused { code, .. }) if code == expected),
            "{refused:?}"
        );
    }
    assert_eq!(registry.names(), [""; 0]);
}
