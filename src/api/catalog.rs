//! All routes, by subject.

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::answer::JSON;
use crate::compat::{goim, pusher};
use crate::route::Group;
use crate::route::{Route, Success};
use crate::routes::{
    apps, audit, bans, calls, connections, control, diagnosis, drain, gateways, keys, logout,
    member_rules, members, message_backup, message_rules, message_streams, messages, process,
    processes, push, push_stats, rights, rule_topics, servers, sessions, state, store_changes,
    sync, topic_users, topics, user_topics, users, watch, webhooks,
};
use crate::rule::{Access, Rule};
use crate::{Api, openapi, session_stream};

/// Groups in the order of the OpenAPI description.
pub(crate) const GROUPS: &[Group] = &[
    Group {
        name: "Pushes",
        description: "Messages to clients",
        routes: &[
            push::ROUTES,
            push::batch::ROUTES,
            push::users::ROUTES,
            push::targets::ROUTES,
            push::missed::ROUTES,
        ],
    },
    Group {
        name: "Calls",
        description: "Requests to one client, with its answer",
        routes: &[calls::ROUTES],
    },
    Group {
        name: "Users",
        description: "Lookups, disconnects and bans of users",
        routes: &[
            users::ROUTES,
            user_topics::ROUTES,
            diagnosis::OF_USERS,
            topics::OF_USERS,
            control::OF_USERS,
            logout::ROUTES,
            bans::ROUTES,
        ],
    },
    Group {
        name: "Connections",
        description: "Single connections",
        routes: &[connections::ROUTES, control::ROUTES],
    },
    Group {
        name: "Topics",
        description: "Topics, their subscribers and their members",
        routes: &[
            topics::ROUTES,
            topic_users::ROUTES,
            member_rules::ROUTES,
            rule_topics::ROUTES,
        ],
    },
    Group {
        name: "Messages",
        description: "Stored messages of users and topics",
        routes: &[messages::ROUTES, message_streams::ROUTES],
    },
    Group {
        name: "Message rules",
        description: "Rules and store of stored messages",
        routes: &[
            message_rules::ROUTES,
            store_changes::ROUTES,
            message_backup::ROUTES,
        ],
    },
    Group {
        name: "Gateways",
        description: "Gateways, servers and totals",
        routes: &[gateways::ROUTES, servers::ROUTES, drain::ROUTES],
    },
    Group {
        name: "Events",
        description: "Watches and webhooks",
        routes: &[watch::ROUTES, webhooks::ROUTES],
    },
    Group {
        name: "Sessions",
        description: "Sessions of custom gateways",
        routes: &[sync::ROUTES, sessions::ROUTES, session_stream::ROUTES],
    },
    Group {
        name: "Process",
        description: "State of the answering process",
        routes: &[process::ROUTES, rights::ROUTES, ROUTES],
    },
    Group {
        name: "Cluster",
        description: "Directory nodes, snapshots and backups",
        routes: &[
            process::OF_CLUSTER,
            diagnosis::ROUTES,
            processes::ROUTES,
            push_stats::ROUTES,
            members::ROUTES,
            state::ROUTES,
        ],
    },
    Group {
        name: "Apps",
        description: "Tenants and their credentials",
        routes: &[apps::ROUTES, apps::deliveries::ROUTES],
    },
    Group {
        name: "Keys",
        description: "Keys of services, and the audit log",
        routes: &[keys::ROUTES, audit::ROUTES],
    },
    Group {
        name: "goim",
        description: "HTTP API of goim's services",
        routes: &[
            goim::push::ROUTES,
            goim::online::ROUTES,
            goim::nodes::ROUTES,
        ],
    },
    Group {
        name: "Pusher",
        description: "HTTP API of Pusher, whose requests are signed with the secret of an app",
        routes: &[pusher::trigger::ROUTES, pusher::queries::ROUTES],
    },
];

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_process(Access::Open),
    answers: &[Success::of(&["application/json"], "OpenAPI description.")],
    ..Route::new("GET", "/v1/openapi.json", |request, api| {
        get.call(request, api)
    })
    .named("getOpenApi", "Describe the API")
}];

/// `GET /v1/openapi.json`
async fn get(State(api): State<Api>) -> Response {
    let text = api.description.get_or_init(|| {
        serde_json::to_vec(&openapi::description(GROUPS, &api.limits))
            .expect("a JSON value has a JSON form")
            .into()
    });
    (StatusCode::OK, [(header::CONTENT_TYPE, JSON)], text.clone()).into_response()
}
