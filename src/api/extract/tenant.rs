//! App of a request, and the stored names of its users and topics.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::HeaderName;
use axum::http::request::Parts;
use switchboard_deadline::Deadline;
use switchboard_directory::limits::{DEFAULT_APP, is_app_key};
use switchboard_directory::{App, Role, scope};
use switchboard_push::Target;
use switchboard_push::view::FreshnessError;
use switchboard_wire::http::{APP_HEADER, ErrorCode};

use super::caller::Caller;
use super::request::{self, Query};
use crate::rule::{Access, Rule, Tenancy};
use crate::{Api, Error};

/// App of a request. A request that names none belongs to the default app.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tenant(Option<Arc<str>>);

impl Tenant {
    /// Checks an id from a request.
    pub(crate) fn named(id: &str) -> Result<Self, Error> {
        if is_app_key(id) {
            return Ok(Self(Some(id.into())));
        }
        Err(Error::bad_request(format!(
            "app: {id:?} is no id; expected letters, digits, `_`, `-` and `.`"
        )))
    }

    /// App of a stored name.
    pub(crate) fn of(stored: &str) -> Self {
        Self(scope::app_of(stored).map(Arc::from))
    }

    /// Id of the app; `None` for the default app.
    pub(crate) fn app(&self) -> Option<&str> {
        self.0.as_deref().filter(|id| *id != DEFAULT_APP)
    }

    /// Whether the request or its key names an app, which may be the default one.
    pub(crate) fn is_named(&self) -> bool {
        self.0.is_some()
    }

    /// Whether a stored name belongs to the app.
    pub(crate) fn owns(&self, stored: &str) -> bool {
        scope::app_of(stored) == self.app()
    }

    /// Stored form of a name that has no control characters.
    pub(crate) fn stored(&self, name: &str) -> Arc<str> {
        debug_assert!(
            !name.contains(char::is_control),
            "names are checked before they get a scope"
        );
        scope::stored(self.app(), name)
    }

    /// Checks a user id, and returns its stored form.
    pub(crate) fn user(&self, text: &str) -> Result<Arc<str>, Error> {
        request::check_user("user", text)?;
        Ok(self.stored(text))
    }

    /// Like [`Self::user`], for the field `users`.
    pub(crate) fn users(&self, texts: &[String]) -> Result<Vec<Arc<str>>, Error> {
        let user = |(index, text): (usize, &String)| {
            request::check_user(format_args!("users[{index}]"), text)?;
            Ok(self.stored(text))
        };
        texts.iter().enumerate().map(user).collect()
    }

    /// Checks a topic, and returns its stored form.
    pub(crate) fn topic(&self, text: &str) -> Result<Arc<str>, Error> {
        request::check_topic("topic", self.app(), text)?;
        Ok(self.stored(text))
    }

    /// Like [`Self::topic`], for the field `topics`.
    pub(crate) fn topics(&self, texts: &[String]) -> Result<Vec<Arc<str>>, Error> {
        let topic = |(index, text): (usize, &String)| {
            request::check_topic(format_args!("topics[{index}]"), self.app(), text)?;
            Ok(self.stored(text))
        };
        texts.iter().enumerate().map(topic).collect()
    }

    /// Checks a prefix of names, and returns its stored form; `None` for the whole default app.
    pub(crate) fn prefix(&self, text: Option<&str>) -> Result<Option<Arc<str>>, Error> {
        let text = text.unwrap_or_default();
        if text.contains(char::is_control) {
            return Err(Error::bad_request(format!(
                "prefix: {text:?} has a control character"
            )));
        }
        Ok(Some(self.stored(text)).filter(|prefix| !prefix.is_empty()))
    }

    /// Target of a broadcast. The topic without a name stands for all clients of an app.
    pub(crate) fn everybody(&self) -> Target {
        self.app()
            .map_or(Target::All, |app| Target::Topic(scope::scoped(app, "")))
    }

