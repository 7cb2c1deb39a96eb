//! `switchboard members`: directory nodes and changes of the group.

use std::io::{self, IsTerminal};
use std::time::Duration;

use axum::http::{Method, StatusCode};
use bytes::Bytes;
use clap::{Args, Subcommand};
use switchboard_api::diagnosis::with_hosts;
use switchboard_runtime::net::is_name_of;
use switchboard_wire::http::{
    AddMemberBody, Cluster, LeaderAnswer, Member, MemberAnswer, MemberRole, TransferLeaderBody,
};
use tokio::time::{Instant, sleep};

use super::answer::Answer;
use super::details::Details;
use super::http::ApiClient;
use super::member_details::{self, Versions};
use super::name_kind::NameKind;
use super::phrases::counted;
use super::print::{self, or_none};
use super::{ApiOptions, CommandError, Exit, OutputOptions, diagnosis, store_state};

/// Time limit of a change. The API takes less.
const CHANGE_WITHIN: Duration = Duration::from_secs(25);

/// Interval between checks while a new node catches up.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Time without progress after which catching up counts as failed.
const STUCK_AFTER: Duration = Duration::from_secs(120);

/// Missing entries up to which a learner counts as caught up. Under load, a few are always in
/// transit.
const LAG_MAX: u64 = 1000;

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard members
  switchboard members add 4 10.0.0.4:7200 --voter
  switchboard members promote 4
  switchboard members transfer-leader 2
  switchboard members remove 3
  switchboard members remove node-3"#;

/// Arguments of `members`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub struct MembersArgs {
    /// Subcommand. The default is `list`.
    #[command(subcommand)]
    pub verb: Option<MembersVerb>,
    /// Arguments of `list`.
    #[command(flatten)]
    pub list: ApiOptions,
}

