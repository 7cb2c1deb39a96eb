//! Stages that create and replace credentials, by the steps of `docs/operate/security.md`.

use std::io;

use serde_json::{Value, json};
use switchboard_test_kit::http::Method;

use super::operator::{Operator, StageError, app_with_new_secret, until};
use crate::run::cluster::Credentials;

/// Subjects of the lines that a process logs when it has read changed files.
const SECRETS: &str = "secrets of the cluster";
const PEERS: &str = "credentials for other processes";
const LISTENERS: &str = "certificates of the listeners";

/// Creates the app.
pub(super) async fn set_up(operator: &mut Operator<'_>) -> Result<Value, StageError> {
    operator
        .wait_for_key(&operator.credentials().key, 200)
        .await?;
    operator
        .change(Method::POST, "/v1/apps", &operator.app.definition(), 409)
        .await?;
    Ok(json!({ "own_authority": operator.credentials().has_peer_authority() }))
}

/// Replaces the cluster secret, the authority of the processes, all certificates, the key and the
/// secret of the app.
pub(super) async fn rotate_all(operator: &mut Operator<'_>) -> Result<Value, StageError> {
    // First, so that the app then works only if the cluster has encrypted its secret again.
    let rotated = rotate_service_keys(operator).await?;
    let path = format!("/v1/apps/{}", operator.app.id);
    let stored_at = async |operator: &Operator<'_>| {
        operator
            .read(&operator.cluster.members()[0], &path)
            .await
            .map(|mut app| app["revision"].take())
    };
    let first = |credentials: &mut Credentials| {
        credentials
            .add_trust()
            .and_then(|()| credentials.renew_listeners())
    };
    replace_files(operator, first, &[SECRETS, PEERS, LISTENERS]).await?;
    let before = stored_at(operator).await?;
    replace_files(operator, Credentials::switch_trust, &[SECRETS, PEERS]).await?;
    until(async || {
        if stored_at(operator).await? == before {
            Err("the secret of the app is not encrypted with the new cluster secret".to_owned())
        } else {
            Ok(())
        }
    })
    .await?;
    replace_files(operator, Credentials::drop_old_trust, &[SECRETS, PEERS]).await?;
    Ok(rotated)
}

/// Changes files, and waits until every process has reported each of the `subjects`.
async fn replace_files(
    operator: &mut Operator<'_>,
    change: impl FnOnce(&mut Credentials) -> io::Result<()>,
    subjects: &[&str],
) -> Result<(), StageError> {
    let mut reports = Vec::new();
    for name in operator.cluster.names() {
        let log = operator.cluster.process(&name).log();
        // A gateway uses the cluster secret only for other processes.
        let subjects = subjects
            .iter()
            .filter(|subject| **subject != SECRETS || name.starts_with("node-"));
        let lines = subjects.map(|subject| format!("the {subject} have changed"));
        reports.extend(lines.map(|line| (name.clone(), log.matches(&line).count(), line)));
    }
    change(operator.credentials_mut())?;
    for name in operator.cluster.names() {
        operator.cluster.process(&name).reload()?;
    }
    for (name, before, line) in reports {
        until(async || {
            if operator.cluster.process(&name).log().matches(&line).count() > before {
                Ok(())
            } else {
                Err(format!("{name} does not log that {line}"))
            }
        })
        .await?;
    }
    Ok(())
}

/// Replaces the key of the API and the secret of the app. The old key stops working everywhere.
pub(super) async fn rotate_service_keys(operator: &mut Operator<'_>) -> Result<Value, StageError> {
    let access = operator.read(operator.entrance(), "/v1/access").await?;
    let old_name = access["key"]["name"]
        .as_str()
        .ok_or_else(|| format!("the key has no name: {access}"))?;
    // A new name for each attempt, because a key whose answer was lost can't be shown again.
    let created = until(async || {
        let key = json!({ "name": format!("operator-{}", operator.number()), "roles": ["admin"] });
        operator
            .ask(operator.entrance(), Method::POST, "/v1/keys", &key)
            .await
    })
    .await?;
    let key = created["key"]
        .as_str()
        .ok_or_else(|| format!("no key was created: {created}"))?;
    operator.wait_for_key(key, 200).await?;
    let old = std::mem::replace(&mut operator.credentials_mut().key, key.to_owned());
    operator
        .change(
            Method::DELETE,
            &format!("/v1/keys/{old_name}"),
            &Value::Null,
            404,
        )
        .await?;
    operator.wait_for_key(&old, 401).await?;

    operator.app = app_with_new_secret();
    let rotation = json!({ "secret": operator.app.secret, "grace_ms": 0 });
    operator
        .change(
            Method::POST,
            &format!("/v1/apps/{}/rotate", operator.app.id),
            &rotation,
            200,
        )
        .await?;
    Ok(json!({ "key": created["name"] }))
}
