//! Writes to a client: bursts from its outboxes, the fence, and the results of pushes.

use std::future::{poll_fn, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use futures_util::future::Either;
use switchboard_deadline::Deadline;
use switchboard_directory::Revision;
use switchboard_push::view::Confirmation;

use super::{Connection, DisconnectCause, Protocol, Step};
use crate::connection::handle::Handle;
use crate::connection::outbox::{Burst, InFlightPushes};
use crate::connection::reply::Reply;
use crate::transport::frames::Frames;
use crate::transport::{Transport, write_steadily};
use crate::upstream;

/// Polls a future only while the client may be served. The check runs at each poll, right before
/// any read or write, so a process that was stalled does nothing that it may no longer do. The
/// handle is woken when the client may be served again; callers wait for that at the same time.
/// Without a serial the gateway could not enter the subscriptions that the client asks for.
pub(super) fn served<F: Future>(
    handle: &Handle,
    mut work: Pin<&mut F>,
) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        if handle.serial() > 0 && handle.may_serve() {
            work.as_mut().poll(context)
        } else {
            Poll::Pending
        }
    })
}

impl<T: Transport> Connection<'_, T> {
    /// Writes everything that is queued for the client under all of its names, and reports the
    /// result of each push.
    pub(crate) async fn write_queued<P: Protocol<T>>(&mut self, protocol: &mut P) -> Step {
        // `confirm` may add aliases, so the loop can't hold an iterator over the registrations.
        let mut position = 0;
        loop {
            let composed = {
                let Some(registration) = self.registrations().nth(position) else {
                    return Ok(());
                };
                let mut burst = registration.take(T::FRAMING, |frames, push| {
                    protocol.add_push(registration, push, frames)
                });
                if let Some(close_reason) = burst.close_reason {
                    return Err(DisconnectCause::Closed(close_reason));
                }

                // Only a confirmation has to wait. It is rare, so its large future is boxed.
                match burst.confirms() {
                    Some(revision) => {
                        Either::Left(Box::pin(self.confirm(protocol, position, revision, burst)))
                    }
                    None => Either::Right(ready((
                        self.compose(protocol, &mut burst, T::frames()),
                        burst.sent,
                    ))),
                }
            };

            let (frames, sent) = composed.await;
            let written = match frames {
                Ok(frames) => self.write(frames).await,
                Err(end) => Err(end),
            };

            // The pushes get their results even if the connection ends here.
            self.settle(position, sent, &written);
            written?;
            position += 1;
        }
    }

    fn registration(&self, position: usize) -> &Arc<Handle> {
        self.registrations()
            .nth(position)
            .expect("no name is given up during a write")
    }

    fn settle(&self, position: usize, sent: InFlightPushes, written: &Step) {
        let registration = self.registration(position);
        match written {
            Ok(()) => registration.written(sent),
            Err(DisconnectCause::Closed(_)) => registration.unsent(sent),
            // A part may have reached the client.
            Err(_) => registration.in_doubt(sent),
        }
    }

    /// Appends a burst to frames that are already there.
    fn compose<P: Protocol<T>>(
        &self,
        protocol: &mut P,
        burst: &mut Burst,
        mut frames: Frames,
    ) -> Step<Frames> {
        // A replica that lagged at the welcome may have learned of a revocation since then.
        if burst.pings.is_any() {
            self.driver.check_token(&self.handle)?;
        }

        protocol.compose(burst, &mut frames)?;
        Ok(frames)
    }

    /// Waits until every push finds the grant and the subscriptions that a burst confirms. A
    /// replica that lags delays the client by `welcome_wait` at most.
    fn until_reachable(
        &self,
        registration: &Handle,
        revision: Revision,
        burst: &Burst,
    ) -> impl Future<Output = ()> + Send {
        let driver = self.driver;
        let mut users = Vec::new();
        let mut topics: Vec<_> = burst
            .replies
            .iter()
            .flat_map(Reply::topics)
            .cloned()
            .collect();
        if burst.grant_notice.is_some() {
            users.push(Arc::clone(&registration.client.user));
            let subscriptions = driver.table().subscriptions();
            topics.extend(subscriptions.of_connection(registration.serial()));
        }

        async move {
            let confirmation = Confirmation {
                revision,
                users: &users,
                topics: &topics,
            };
            confirmation
                .until_reachable(driver.replica(), driver.limits().welcome_wait)
                .await;
        }
    }

    /// Composes a burst with a grant or a subscription, once every push finds them.
    async fn confirm<P: Protocol<T>>(
        &mut self,
        protocol: &mut P,
        position: usize,
        revision: Revision,
        mut burst: Burst,
    ) -> (Step<Frames>, InFlightPushes) {
        // The block catches errors, because the caller needs the pushes back in any case.
        let composed = async {
            let driver = self.driver;
            let mut frames = T::frames();
            if burst.grant_notice.is_some() && !self.is_announced {
                protocol.register_aliases(self).await?;
            }

            let registration = Arc::clone(self.registration(position));
            self.until_reachable(&registration, revision, &burst).await;

            // A replica that has reached this revision knows all tokens that were revoked before.
            // For later revocations the gateway finds the connection by its user.
            driver.check_token(&self.handle)?;

            // A client that resumes is a member here before its old gateway lets go of it.
            let is_new = burst.grant_notice.is_some_and(|notice| notice.is_welcome());
            if is_new
                && !registration.is_alias()
                && let Some(refusal) = driver.admit_member(&registration).await?
            {
                registration.record_unknown_topics();
                burst.replies.push(Reply::Refusal(None, refusal));
            }

            if let Some(notice) = burst.grant_notice
                && self
                    .listed()
                    .iter()
                    .any(|own| Arc::ptr_eq(own, &registration))
            {
                driver
                    .table()
                    .subscriptions()
                    .bump_versions(self.handle.serial());
                upstream::announced(driver.upstream.as_ref(), &registration, notice.former);
                self.is_announced = true;
                protocol
                    .announce(&registration, notice, &mut frames)
                    .await?;
                if notice.is_welcome() {
                    driver.metrics().welcomed(self.began.elapsed());
                }
            }

            self.compose(protocol, &mut burst, frames)
        };
        (composed.await, burst.sent)
    }

    /// Writes frames, in nearly all cases without waiting.
    #[expect(
        clippy::manual_async_fn,
        reason = "the arguments of an `async fn` take up memory twice"
    )]
    pub(crate) fn write(&mut self, mut frames: Frames) -> impl Future<Output = Step> + Send {
        async move {
            // A single poll needs no timer and no allocation. Only a write that waits pays for
            // them.
            let at_once = poll_fn(|context| {
                Poll::Ready(if self.handle.may_serve() {
                    self.socket.poll_write(&mut frames, context)
                } else {
                    Poll::Pending
                })
            });

            match at_once.await {
                Poll::Ready(written) => written.map_err(|_| DisconnectCause::Gone(None)),
                Poll::Pending => Box::pin(self.write_rest(frames)).await,
            }
        }
    }

    /// Writes frames that the socket does not accept at once. A client that accepts some bytes
    /// within each `write_stall` is alive, however slow its network is. Once the connection is to
    /// be closed, the write may take `close_wait` at most. It ends immediately if the close reason
    /// forbids further writes; the client never receives the remaining bytes.
    async fn write_rest(&mut self, frames: Frames) -> Step {
        let driver = self.driver;
        let limits = self.driver.limits();
        let handle = &self.handle;
        let registrations: Vec<_> = self.registrations().cloned().collect();
        handle.stalled();

        let ended = {
            let progress = || handle.responded(driver.now_ms());
            let writing = pin!(write_steadily(
                self.socket,
                frames,
                limits.write_stall,
                progress
            ));
            let mut writing = served(handle, writing);

            loop {
                tokio::select! {
                    biased;
                    written = &mut writing => {
                        handle.unstalled();
                        return written.map_err(|_| DisconnectCause::Gone(None));
                    }
                    () = handle.woken() => {}
                }

                let Some(close_reason) = registrations
                    .iter()
                    .find_map(|registration| registration.close_reason())
                else {
                    continue;
                };
                if close_reason.stops_at_once() {
                    break close_reason;
                }

                let written = Deadline::after(limits.close_wait).limit(writing).await;
                // This loop has consumed the wake-up with which the task learns of the close.
                handle.wake();
                return written
                    .map_err(|_| DisconnectCause::Cut(close_reason.code))?
                    .map_err(|_| DisconnectCause::Gone(None));
            }
        };

        // No closing frames can follow a frame that is partly written.
        Err(if self.socket.is_torn() {
            DisconnectCause::Cut(ended.code)
        } else {
            DisconnectCause::Closed(ended)
        })
    }
}
