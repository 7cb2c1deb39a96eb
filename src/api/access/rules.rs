//! Table of all routes: which role each one needs, what it reaches, and its name in the audit log.

use axum::http::Method;
use switchboard_directory::Role;
use switchboard_directory::Role::{Admin, Control, Gateway, Push, Read};

/// Right that a route needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// None.
    Open,
    /// Any key, unless health checks are open.
    Health,
    /// Any key, unless metrics are open.
    Metrics,
    /// A key with this role.
    Role(Role),
}

/// Users and topics that a route reaches. A key can be limited to some of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// None.
    Nothing,
    /// The user in the path.
    User,
    /// The subscribers of the topic in the path.
    Topic,
    /// The user of the connection in the path.
    Connection,
    /// Those in the query or the body. The handler checks them.
    Request,
    /// All users and topics.
    All,
}

/// Relation of a route to apps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tenancy {
    /// The route serves the app of the request.
    App,
    /// The route manages objects of all apps, or of a selected one. Keys of apps are refused.
    AllApps,
    /// The route shows nothing of any app.
    Process,
    /// The route concerns the whole cluster. Keys of apps are refused.
    Cluster,
}

/// Rule of a route and method.
#[derive(Debug)]
pub(crate) struct Rule {
    /// `*` for all methods.
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    pub(crate) access: Access,
    pub(crate) reach: Reach,
    /// Name in the audit log. Empty if the route is not recorded there.
    pub(crate) action: &'static str,
}

/// Reason why there is no rule for a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RuleMissing {
    /// The route has rules, but none for this method.
    Method,
    /// The route has no rule.
    Route,
}

impl Rule {
    /// Relation of the route to apps. A route about a new subject is closed to their keys.
    pub(crate) fn tenancy(&self) -> Tenancy {
        let subject = self.path.trim_start_matches("/v1").split(['/', ':']).nth(1).unwrap_or_default();
        match subject {
            "users" | "topics" | "connections" | "push" | "broadcast" | "bans" | "stats" | "watch" | "webhooks"
            | "goim" => Tenancy::App,
            "gateways" if self.method == "GET" => Tenancy::App,
            "keys" | "audit" => Tenancy::AllApps,
            "info" | "livez" | "readyz" => Tenancy::Process,
            _ => Tenancy::Cluster,
        }
    }

    /// Whether a request can select an app.
    pub(crate) fn takes_app(&self) -> bool {
        matches!(self.tenancy(), Tenancy::App | Tenancy::AllApps)
    }

    /// Whether operators need the route to diagnose or save a node that runs alone.
    pub(super) fn serves_recovery(&self) -> bool {
        const PATHS: [&str; 6] = ["/livez", "/readyz", "/metrics", "/v1/info", "/v1/cluster", "/v1/cluster/backup"];
        self.method == "GET" && PATHS.contains(&self.path)
    }

    /// Whether the path has a parameter.
    pub(super) fn names_an_object(&self) -> bool {
        self.path.contains('{')
    }
}

/// Finds the rule for a route and method. `HEAD` has the rule of `GET`.
pub(crate) fn find(path: &str, method: &Method) -> Result<&'static Rule, RuleMissing> {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    let mut missing = RuleMissing::Route;
    for rule in RULES.iter().filter(|rule| rule.path == path) {
        if rule.method == method || rule.method == "*" {
            return Ok(rule);
        }
        missing = RuleMissing::Method;
    }
    Err(missing)
}

const fn open(path: &'static str) -> Rule {
    Rule { method: "*", path, access: Access::Open, reach: Reach::Nothing, action: "" }
}

const fn about_process(path: &'static str, access: Access) -> Rule {
    Rule { method: "GET", path, access, reach: Reach::Nothing, action: "" }
}

/// Rule of a route that changes nothing, or nothing that the audit log records.
const fn plain(method: &'static str, path: &'static str, role: Role, reach: Reach) -> Rule {
    Rule { method, path, access: Access::Role(role), reach, action: "" }
}

/// Rule of a route whose requests the audit log records.
const fn audited(method: &'static str, path: &'static str, role: Role, reach: Reach, action: &'static str) -> Rule {
    Rule { method, path, access: Access::Role(role), reach, action }
}

