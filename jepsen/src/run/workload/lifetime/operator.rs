//! Operator of the cluster: knowledge that lasts from stage to stage, requests, and waits.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::Value;
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{PusherApp, pause};
use tokio::time::Instant;

use crate::history::Recorder;
use crate::run::cluster::{Cluster, Credentials, HarnessError, READY_WITHIN, new_secret};

/// Maximum wait for one answer.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// Reason why a stage did not complete.
#[derive(Debug)]
pub(super) enum StageError {
    /// The cluster did not do what its manual says.
    Broken(String),
    /// The harness failed.
    Harness(HarnessError),
}

impl From<String> for StageError {
    fn from(why: String) -> Self {
        Self::Broken(why)
    }
}

impl From<HarnessError> for StageError {
    fn from(error: HarnessError) -> Self {
        Self::Harness(error)
    }
}

impl From<io::Error> for StageError {
    fn from(error: io::Error) -> Self {
        Self::Harness(error.into())
    }
}

/// Backup, with the credentials that are valid in it.
#[derive(Debug, Clone)]
pub(super) struct Backup {
    pub(super) file: String,
    pub(super) key: String,
    pub(super) app: PusherApp,
}

/// Operator of a secured cluster.
pub(super) struct Operator<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) recorder: &'a Recorder,
    /// App of the Pusher clients, with its current secret.
    pub(super) app: PusherApp,
    pub(super) backup: Option<Backup>,
    numbers: AtomicU64,
}

/// The app with a new secret.
pub(super) fn app_with_new_secret() -> PusherApp {
    // The test kit takes constants, and a run has few secrets.
    PusherApp {
        id: "shop",
        key: "shop-key",
        secret: new_secret().leak(),
    }
}

impl<'a> Operator<'a> {
    pub(super) fn new(cluster: &'a mut Cluster, recorder: &'a Recorder) -> Self {
        Self {
            cluster,
            recorder,
            app: app_with_new_secret(),
            backup: None,
            numbers: AtomicU64::new(1),
        }
    }

    /// Number that the run has not used yet, for a name.
    pub(super) fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn credentials(&self) -> &Credentials {
        self.cluster
            .credentials
            .as_ref()
            .expect("the plan secures the cluster")
    }

    pub(super) fn credentials_mut(&mut self) -> &mut Credentials {
        self.cluster
            .credentials
            .as_mut()
            .expect("the plan secures the cluster")
    }

    /// Name of the gateway that takes the operator's requests.
    pub(super) fn entrance(&self) -> &str {
        &self.cluster.addresses().gateways[0].name
    }

    /// Sends a request to a process once, and returns the body of a success.
    pub(super) async fn ask(
        &self,
        name: &str,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value, String> {
        match self
            .cluster
            .ask(method.clone(), name, path, body, ANSWER_WITHIN)
            .await
        {
            Some((200..300, body)) => Ok(body),
            Some((status, body)) => Err(format!(
                "{name} answers {method} {path} with {status} {body}"
            )),
            None => Err(format!("{name} does not answer {method} {path}")),
        }
    }

    /// Sends a `GET` to a process until it succeeds.
    pub(super) async fn read(&self, name: &str, path: &str) -> Result<Value, String> {
        until(async || self.ask(name, Method::GET, path, &Value::Null).await).await
    }

    /// Sends a request that is safe to repeat until it succeeds, or has the status `done`: the
    /// answer to a repetition after a lost answer.
    pub(super) async fn change(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        done: u16,
    ) -> Result<Value, String> {
        until(async || {
            match self
                .cluster
                .ask(method.clone(), self.entrance(), path, body, ANSWER_WITHIN)
                .await
            {
                Some((status, body)) if status == done || (200..300).contains(&status) => Ok(body),
                other => Err(format!("{method} {path}: {other:?}")),
            }
        })
        .await
    }

    pub(super) async fn wait_ready(&self) -> Result<(), String> {
        self.cluster
            .wait_ready(READY_WITHIN)
            .await
            .map_err(|late| late.0)
    }

    /// Waits until every process answers a request with this key with this status.
    pub(super) async fn wait_for_key(&self, key: &str, status: u16) -> Result<(), String> {
        let authorization = format!("Bearer {key}");
        for name in self.cluster.names() {
            let url = format!("{}/v1/info", self.cluster.addresses().place(&name).api);
            let headers = [("authorization", authorization.as_str())];
            until(async || {
                match self
                    .cluster
                    .http()
                    .json(Method::GET, &url, &headers, None, ANSWER_WITHIN)
                    .await
                {
                    Ok(answer) if answer.status == status => Ok(()),
                    Ok(answer) => Err(format!(
                        "{name} answers a key with {} instead of {status}",
                        answer.status
                    )),
                    Err(error) => Err(error.to_string()),
                }
            })
            .await?;
        }
        Ok(())
    }
}

/// Repeats an attempt until it succeeds. The error is that of the last attempt within the time that
/// a process has to become ready.
pub(super) async fn until<T>(
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, String> {
    let give_up = Instant::now() + READY_WITHIN;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < give_up => pause().await,
            Err(why) => return Err(format!("still after {READY_WITHIN:?}: {why}")),
            done => return done,
        }
    }
}
