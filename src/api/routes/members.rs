//! Routes for the members and the leader of the directory group.

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use switchboard_directory::Revision;
use switchboard_directory::Role;
use switchboard_directory::limits::TEXT_BYTES_MAX;
use switchboard_wire::http::{
    AddMemberBody, Applied, LeaderAnswer, MemberAnswer, MemberRole, TransferLeaderBody,
};
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused, GroupChange};
use switchboard_wire::request::DirectoryRequest;

use super::admin_changes::refused;

use crate::answer::RevisionHeaders;
use crate::audit::AuditTarget;
use crate::extract::request::{self, Segment};
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::Rule;
use crate::{Api, Error};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("member.add"),
        description: "The new node has to wait at its address, started with `--join`.",
        body: Some(Content::of::<AddMemberBody>(
            r#"{"id":4,"peer":"10.0.0.4:7200","role":"learner"}"#,
        )),
        answers: &[
            Success::json::<MemberAnswer>(200, "The node has this role."),
            Success::json::<MemberAnswer>(202, "The node is a learner. Promote it later."),
        ],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("POST", "/v1/cluster/members", |request, api| {
            add.call(request, api)
        })
        .named("addMember", "Add a directory node")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("member.remove"),
        parameters: &[parameter::MEMBER],

        answers: &[Success::json::<MemberAnswer>(200, "The node is removed.")],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("DELETE", "/v1/cluster/members/{id}", |request, api| {
            remove.call(request, api)
        })
        .named("removeMember", "Remove a directory node for ever")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("member.promote"),
        parameters: &[parameter::MEMBER],
        answers: &[Success::json::<MemberAnswer>(200, "The node is a voter.")],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new(
            "POST",
            "/v1/cluster/members/{id}/promote",
            |request, api| promote.call(request, api),
        )
        .named("promoteMember", "Make a learner a voter")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("leader.transfer"),
        body: Some(Content::of::<TransferLeaderBody>(r#"{"to":2}"#)),
        answers: &[Success::json::<LeaderAnswer>(200, "The node leads.")],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("POST", "/v1/cluster/transfer-leader", |request, api| {
            transfer_leader.call(request, api)
        })
        .named("transferLeader", "Make a voter the leader")
    },
];

/// `POST /v1/cluster/members`
async fn add(
    State(api): State<Api>,
    target: AuditTarget,
    request: Request,
) -> Result<Response, Error> {
    let AddMemberBody { id, peer, role } =
        request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    target.set(id.to_string());

    request::check_node_id("id", id)?;
    check_address(&peer)?;
    if role == MemberRole::Removed {
        return Err(Error::bad_request(
            "role: `removed` is no role of a new node; learner or voter is",
        ));
    }

    let revision = change(&api, GroupChange::Add { id, peer })
        .await?
        .map_err(refused)?;
    if role == MemberRole::Learner {
        return Ok(member(StatusCode::OK, id, role, revision, None));
    }

    match change(&api, GroupChange::Promote { id }).await? {
        Ok(revision) => Ok(member(StatusCode::OK, id, role, revision, None)),
        Err(ChangeRefused {
            kind: ChangeRefusal::Behind,
            why,
        }) => Ok(member(
            StatusCode::ACCEPTED,
            id,
            MemberRole::Learner,
            revision,
            Some(why),
        )),
        Err(ChangeRefused { kind, why }) => {
            let why = format!("node {id} is a learner now, and was not promoted: {why}");
            // The node was added, but not promoted. A repeated request continues from there.
            Err(refused(ChangeRefused { kind, why }).applied(Applied::Unknown))
        }
    }
}

/// `POST /v1/cluster/members/{id}/promote`
async fn promote(State(api): State<Api>, id: Segment) -> Result<Response, Error> {
    let id = member_id(&id)?;
    let revision = change(&api, GroupChange::Promote { id })
        .await?
        .map_err(refused)?;
    Ok(member(
        StatusCode::OK,
        id,
        MemberRole::Voter,
        revision,
        None,
    ))
}

/// `DELETE /v1/cluster/members/{id}`
async fn remove(State(api): State<Api>, id: Segment) -> Result<Response, Error> {
    let id = member_id(&id)?;
    let revision = change(&api, GroupChange::Remove { id })
        .await?
        .map_err(refused)?;
    Ok(member(
        StatusCode::OK,
        id,
        MemberRole::Removed,
        revision,
        None,
    ))
}

/// `POST /v1/cluster/transfer-leader`
async fn transfer_leader(
    State(api): State<Api>,
    target: AuditTarget,
    request: Request,
) -> Result<Response, Error> {
    let TransferLeaderBody { to } =
        request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    target.set(to.to_string());
    request::check_node_id("to", to)?;

    let revision = change(&api, GroupChange::TransferLeader { to })
        .await?
        .map_err(refused)?;
    let answer = LeaderAnswer {
        leader: to,
        revision,
    };
    Ok(RevisionHeaders::revision(revision).json(StatusCode::OK, &answer))
}

/// Requests a change of the group from the leader.
async fn change(api: &Api, change: GroupChange) -> Result<Result<Revision, ChangeRefused>, Error> {
    match api.ask(DirectoryRequest::Change(change)).await? {
        Answer::Changed(changed) => Ok(changed),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}

fn member(
    status: StatusCode,
    id: u64,
    role: MemberRole,
    revision: Revision,
    message: Option<String>,
) -> Response {
    let answer = MemberAnswer {
        id,
        role,
        revision,
        message,
    };
    RevisionHeaders::revision(revision).json(status, &answer)
}

fn member_id(id: &Segment) -> Result<u64, Error> {
    let id = id.text().parse().map_err(|_| {
        Error::bad_request(format!("member: {:?} is no node id, a number", id.text()))
    })?;
    request::check_node_id("member", id)?;
    Ok(id)
}

fn check_address(peer: &str) -> Result<(), Error> {
    let has_port = switchboard_runtime::net::check_reachable(peer).is_ok();
    if has_port && peer.len() <= TEXT_BYTES_MAX {
        return Ok(());
    }
    Err(Error::bad_request(format!(
        "peer: {peer:?} is no address; give host:port, where the new node listens for peers"
    )))
}
