//! Freshness of reads: parameters, waiting for a fresh view, and headers of the answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::{Uri, header};
use axum::response::{IntoResponse, Response};
use switchboard_deadline::Deadline;
use switchboard_directory::Revision;
use switchboard_push::PushRequest;
use switchboard_push::view::{AtRevision, FreshnessError, TopicSessions, View};
use switchboard_wire::http::ErrorCode;

use super::request::{Query, not_within};
use crate::answer::RevisionHeaders;
use crate::{Api, ApiLimits, Error, answer};

/// Value that a read has found, with the headers for its answer.
pub(crate) struct ReadResult<T> {
    pub(crate) value: T,
    pub(crate) revision: Revision,
    pub(crate) headers: RevisionHeaders,
}

/// Required freshness of an answer.
#[derive(Debug, Clone)]
pub(crate) struct Freshness {
    cached: bool,
    /// Whether a linearizable read has confirmed the view since the request arrived.
    has_round: bool,
    /// Whether the caller has asked for `cached` by name.
    accepts_any_age: bool,
    max_stale: Option<Duration>,
    min_revision: Option<Revision>,
    /// Timeout from the caller.
    timeout: Option<Duration>,
    within: Duration,
}

impl Freshness {
    /// Parses the parameters of a read. The default is linearizable.
    pub(crate) fn from_query(query: &Query, limits: &ApiLimits) -> Result<Self, Error> {
        Self::with_default(false, query, limits)
    }

    /// Parses the parameters of a push. By default the router sees to a view that is young enough.
    pub(crate) fn of_push(query: &Query, limits: &ApiLimits) -> Result<Self, Error> {
        Self::with_default(true, query, limits)
    }

    /// Parses the parameters of a read of the process's own state. The default is a cached view, so
    /// that a node without a quorum answers, too.
    pub(crate) fn of_own_state(query: &Query, limits: &ApiLimits) -> Result<Self, Error> {
        Self::with_default(true, query, limits)
    }

    /// The same limits for a read that is linearizable, whatever the caller accepts.
    pub(crate) fn linearizable(self) -> Self {
        Self {
            cached: false,
            accepts_any_age: false,
            ..self
        }
    }

    /// The same limits for a further read of a request, after one that has succeeded.
    pub(crate) fn after_round(&self) -> Self {
        Self {
            has_round: !self.cached,
            ..self.clone()
        }
    }

    /// Whether a read begins with a round to the leader.
    pub(crate) fn needs_round(&self) -> bool {
        !self.cached && !self.has_round
    }

    /// Whether the answer must come from memory, without other processes.
    pub(crate) fn is_cached(&self) -> bool {
        self.cached
    }

    /// Whether a revision is as new as the caller demands.
    pub(crate) fn accepts(&self, revision: Revision) -> bool {
        self.min_revision.is_none_or(|min| revision >= min)
    }

    /// Maximum wait for the answer.
    pub(crate) fn within(&self) -> Duration {
        self.within
    }

    fn with_default(cached: bool, query: &Query, limits: &ApiLimits) -> Result<Self, Error> {
        let cached = match query.text("consistency") {
            None => cached,
            Some("linearizable") => false,
            Some("cached") => true,
            Some(other) => {
                return Err(Error::bad_request(format!(
                    "consistency: {other:?} is neither linearizable nor cached"
                )));
            }
        };

        let timeout = query.millis("timeout_ms")?;
        if let Some(timeout) = timeout
            && (timeout.is_zero() || timeout > limits.timeout_max)
        {
            let max_ms = limits.timeout_max.as_millis();
            return Err(not_within("timeout_ms", timeout.as_millis(), 1, max_ms));
        }

        Ok(Self {
            cached,
            has_round: false,
            accepts_any_age: cached && query.text("consistency").is_some(),
            max_stale: query.millis("max_stale_ms")?,
            min_revision: query.parsed("min_revision")?,
            timeout,
            within: timeout.unwrap_or(limits.read_timeout),
        })
    }

    /// Waits until the view is fresh enough, then calls `look`. The answer names exactly the
    /// revision that `look` has read.
    pub(crate) async fn read<T>(
        &self,
        view: &dyn View,
        look: impl FnOnce(&dyn View) -> AtRevision<T>,
    ) -> Result<ReadResult<T>, Error> {
        self.read_found(view, async { Ok(look(view)) }).await
    }

    /// Like [`Self::read`], for the sessions of a topic.
    pub(crate) async fn read_topic(
        &self,
        view: &dyn View,
        topic: &Arc<str>,
    ) -> Result<ReadResult<TopicSessions>, Error> {
        let look = async {
            let value = TopicSessions::find(view, topic).await;
            Ok(AtRevision {
                revision: value.revision,
                value,
            })
        };
        self.read_found(view, look).await
    }