    /// Finds the app in the directory; `None` for the default app.
    pub(crate) async fn find(&self, api: &Api) -> Result<Option<Arc<App>>, Error> {
        let Some(id) = self.app() else {
            return Ok(None);
        };

        let known = || api.backend.apps().get(id).cloned();
        if let Some(app) = known() {
            return Ok(Some(app));
        }

        // The app may be newer than the view of this process.
        catch_up(api).await?;
        known().map(Some).ok_or_else(|| {
            Error::new(
                ErrorCode::NotFound,
                format!("there is no app {id}; create it, or leave `app` out"),
            )
        })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Tenant {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        Caller::of(&parts.extensions).map(|caller| caller.tenant.clone())
    }
}

/// Waits until this process knows all apps that exist now.
async fn catch_up(api: &Api) -> Result<(), Error> {
    let confirmed = Deadline::after(api.limits.read_timeout)
        .limit(api.backend.view().linearize())
        .await;
    confirmed.map_err(|_| FreshnessError::Timeout)??;
    Ok(())
}

/// Gives the caller the app of its request, and checks that it may use the route in this app.
pub(crate) async fn select(
    api: &Api,
    rule: &Rule,
    caller: &mut Caller,
    parts: &mut Parts,
) -> Result<(), Error> {
    let forbidden = |why: String| Err(Error::new(ErrorCode::Forbidden, why));
    let own = &caller.tenant;
    let tenancy = rule.tenancy;

    match (tenancy, own.app()) {
        (Tenancy::Cluster | Tenancy::AllApps, Some(app)) => {
            return forbidden(format!(
                "this route concerns the whole cluster, and the key belongs to the app {app}"
            ));
        }
        (Tenancy::Cluster, None)
            if rule.access == Access::Role(Role::Gateway) && requested(parts)?.app().is_some() =>
        {
            return Err(Error::bad_request(
                "app: these routes serve only the default app; open a session stream",
            ));
        }
        (Tenancy::Cluster | Tenancy::Process, _) => return Ok(()),
        (Tenancy::App | Tenancy::AllApps, _) => {}
    }

    let tenant = Some(requested(parts)?)
        .filter(Tenant::is_named)
        .unwrap_or_else(|| own.clone());
    match own.app() {
        app if app == tenant.app() => {}
        Some(app) => {
            return forbidden(format!(
                "the key belongs to the app {app}, and reaches no other one"
            ));
        }
        None => {
            caller.check_role(Role::Admin)?;
            caller.check_all()?;
        }
    }

    if tenancy == Tenancy::App {
        caller.app = tenant.find(api).await?;
        if let Some(app) = caller.app.as_ref().filter(|app| !app.settings.enabled) {
            return forbidden(format!("the app {} is disabled", app.id));
        }
    } else {
        caller.app = tenant
            .app()
            .and_then(|id| api.backend.apps().get(id).cloned());
    }

    if let Some(id) = &tenant.0 {
        add_to_query(parts, id)?;
    }
    caller.tenant = tenant;
    Ok(())
}

/// App in the query and in the header.
fn requested(parts: &Parts) -> Result<Tenant, Error> {
    let query = Query::of(&parts.uri);

    let of_headers = parts
        .headers
        .get_all(const { HeaderName::from_static(APP_HEADER) })
        .iter()
        .map(|value| String::from_utf8_lossy(value.as_bytes()));
    let mut ids = of_headers.chain(query.values("app").map(Into::into));
    let Some(id) = ids.next() else {
        return Ok(Tenant::default());
    };

    if ids.any(|other| other != id) {
        return Err(Error::bad_request(
            "app, Switchboard-App: they name different apps; send one",
        ));
    }
    Tenant::named(&id)
}

/// Names the app in the query, because a forwarded read has neither the key nor the headers.
fn add_to_query(parts: &mut Parts, id: &str) -> Result<(), Error> {
    let target = format!(
        "{}?app={id}&{}",
        parts.uri.path(),
        parts.uri.query().unwrap_or_default()
    );
    parts.uri = target
        .parse()
        .map_err(|_| Error::bad_request("query: too long"))?;
    Ok(())
}