/// All rules. Pushes come first, because they are the most frequent requests.
pub(crate) const RULES: &[Rule] = &[
    plain("POST", "/v1/users/{user}/push", Push, Reach::User),
    plain("POST", "/v1/topics/{topic}/push", Push, Reach::Topic),
    plain("POST", "/v1/connections/{id}/push", Push, Reach::Connection),
    plain("POST", "/v1/users:push", Push, Reach::Request),
    plain("POST", "/v1/push:batch", Push, Reach::Request),
    plain("POST", "/v1/broadcast", Push, Reach::All),
    plain("GET", "/v1/users/{user}", Read, Reach::User),
    plain("POST", "/v1/users:lookup", Read, Reach::Request),
    plain("GET", "/v1/users/{user}/history", Read, Reach::User),
    audited("POST", "/v1/users/{user}/subscribe", Control, Reach::User, "user.subscribe"),
    audited("POST", "/v1/users/{user}/unsubscribe", Control, Reach::User, "user.unsubscribe"),
    audited("POST", "/v1/users/{user}/disconnect", Control, Reach::User, "user.disconnect"),
    audited("POST", "/v1/users/{user}/logout", Control, Reach::User, "user.logout"),
    plain("GET", "/v1/connections", Read, Reach::Request),
    plain("GET", "/v1/connections/{id}", Read, Reach::Connection),
    audited("DELETE", "/v1/connections/{id}", Control, Reach::Connection, "connection.disconnect"),
    audited("PUT", "/v1/connections/{id}/meta", Control, Reach::Connection, "connection.meta"),
    plain("GET", "/v1/bans", Control, Reach::All),
    audited("PUT", "/v1/bans/{user}", Control, Reach::User, "user.ban"),
    audited("DELETE", "/v1/bans/{user}", Control, Reach::User, "user.unban"),
    plain("GET", "/v1/topics", Read, Reach::All),
    plain("GET", "/v1/topics/{topic}", Read, Reach::Topic),
    plain("GET", "/v1/topics/{topic}/members", Read, Reach::Topic),
    plain("GET", "/v1/stats", Read, Reach::All),
    plain("GET", "/v1/gateways", Read, Reach::All),
    audited("POST", "/v1/gateways/{id}/drain", Control, Reach::All, "gateway.drain"),
    audited("DELETE", "/v1/gateways/{id}/drain", Control, Reach::All, "gateway.undrain"),
    plain("GET", "/v1/watch", Read, Reach::Request),
    plain("GET", "/v1/webhooks", Control, Reach::All),
    audited("POST", "/v1/webhooks", Control, Reach::All, "webhook.create"),
    plain("GET", "/v1/webhooks/{id}", Control, Reach::All),
    audited("DELETE", "/v1/webhooks/{id}", Control, Reach::All, "webhook.remove"),
    plain("GET", "/v1/webhooks/{id}/dead", Control, Reach::All),
    plain("POST", "/v1/sessions", Gateway, Reach::All),
    plain("POST", "/v1/sessions:sync", Gateway, Reach::All),
    plain("DELETE", "/v1/sessions/{session}", Gateway, Reach::All),
    plain("PUT", "/v1/sessions/{session}/renew", Gateway, Reach::All),
    plain("POST", "/v1/sessions/{session}/batch", Gateway, Reach::All),
    plain("GET", "/v1/info", Read, Reach::Nothing),
    plain("GET", "/v1/cluster", Read, Reach::Nothing),
    plain("GET", "/v1/cluster/hash", Admin, Reach::All),
    plain("GET", "/v1/cluster/backup", Admin, Reach::All),
    audited("POST", "/v1/cluster/snapshot", Admin, Reach::All, "cluster.snapshot"),
    audited("POST", "/v1/cluster/members", Admin, Reach::All, "member.add"),
    audited("DELETE", "/v1/cluster/members/{id}", Admin, Reach::All, "member.remove"),
    audited("POST", "/v1/cluster/members/{id}/promote", Admin, Reach::All, "member.promote"),
    audited("POST", "/v1/cluster/transfer-leader", Admin, Reach::All, "leader.transfer"),
    plain("GET", "/v1/apps", Admin, Reach::All),
    audited("POST", "/v1/apps", Admin, Reach::All, "app.create"),
    plain("GET", "/v1/apps/{id}", Admin, Reach::All),
    plain("GET", "/v1/apps/{id}/webhooks", Admin, Reach::All),
    audited("PATCH", "/v1/apps/{id}", Admin, Reach::All, "app.update"),
    audited("DELETE", "/v1/apps/{id}", Admin, Reach::All, "app.remove"),
    audited("POST", "/v1/apps/{id}/rotate", Admin, Reach::All, "app.rotate"),
    plain("GET", "/v1/keys", Admin, Reach::All),
    audited("POST", "/v1/keys", Admin, Reach::All, "key.create"),
    audited("DELETE", "/v1/keys/{name}", Admin, Reach::All, "key.revoke"),
    plain("GET", "/v1/audit", Admin, Reach::All),
    plain("POST", "/goim/push/keys", Push, Reach::Request),
    plain("POST", "/goim/push/mids", Push, Reach::Request),
    plain("POST", "/goim/push/room", Push, Reach::Request),
    plain("POST", "/goim/push/all", Push, Reach::All),
    plain("GET", "/goim/online/top", Read, Reach::All),
    plain("GET", "/goim/online/room", Read, Reach::Request),
    plain("GET", "/goim/online/total", Read, Reach::All),
    plain("GET", "/goim/nodes/weighted", Read, Reach::All),
    plain("GET", "/goim/nodes/instances", Read, Reach::All),
    about_process("/v1/access", Access::Open),
    about_process("/livez", Access::Health),
    about_process("/readyz", Access::Health),
    about_process("/metrics", Access::Metrics),
    open("/v1/cluster/members/{id}/demote"),
    about_process("/v1/openapi.json", Access::Open),
];