    /// Like [`Self::read`], if reading may involve another process.
    pub(crate) async fn read_found<T>(
        &self,
        view: &dyn View,
        look: impl Future<Output = Result<AtRevision<T>, FreshnessError>>,
    ) -> Result<ReadResult<T>, Error> {
        self.freshen(view).await?;

        let found = Deadline::after(self.within).limit(look).await;
        let AtRevision { value, revision } = found
            .map_err(|_| Error::new(ErrorCode::Timeout, FreshnessError::Timeout.to_string()))??;

        let mut headers = RevisionHeaders::revision(revision);
        if self.cached {
            // Measured after the read, so that the result can't be older than stated.
            headers.staleness = view.staleness();
            self.refuse_stale(headers.staleness)?;
        }
        Ok(ReadResult {
            value,
            revision,
            headers,
        })
    }

    /// Like [`Self::read_found`], for a read of all connections. `None` if the view does not hold
    /// them, before the read or after it.
    pub(crate) async fn read_whole<T>(
        &self,
        view: &dyn View,
        look: impl Future<Output = Result<AtRevision<T>, FreshnessError>>,
    ) -> Result<Option<ReadResult<T>>, Error> {
        if !view.holds_all() {
            return Ok(None);
        }

        let held_all = AtomicBool::new(false);
        let look = async {
            held_all.store(view.holds_all(), Ordering::Relaxed);
            look.await
        };
        let found = self.read_found(view, look).await?;
        Ok((held_all.into_inner() && view.holds_all()).then_some(found))
    }

    /// Waits until the view is fresh enough for these pushes. If the caller has chosen a
    /// consistency, the router takes that view as it is.
    pub(crate) async fn prepare(
        &self,
        view: &dyn View,
        pushes: &mut [PushRequest],
    ) -> Result<(), Error> {
        for push in pushes {
            push.is_cached = self.accepts_any_age || !self.cached;
        }
        self.freshen(view).await
    }

    /// Waits until the view is fresh enough.
    pub(crate) async fn freshen(&self, view: &dyn View) -> Result<(), Error> {
        if self.needs_round() {
            self.linearize(view).await?;
        }

        match self
            .min_revision
            .filter(|revision| view.revision() < *revision)
        {
            Some(revision) => self.reach(view, revision).await,
            None => Ok(()),
        }
    }

    async fn linearize(&self, view: &dyn View) -> Result<(), Error> {
        match Deadline::after(self.within).limit(view.linearize()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(stale)) => Err(stale.into()),
            Err(_) if view.obstacle() == FreshnessError::Stale => Err(FreshnessError::Stale.into()),
            Err(_) if self.timeout.is_none() => Err(FreshnessError::Timeout.into()),
            Err(_) => Err(Error::new(
                ErrorCode::Timeout,
                FreshnessError::Timeout.to_string(),
            )),
        }
    }

    async fn reach(&self, view: &dyn View, revision: Revision) -> Result<(), Error> {
        view.reach(revision, self.within)
            .await
            .map_err(|stale| match stale {
                FreshnessError::NoQuorum | FreshnessError::Stale | FreshnessError::TooMany => {
                    stale.into()
                }
                FreshnessError::Timeout => {
                    let message = format!(
                        "revision {revision} was not reached in time; this process is at {}",
                        view.revision()
                    );
                    Error::new(ErrorCode::Timeout, message)
                }
            })
    }

    fn refuse_stale(&self, staleness: Option<Duration>) -> Result<(), Error> {
        let message = match staleness {
            Some(staleness) if self.max_stale.is_none_or(|max| staleness <= max) => return Ok(()),
            Some(staleness) => format!("the cached state may be {} ms old", staleness.as_millis()),
            // The view was never confirmed and may be empty. An empty view must not appear as
            // "offline".
            None => String::from("this process has not loaded the directory yet"),
        };
        Err(Error::new(ErrorCode::Unavailable, message))
    }
}

impl Api {
    /// Forwards a read to a directory node, if this process lacks the data.
    pub(crate) async fn pass_on(&self, uri: &Uri, fresh: &Freshness) -> Result<Response, Error> {
        let path = uri
            .path_and_query()
            .map_or(uri.path(), |path| path.as_str());

        let forwarded = Deadline::after(fresh.within())
            .limit(self.forward(path))
            .await
            .map_err(|_| Error::new(ErrorCode::Timeout, "no directory node answered in time"))??;

        let mut response = (forwarded.status, forwarded.body).into_response();
        for name in [
            header::CONTENT_TYPE,
            answer::X_REVISION,
            answer::X_STALENESS,
            header::RETRY_AFTER,
        ] {
            if let Some(value) = forwarded.headers.get(&name) {
                response.headers_mut().insert(name, value.clone());
            }
        }
        Ok(response)
    }
}
