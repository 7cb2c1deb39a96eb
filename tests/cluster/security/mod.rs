//! Security of clusters: certificates, shared secrets, keys of services, and texts that nobody may
//! see.

mod certificates;
mod data;
mod defaults;
mod https_proxy;
mod keys;
mod migration;
mod one_address;
mod peers;
mod sdk;
mod secret_files;
mod secrets;
mod strangers;
pub mod traffic;
pub(crate) mod urls;

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, Mac};
use jiff::Timestamp;
use serde_json::{Value, json};
use sha2::Sha256;

use crate::harness::{Cluster, Http, eventually};

/// Random text that can be a secret: 32 bytes in base64url.
pub fn random_text() -> String {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).unwrap();
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Token with these claims. Unless they say otherwise, it is issued now and lasts for an hour.
pub fn sign(secret: &str, claims: Value) -> String {
    let Value::Object(mut claims) = claims else {
        panic!("claims are an object");
    };

    let now = Timestamp::now();
    claims
        .entry("iat")
        .or_insert(json!(now.as_duration().as_secs_f64()));
    claims.entry("exp").or_insert(json!(now.as_second() + 3600));

    let parts = [json!({ "alg": "HS256" }), Value::Object(claims)];
    let signed = parts
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).unwrap();
    let signature = mac.chain_update(&signed).finalize().into_bytes();
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// Replaces the text of a file at once, so that no process reads half of it.
fn replace(path: &Path, text: &str) {
    let new = path.with_extension("new");
    std::fs::write(&new, text).unwrap();
    std::fs::rename(&new, path).unwrap();
}

impl Cluster {
    /// Creates a cluster whose processes share a secret, without starting any process. The requests
    /// of the test have the first key.
    pub fn secured(nodes: u64) -> Self {
        let mut cluster = Self::found(nodes);
        let key = random_text();
        cluster.set_file(
            "SWITCHBOARD_CLUSTER_SECRET_FILE",
            "cluster-secret",
            &random_text(),
        );
        cluster.set_file("SWITCHBOARD_FIRST_KEY_FILE", "first-key", &key);

        cluster.http = cluster.http.with_key(&key);
        cluster
    }

    /// Starts a secured cluster, and waits until every process knows the first key.
    pub async fn start_secured(nodes: u64, gateways: u64) -> Self {
        let mut cluster = Self::secured(nodes);
        cluster.start_all(&[], gateways).await;
        cluster.wait_for_key(&cluster.http).await;
        cluster
    }

    /// Writes a file, and names it in a variable of all processes that are started from now on.
    pub fn set_file(&mut self, variable: &str, name: &str, text: &str) {
        let path = self.file(name);
        std::fs::write(&path, text).unwrap();
        self.set(variable, path.to_str().unwrap());
    }

    /// Sets a variable of all processes that are started from now on.
    pub fn set(&mut self, variable: &str, value: &str) {
        self.environment.retain(|(name, _)| name != variable);
        self.environment
            .push((variable.to_owned(), value.to_owned()));
    }

    /// Waits until every running process accepts the key of this client.
    pub async fn wait_for_key(&self, http: &Http) {
        for api in self.apis() {
            eventually(&format!("{api} accepts the key"), async || {
                http.try_get(&api, "/v1/info")
                    .await
                    .filter(|answer| answer.status == 200)
            })
            .await;
        }
    }

    /// Creates a key at one API, and returns a client with this key as soon as every process
    /// accepts it.
    pub async fn create_key(&self, name: &str, roles: &[&str]) -> Http {
        let body = json!({ "name": name, "roles": roles });
        let created = self.http.post(&self.apis()[0], "/v1/keys", body).await;
        assert_eq!(created.status, 201, "{}", created.body);
        let http = self.http.with_key(
            created.body["key"]
                .as_str()
                .expect("the answer contains the key"),
        );
        for api in self.apis() {
            eventually(&format!("{api} knows the key {name}"), async || {
                // A key without the role of the route is known, too.
                http.try_get(&api, "/v1/info")
                    .await
                    .filter(|answer| [200, 403].contains(&answer.status))
            })
            .await;
        }
        http
    }
}
