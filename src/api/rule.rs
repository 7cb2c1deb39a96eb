//! Rule of a route: the right that it needs, what it reaches, its relation to apps, and its name in
//! the audit log.

use switchboard_directory::Role;

/// Right that a route needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// None.
    Open,
    /// Any key, unless health checks are open.
    Health,
    /// The key for metrics, or one with the role `read`, unless metrics are open.
    Metrics,
    /// Any key. The handler checks its roles.
    Key,
    /// A key with this role.
    Role(Role),
    /// None. The handler follows the rules of Pusher, by which a service signs its requests.
    Pusher,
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

/// Rule of a route.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rule {
    pub(crate) access: Access,
    pub(crate) reach: Reach,
    pub(crate) tenancy: Tenancy,
    /// Name in the audit log. Empty if the route is not recorded there.
    pub(crate) action: &'static str,
    /// Whether operators need the route to diagnose or save a node that runs alone.
    pub(crate) serves_recovery: bool,
    /// Whether the handler deals with the end of its caller's key or app. Otherwise the middleware
    /// drops the handler at that end.
    pub(crate) checks_validity: bool,
}

impl Rule {
    /// Rule of a route that shows nothing of any app.
    pub(crate) const fn of_process(access: Access) -> Self {
        Self {
            access,
            reach: Reach::Nothing,
            tenancy: Tenancy::Process,
            action: "",
            serves_recovery: false,
            checks_validity: false,
        }
    }

    /// Rule of a route that serves the app of the request.
    pub(crate) const fn of_app(role: Role, reach: Reach) -> Self {
        Self {
            reach,
            tenancy: Tenancy::App,
            ..Self::of_process(Access::Role(role))
        }
    }

    /// Rule of a route that concerns the whole cluster.
    pub(crate) const fn of_cluster(role: Role) -> Self {
        Self {
            tenancy: Tenancy::Cluster,
            ..Self::of_app(role, Reach::All)
        }
    }

    /// Rule of a route that manages objects of all apps.
    pub(crate) const fn of_all_apps(role: Role) -> Self {
        Self {
            tenancy: Tenancy::AllApps,
            ..Self::of_cluster(role)
        }
    }

    /// Records the requests in the audit log.
    pub(crate) const fn audited(self, action: &'static str) -> Self {
        Self { action, ..self }
    }

    /// Serves the route also on a node that runs alone.
    pub(crate) const fn for_recovery(self) -> Self {
        Self {
            serves_recovery: true,
            ..self
        }
    }

    /// Leaves the end of the caller's key or app to the handler.
    pub(crate) const fn checking_validity(self) -> Self {
        Self {
            checks_validity: true,
            ..self
        }
    }

    /// Whether the audit log records the requests.
    pub(crate) fn is_audited(&self) -> bool {
        !self.action.is_empty()
    }

    /// Whether a request can select an app.
    pub(crate) fn takes_app(&self) -> bool {
        matches!(self.tenancy, Tenancy::App | Tenancy::AllApps)
    }
}

/// Whether a path belongs to the interface of goim, with or without a route.
pub(crate) fn is_goim_path(path: &str) -> bool {
    path.strip_prefix("/goim")
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