/// Subcommands of `members`.
#[derive(Debug, Clone, Subcommand)]
pub enum MembersVerb {
    /// List the directory nodes
    List {
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Add a node that was started with --join, and wait until it has caught up
    Add {
        /// Id of the new node. Must never have been used
        id: u64,
        /// Peer address of the node
        #[arg(value_name = "HOST:PORT")]
        peer: String,
        /// Make the node a voter after it has caught up
        #[arg(long)]
        voter: bool,
        /// Return without waiting until the node has caught up
        #[arg(long)]
        no_wait: bool,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Make a learner a voter
    Promote {
        /// Id, host name or peer address of the node
        #[arg(add = NameKind::Node)]
        id: String,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Remove a node permanently. Its id and its data directory can never return. If it has the
    /// message store, that moves to another node first
    Remove {
        /// Id, host name or peer address of the node
        #[arg(add = NameKind::Node)]
        id: String,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Make another voter the leader
    TransferLeader {
        /// Id, host name or peer address of the voter
        #[arg(add = NameKind::Node)]
        id: String,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
}

/// Lists or changes the directory nodes.
pub(super) async fn run(args: &MembersArgs) -> Result<(), CommandError> {
    let Some(verb) = &args.verb else {
        return list(&args.list).await;
    };

    match verb {
        MembersVerb::List { api } => list(api).await,
        MembersVerb::Add {
            id,
            peer,
            voter,
            no_wait,
            api,
        } => {
            let role = if *voter {
                MemberRole::Voter
            } else {
                MemberRole::Learner
            };
            let wanted = AddMemberBody {
                id: *id,
                peer: peer.clone(),
                role,
            };
            add(wanted, !no_wait, api).await
        }
        MembersVerb::Promote { id: name, api } => {
            let id = id_of(name, api).await?;
            let path = format!("/v1/cluster/members/{id}/promote");
            let answer = change(api, Method::POST, &path, Bytes::new()).await?;
            print_answer(api, "members promote", &answer, |_: MemberAnswer| {
                format!("node {id} is a voter{}", also_known_as(name))
            })
        }
        MembersVerb::Remove { id, api } => remove(id_of(id, api).await?, api).await,
        MembersVerb::TransferLeader { id: name, api } => {
            let id = id_of(name, api).await?;
            let body = serde_json::to_vec(&TransferLeaderBody { to: id })
                .expect("a body of ours has a JSON form");
            let path = "/v1/cluster/transfer-leader";
            let answer = change(api, Method::POST, path, body.into()).await?;
            print_answer(
                api,
                "members transfer-leader",
                &answer,
                |LeaderAnswer { leader, .. }| format!("node {leader} leads{}", also_known_as(name)),
            )
        }
    }
}

async fn remove(id: u64, api: &ApiOptions) -> Result<(), CommandError> {
    let path = format!("/v1/cluster/members/{id}");
    let answer = change(api, Method::DELETE, &path, Bytes::new()).await?;
    print_answer(api, "members remove", &answer, |_: MemberAnswer| {
        format!(
            "node {id} is removed for ever; stop its process, if it still runs, and delete its data directory"
        )
    })
}

/// End of a sentence about a node that the operator has named by its host.
fn also_known_as(name: &str) -> String {
    match name.trim().parse::<u64>() {
        Ok(_) => String::new(),
        Err(_) => format!(" ({})", name.trim()),
    }
}

/// Id of the member with this id, host name or peer address.
pub(super) async fn id_of(name: &str, api: &ApiOptions) -> Result<u64, CommandError> {
    let name = name.trim();
    if let Ok(id) = name.parse() {
        return Ok(id);
    }

    let cluster: Cluster = ApiClient::new(api)?
        .get("/v1/cluster")
        .await?
        .parse("members")?;
    let listed = |members: &[&Member]| {
        members
            .iter()
            .map(|member| format!("{} at {}", member.id, member.peer))
            .collect::<Vec<_>>()
            .join(", ")
    };

    let all: Vec<&Member> = cluster.members.iter().collect();
    let named: Vec<&Member> = all
        .iter()
        .copied()
        .filter(|member| is_name_of(name, &member.peer))
        .collect();
    match named[..] {
        [member] => Ok(member.id),
        [] => Err(CommandError::new(
            Exit::NotFound,
            format!(
                "no member has the name {name:?}; there are {}",
                listed(&all)
            ),
        )),
        _ => Err(CommandError::new(
            Exit::Usage,
            format!("{name:?} is the name of {}; give an id", listed(&named)),
        )),
    }
}

async fn list(api: &ApiOptions) -> Result<(), CommandError> {
    let client = ApiClient::new(api)?;
    let answer = client.get("/v1/cluster").await?;
    let group: Cluster = match answer.parse("members list") {
        Ok(report) => report,
        Err(error) => {
            api.output.body(&answer.body)?;
            return Err(error);
        }
    };

    let details = Details::at(&client, answer.url());
    let (store, processes, group) = tokio::join!(
        store_state::ask(&client, answer.url()),
        diagnosis::processes(details),
        member_details::with_positions(&group, details),
    );
    let versions = Versions::read(&group, &processes, &client).await;
    let body = versions.added_to(&answer.body);
    api.output.body(&store_state::added_to(&body, &store))?;

    if api.output.is_text() {
        print::line(votes(&group).as_bytes())?;
        show(&group, &versions, api.output)?;
        store_state::show(&store)?;
    }
    Ok(())
}

/// Summary of voters, quorum and learners.
pub(super) fn votes(cluster: &Cluster) -> String {
    let voters = cluster
        .members
        .iter()
        .filter(|member| member.role == "voter")
        .count();
    let learners = cluster.members.len() - voters;
    let changing = if cluster.changing {
        "   a change of the voters is under way"
    } else {
        ""
    };

    format!(
        "{}, {} must answer   {}{changing}",
        counted(voters as u64, "voter"),
        cluster.quorum,
        counted(learners as u64, "learner")
    )
}

/// Prints a table of the members, and a line for each that loads or is short of space.
pub(super) fn show(
    cluster: &Cluster,
    versions: &Versions,
    output: OutputOptions,
) -> Result<(), CommandError> {
    let columns = [
        "id", "role", "state", "applied", "last log", "lag", "peer", "api", "version",
    ];
    let mut table = output.table(&columns, &[]);
    for member in &cluster.members {
        let cells = [
            member.id.to_string(),
            member.role.clone(),
            member.state.clone(),
            or_none(member.applied),
            or_none(member.last_log),
            or_none(member.lag),
            member.peer.clone(),
            member.api.clone(),
            or_none(versions.of(member.id)),
        ];
        table.row(cells, []);
    }
    table.show()?;

    let print_line = |text: String| print::line(with_hosts(&text, &cluster.members).as_bytes());
    for member in &cluster.members {
        if cluster.loading.contains(&member.id) {
            let effect = if member.role == "voter" {
                "it counts for the majority, but neither serves nor leads yet"
            } else {
                "it does not serve yet"
            };
            print_line(format!("node {} loads its state: {effect}", member.id))?;
        }
        if let Some(free) = member.short_of_space {
            let free = bytesize::ByteSize(free);
            let short = format!(
                "node {} has only {free} of disk left and refuses new writes; free some there",
                member.id
            );
            print_line(short)?;
        }
    }
    Ok(())
}

async fn change(
    api: &ApiOptions,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<Answer, CommandError> {
    ApiClient::new(api)?
        .send(method, path, body, None, CHANGE_WITHIN)
        .await
}

/// Prints the body, or a sentence about it.
fn print_answer<T: serde::de::DeserializeOwned>(
    api: &ApiOptions,
    what: &str,
    answer: &Answer,
    sentence: impl FnOnce(T) -> String,
) -> Result<(), CommandError> {
    api.output.body(&answer.body)?;
    let body = answer.parse(what)?;
    if api.output.is_text() {
        print::line(sentence(body).as_bytes())?;
    }
    Ok(())
}

/// Adds a node. A voter that has to catch up becomes a learner first, and the request is repeated
/// when it has caught up.
async fn add(wanted: AddMemberBody, waits: bool, api: &ApiOptions) -> Result<(), CommandError> {
    let before = member_already(&wanted, api).await;
    let body = Bytes::from(serde_json::to_vec(&wanted).expect("a body of ours has a JSON form"));
    let mut answer = change(api, Method::POST, "/v1/cluster/members", body.clone()).await?;
    if let Some(listed) = before
        && answer.status == StatusCode::OK
    {
        return print_listed_member(&listed, api);
    }

    let caught_up = if waits && answer.status.is_success() {
        if answer.status == StatusCode::ACCEPTED || wanted.role == MemberRole::Learner {
            catch_up(wanted.id, api).await?;
        }
        while answer.status == StatusCode::ACCEPTED {
            answer = change(api, Method::POST, "/v1/cluster/members", body.clone()).await?;
        }
        " and has caught up"
    } else {
        ""
    };

    let sentence = |MemberAnswer { id, role, .. }| match role {
        MemberRole::Voter => format!("node {id} is a voter"),
        _ if wanted.role == MemberRole::Voter => {
            format!(
                "node {id} is a learner{caught_up}; when it has caught up: switchboard members promote {id}"
            )
        }
        _ => format!(
            "node {id} is a learner{caught_up}; to let it vote: switchboard members promote {id}"
        ),
    };
    print_answer(api, "members add", &answer, sentence)
}

/// Member, and the revision of the list that shows it.
struct ListedMember {
    member: Member,
    revision: u64,
}

/// Returns the node if it is listed with this address, and needs neither a change nor a wait. The
/// list only chooses the words: it also shows a member that has just lost its data directory, which
/// the leader finds out when it gets the request.
async fn member_already(wanted: &AddMemberBody, api: &ApiOptions) -> Option<ListedMember> {
    let answer = ApiClient::new(api).ok()?.get("/v1/cluster").await.ok()?;
    let cluster: Cluster = answer.parse("members add").ok()?;

    let member = cluster
        .members
        .into_iter()
        .find(|member| member.id == wanted.id && member.peer == wanted.peer)?;
    let is_done =
        member.role == "voter" || (wanted.role == MemberRole::Learner && member.state != "unknown");
    is_done.then_some(ListedMember {
        member,
        revision: cluster.applied,
    })
}

fn print_listed_member(listed: &ListedMember, api: &ApiOptions) -> Result<(), CommandError> {
    let member = &listed.member;
    let id = member.id;
    let (role, message) = if member.role == "voter" {
        (
            MemberRole::Voter,
            format!("node {id} is a member already: a voter"),
        )
    } else {
        let lag = member
            .lag
            .map(|lag| format!(" that lacks {lag} entries"))
            .unwrap_or_default();
        let promote = format!("to let it vote: switchboard members promote {id}");
        (
            MemberRole::Learner,
            format!("node {id} is a member already: a learner{lag}; {promote}"),
        )
    };

    if api.output.is_text() {
        return print::line(message.as_bytes());
    }
    api.output.value(&MemberAnswer {
        id,
        role,
        revision: listed.revision,
        message: Some(message),
    })
}

/// Waits until a new node has caught up, and shows the progress on a terminal.
async fn catch_up(id: u64, api: &ApiOptions) -> Result<(), CommandError> {
    let client = ApiClient::new(api)?;
    let shows_progress = io::stderr().is_terminal();
    let mut least_lag = u64::MAX;
    let mut last_progress = Instant::now();

    loop {
        // The request fails during a change of leader. That is temporary, or `STUCK_AFTER` ends the
        // wait.
        let report = client
            .get("/v1/cluster")
            .await
            .and_then(|answer| answer.parse::<Cluster>("members add"))
            .ok();
        let is_loading = report
            .as_ref()
            .is_some_and(|report| report.loading.contains(&id));
        let member =
            report.and_then(|report| report.members.into_iter().find(|member| member.id == id));
        let lag = match &member {
            Some(member) if member.state != "unknown" => member.lag,
            _ => None,
        };
        if let Some(lag) = lag
            && lag < least_lag
        {
            least_lag = lag;
            last_progress = Instant::now();
        }
        // A large state takes minutes to load, in which the lag stays as it is.
        if is_loading && lag.is_some() {
            last_progress = Instant::now();
        }

        if shows_progress {
            let rest = match lag {
                None => String::from("it does not answer yet"),
                Some(_) if is_loading => String::from("it loads its state"),
                Some(lag) => format!("{lag} entries to go"),
            };
            print::progress(&format!("node {id} catches up: {rest}"));
        }

        let done = !is_loading && lag.is_some_and(|lag| lag <= LAG_MAX);
        let stuck = last_progress.elapsed() > STUCK_AFTER;
        if shows_progress && (done || stuck) {
            print::note("");
        }
        if done {
            return Ok(());
        }
        if stuck {
            let message = format!(
                "node {id} is a learner, but made no progress for {STUCK_AFTER:?}; see its log, and `switchboard members list`"
            );
            return Err(CommandError::new(Exit::Failed, message));
        }

        sleep(POLL_INTERVAL).await;
    }
}
