//! End of a caller's key or app, during a request that was admitted before.
//!
//! A request does nothing further once this process knows of that end. A process learns of a
//! removal before it shows anything of a later app with the same id, so no request reaches it.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::response::Response;
use futures_util::{FutureExt, StreamExt, stream};
use switchboard_deadline::Deadline;
use switchboard_directory::{ApiKey, App, scope};
use switchboard_runtime::clock;
use switchboard_wire::http::ErrorCode;

use super::caller::Caller;
use crate::{Backend, Error};

/// Longest wait for the expiry of a key without a look at the wall clock, which may be set.
const CLOCK_CHECK_EVERY: Duration = Duration::from_secs(10);

/// Key and app of a request, as they were at its admission.
#[derive(Debug, Clone)]
pub(crate) struct Validity {
    key: Option<Arc<ApiKey>>,
    app: Option<Arc<App>>,
}

impl Validity {
    pub(crate) fn of(caller: &Caller) -> Self {
        Self {
            key: caller.key().cloned(),
            app: caller.app.clone(),
        }
    }

    /// Validity of a request that is signed with the secret of an app.
    pub(crate) fn of_app(app: &Arc<App>) -> Self {
        Self {
            key: None,
            app: Some(Arc::clone(app)),
        }
    }

    /// Whether the request has a key or an app, and so can lose it.
    pub(crate) fn can_end(&self) -> bool {
        self.key.is_some() || self.app.is_some()
    }

    /// Runs `work` until the end. The end is looked for before each of its steps, and after the
    /// last one, whose result the end may have caused.
    pub(crate) async fn limit<T>(
        &self,
        backend: &dyn Backend,
        work: impl Future<Output = T>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            refusal = self.end(backend) => Err(refusal),
            done = work => self.check(backend).map(|()| done),
        }
    }

    /// Breaks a streamed body off at the end, so that no reader takes it for complete.
    pub(crate) fn limit_body(self, backend: &Arc<dyn Backend>, response: Response) -> Response {
        if response.body().size_hint().exact().is_some() {
            return response;
        }

        let mut end = self.into_end(Arc::clone(backend)).boxed().fuse();
        response.map(|body| {
            let mut parts = body.into_data_stream();
            Body::from_stream(stream::poll_fn(move |context| {
                if end.poll_unpin(context).is_ready() {
                    let ended = io::Error::other("the key or the app of the request has ended");
                    return Poll::Ready(Some(Err(axum::Error::new(ended))));
                }
                parts.poll_next_unpin(context)
            }))
        })
    }

    /// Like [`Self::end`], for a response that outlives its handler.
    pub(crate) async fn into_end(self, backend: Arc<dyn Backend>) -> Error {
        self.end(&*backend).await
    }

    /// Waits until the key is revoked or expires, or the app is disabled or removed.
    async fn end(&self, backend: &dyn Backend) -> Error {
        if !self.can_end() {
            return pending().await;
        }

        // The subscription comes first, so that no change falls between a check and the wait.
        let mut changes = backend.access_changes();
        loop {
            if let Err(refusal) = self.check(backend) {
                return refusal;
            }

            let changed = changes
                .changed()
                .map(|open| open.expect("a backend keeps the sender"));
            if let Some(next_check) = self.next_expiry_check() {
                // Either outcome leads to the next check.
                let _ = Box::pin(next_check.limit(changed)).await;
            } else {
                changed.await;
            }
        }
    }

    fn next_expiry_check(&self) -> Option<Deadline> {
        let until_ms = self.key.as_ref()?.until_ms?;
        let left = Duration::from_millis(until_ms.saturating_sub(clock::wall_ms()));
        Some(Deadline::after(left.min(CLOCK_CHECK_EVERY)))
    }

    fn check(&self, backend: &dyn Backend) -> Result<(), Error> {
        if let Some(key) = &self.key {
            check_expiry(key)?;
            // A node that runs alone has admitted the request with a key from its disk.
            if backend.key(&key.hash).is_ok_and(|known| known.is_none()) {
                let why = format!(
                    "the key {:?} was revoked during this request",
                    scope::bare(&key.name)
                );
                return Err(Error::new(ErrorCode::Unauthorized, why));
            }
        }

        let Some(admitted) = &self.app else {
            return Ok(());
        };
        let fate = match backend
            .apps()
            .get(&admitted.id)
            .filter(|app| app.continues(admitted))
        {
            None => "removed",
            Some(app) if admitted.settings.enabled && !app.settings.enabled => "disabled",
            Some(_) => return Ok(()),
        };
        Err(Error::new(
            ErrorCode::Forbidden,
            format!("the app {} was {fate} during this request", admitted.id),
        ))
    }
}

/// Refuses a key whose time is over.
pub(crate) fn check_expiry(key: &ApiKey) -> Result<(), Error> {
    let Some(until_ms) = key
        .until_ms
        .filter(|until_ms| *until_ms <= clock::wall_ms())
    else {
        return Ok(());
    };

    let why = format!(
        "the key {:?} expired at {}",
        scope::bare(&key.name),
        clock::rfc3339(until_ms)
    );
    Err(Error::new(ErrorCode::Unauthorized, why))
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;
    use switchboard_directory::{KeyHash, Role};

    use super::*;
    use crate::testing::TestBackend;

    #[tokio::test]
    async fn an_end_during_the_last_step_of_a_request_replaces_its_result() {
        let backend = TestBackend::new();
        let key = Arc::new(ApiKey::unlimited(
            "service",
            KeyHash::of("text"),
            Role::Push,
            0,
        ));
        backend
            .overrides
            .lock()
            .unwrap()
            .keys
            .push(Arc::clone(&key));
        let validity = Validity::of(&Caller::new(key));
        assert!(validity.limit(&*backend, async {}).await.is_ok());

        let revoke = async { backend.overrides.lock().unwrap().keys.clear() };
        let refusal = validity.limit(&*backend, revoke).await.unwrap_err();
        assert_eq!(refusal.into_response().status(), 401);
    }

    #[tokio::test]
    async fn a_download_breaks_off_when_its_app_is_gone() {
        let backend: Arc<dyn Backend> = TestBackend::new();
        let download =
            Body::from_stream(stream::iter([Ok::<_, io::Error>("part")])).into_response();
        let removed = Validity::of_app(&App::new("shop", "key", "secret", 0).into());

        let body = removed.limit_body(&backend, download).into_body();
        assert!(axum::body::to_bytes(body, usize::MAX).await.is_err());
    }
}
