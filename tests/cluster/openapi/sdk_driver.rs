//! The Rust SDK as a driver for `clients/conformance/fields`.

use std::fmt::Debug;
use std::process::{Output, Stdio};

use switchboard_client::{
    Call, ChangeKind, Client, ConnectionFilter, Disconnect, Error, Push, To, WatchItem,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

const NAME: &str = "sample";

const OPERATIONS: &str = "watch pushToUser pushToUsers callUser getUser getUsers getConnection \
    listConnections listTopicUsers listRuleTopics listUserTopics disconnectUser setConnectionMeta \
    listUserMessages deleteUserMessages confirmUserMessages setMemberRule listMemberRules";

/// Runs the check, and makes the calls that it asks for.
pub async fn drive(check: &mut Command) -> Output {
    check.stdin(Stdio::piped()).kill_on_drop(true);
    check.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut check = check.spawn().unwrap();
    let mut requests = BufReader::new(check.stdout.take().unwrap()).lines();
    let mut answers = check.stdin.take().unwrap();

    let mut client = None;
    while let Some(request) = requests.next_line().await.unwrap() {
        let answer = if let Some(client) = &client {
            let result = call(client, &request).await;
            result.unwrap_or_else(|error| format!("failed: {error}"))
        } else {
            client = Some(Client::new(&request).unwrap());
            OPERATIONS.to_owned()
        };
        answers.write_all((answer + "\n").as_bytes()).await.unwrap();
    }
    check.wait_with_output().await.unwrap()
}

/// Of several methods for an operation, this calls the one with the most fields.
async fn call(client: &Client, operation: &str) -> Result<String, Error> {
    let user = To::User(NAME);
    let push = Push::json(&1)?;
    let everybody = ConnectionFilter::default();

    match operation {
        "watch" => first_change(client).await,
        "pushToUser" => shown(client.push_stored(user, &push).await),
        "pushToUsers" => shown(client.push_stored_to_users(&[NAME], &push).await),
        "callUser" => shown(client.call_response(user, &Call::new(NAME)).await),
        "getUser" => shown(client.user(NAME).await),
        "getUsers" => shown(client.users(&[NAME]).await),
        "getConnection" => shown(client.connection(NAME).await),
        "listConnections" => shown(client.connections(everybody).next().await),
        "listTopicUsers" => shown(client.topic_users(NAME).await),
        "listRuleTopics" => shown(client.rule_topics(NAME).await),
        "listUserTopics" => shown(client.user_topics(NAME).await),
        "disconnectUser" => shown(client.disconnect(NAME, &Disconnect::default()).await),
        "setConnectionMeta" => shown(client.set_meta(NAME, &1, None).await),
        "listUserMessages" => shown(client.user_messages(NAME).next().await),
        "deleteUserMessages" => shown(client.delete_user_messages(NAME).await),
        "confirmUserMessages" => shown(client.confirm_messages(NAME, NAME).await),
        "setMemberRule" => shown(client.set_member_rule(NAME, &[NAME], None).await),
        "listMemberRules" => shown(client.member_rules().await),
        _ => panic!("no call for {operation}"),
    }
}

async fn first_change(client: &Client) -> Result<String, Error> {
    match client.watch().after(0).next().await? {
        WatchItem::Change(change) if matches!(change.kind, ChangeKind::Other(_)) => {
            Ok(format!("failed: ChangeKind lacks {}", change.kind.name()))
        }
        item => shown(Ok(item)),
    }
}

fn shown(result: Result<impl Debug, Error>) -> Result<String, Error> {
    result.map(|value| format!("{value:?}"))
}
