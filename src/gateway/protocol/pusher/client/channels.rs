//! Subscriptions of a client.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use switchboard_api::pusher::cache;
use switchboard_api::pusher::names::{USER_CHANNEL, is_cache, is_public};
use switchboard_deadline::Deadline;
use switchboard_directory::AppEvent;
use switchboard_directory::scope::{self, Membership};
use switchboard_push::view::{NameChanges, View};
use switchboard_wire::close::CloseCode;
use tokio::time::sleep;

use super::work::Confirmation;
use super::{Client, Connection, Socket, send};
use crate::connection::handle::Handle;
use crate::connection::reply::SubscriptionError;
use crate::driver::{DisconnectCause, Step};
use crate::protocol::pusher::frames::SubscriptionRefusal;
use crate::protocol::pusher::requests::Subscribe;
use crate::protocol::pusher::{Pusher, authorization, frames};
use crate::session::requests::{Commit, confirmed, submit};
use crate::session::subscription::UnconfirmedSubscription;
use crate::transport::Transport;
use crate::transport::frames::Frames;

/// Longest wait of a partial replica for the members of a channel, before it admits another one.
/// The client gets nothing else meanwhile.
const MEMBERS_WITHIN: Duration = Duration::from_millis(500);

/// Channel of a client.
pub(super) struct Channel {
    pub(super) topic: Arc<str>,
    /// Topic of the membership in a presence channel.
    pub(super) membership: Option<Arc<str>>,
    /// Pin of a presence channel in the replica.
    _pin: Option<Box<NameChanges>>,
    pub(super) phase: Phase,
}

/// Phase of a subscription.
pub(super) enum Phase {
    /// The frames of the channel wait for the confirmation of the subscription with this number.
    Pending {
        number: u64,
        frames: Frames,
        has_event: bool,
    },
    /// The client got the cached message with this id, whose push may still arrive.
    Replayed(Arc<str>),
    Active,
}

/// Channels of a client.
#[derive(Default)]
pub(super) struct Channels {
    /// Ordered by name. A tree would cost a client with one channel a kilobyte.
    sorted: Vec<Channel>,
    /// Size of the frames that wait in all pending subscriptions.
    waiting_bytes: usize,
}

impl Channel {
    fn waiting_bytes(&self) -> usize {
        match &self.phase {
            Phase::Pending { frames, .. } => frames.as_bytes().len(),
            Phase::Replayed(_) | Phase::Active => 0,
        }
    }
}

impl Channels {
    fn position(&self, name: &str) -> Result<usize, usize> {
        self.sorted
            .binary_search_by(|channel| scope::bare(&channel.topic).cmp(name))
    }

    pub(super) fn get(&self, name: &str) -> Option<&Channel> {
        self.position(name).ok().map(|at| &self.sorted[at])
    }

    /// Changes a channel, if the client has it.
    pub(super) fn change<T>(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Channel) -> T,
    ) -> Option<T> {
        let at = self.position(name).ok()?;
        let channel = &mut self.sorted[at];

        self.waiting_bytes -= channel.waiting_bytes();
        let result = change(channel);
        self.waiting_bytes += channel.waiting_bytes();
        Some(result)
    }

    /// Whether the client is a member of a channel as this user.
    pub(super) fn has_member(&self, user: &str) -> bool {
        self.sorted
            .iter()
            .filter_map(|channel| Membership::of(channel.membership.as_deref()?))
            .any(|member| member.user == user)
    }

    /// Whether the application has signed one of the subscriptions.
    pub(super) fn has_private(&self) -> bool {
        self.sorted
            .iter()
            .any(|channel| !is_public(scope::bare(&channel.topic)))
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Adds a new channel without frames.
    fn insert(&mut self, channel: Channel) {
        let (Ok(at) | Err(at)) = self.position(scope::bare(&channel.topic));
        // Grows by a quarter instead of doubling, because every client keeps this list.
        if self.sorted.len() == self.sorted.capacity() {
            self.sorted.reserve_exact(1 + self.sorted.len() / 4);
        }
        self.sorted.insert(at, channel);
    }

    fn remove(&mut self, name: &str) -> Option<Channel> {
        let channel = self.sorted.remove(self.position(name).ok()?);
        self.waiting_bytes -= channel.waiting_bytes();
        Some(channel)
    }
}

impl Client<'_> {
    pub(super) async fn subscribe(
        &mut self,
        connection: &mut Connection<'_>,
        request: &Subscribe,
    ) -> Step {
        let name = &request.channel;
        if self.channels.get(name).is_some() {
            let frame = frames::error(None, &format!("Existing subscription to channel {name}"));
            return send(connection, &frame).await;
        }

        let signed_in = self.user.as_deref();
        let authorized =
            authorization::subscription(&self.app, &self.socket_id, signed_in, request);
        let entered = match authorized {
            // Events to a user follow the sign-in.
            Ok(_) if name.starts_with(USER_CHANNEL) => {
                return send(connection, &frames::subscribed(name, None)).await;
            }
            Ok(membership) => {
                // The application has signed the user, so terminations and bans have to find it.
                let mut pin = None;
                if let Some(member) = membership.as_deref().and_then(Membership::of) {
                    self.list_as(connection, member.user).await?;
                    let replica = self.pusher.driver.replica();
                    let pin = pin.insert(Box::new(
                        replica.pin_topic(&scope::scoped(member.app, name)),
                    ));
                    // After a timeout, `enter` admits the client without counting the members.
                    let _ =
                        Box::pin(Deadline::after(MEMBERS_WITHIN).limit(replica.until_held(pin)))
                            .await;
                }
                self.enter(&connection.handle, name, membership, pin)
                    .map_err(|why| (SubscriptionRefusal::LimitReached, why))
            }
            Err(why) => Err((SubscriptionRefusal::AuthError, why)),
        };

        let Err((kind, why)) = entered else {
            return Ok(());
        };
        refuse(connection, name, kind, &why).await
    }

    /// Begins an authorized subscription, unless it exceeds a limit.
    fn enter(
        &mut self,
        handle: &Arc<Handle>,
        name: &str,
        membership: Option<Arc<str>>,
        pin: Option<Box<NameChanges>>,
    ) -> Result<(), String> {
        let peers = &self.pusher.driver.peers;
        let topic = scope::scoped(&self.app.id, name);
        if let Some(own) = membership.as_deref().and_then(Membership::of)
            && let Some(members) = peers.replica.held_members(std::slice::from_ref(&topic))
        {
            let max = self.app.settings.presence_members_max;
            if !members.contains(&own) && members.of_channel(own.app, name).count() >= max as usize
            {
                return Err(format!(
                    "The presence channel has its maximum of {max} members; see presence_members_max of the app"
                ));
            }
        }

        let serial = handle.serial();
        if let Some(own) = membership.as_deref().and_then(Membership::of) {
            peers.table.note_channel_user(serial, &topic, own.user);
        }

        let handle = Arc::clone(handle);
        let asked =
            UnconfirmedSubscription::with_receiver(&peers.table, handle, vec![Arc::clone(&topic)]);
        if asked.is_err() {
            peers.table.forget_channel_user(serial, &topic);
        }
        let (mut subscription, committed) = asked.map_err(|error| error.why)?;

        // All subscribers share one copy of the name.
        let topic = subscription.added.first().cloned().unwrap_or(topic);
        if let Some(membership) = &membership {
            peers.table.subscriptions().hold(membership);
            subscription.topics.push(Arc::clone(membership));
        }
        submit(&peers.table, &peers.commands, subscription);

        self.subscriptions += 1;
        let number = self.subscriptions;
        let is_member = membership.is_some();
        self.work.add_subscription(Box::pin(settle(
            self.pusher,
            Arc::clone(&topic),
            number,
            is_member,
            committed,
        )));

        let phase = Phase::Pending {
            number,
            frames: Socket::frames(),
            has_event: false,
        };
        self.channels.insert(Channel {
            topic,
            membership,
            _pin: pin,
            phase,
        });
        Ok(())
    }

    /// Confirms a subscription, unless the client has ended it meanwhile.
    pub(super) async fn confirm(
        &mut self,
        connection: &mut Connection<'_>,
        confirmation: Confirmation,
    ) -> Step {
        // This moves queued events into the pending channel, so that `has_event` counts them.
        connection.write_queued(self).await?;

        let activate = |channel: &mut Channel| match channel.phase {
            Phase::Pending { number, .. } if number == confirmation.number => Some((
                std::mem::replace(&mut channel.phase, Phase::Active),
                channel.membership.clone(),
            )),
            _ => None,
        };
        let topic = &confirmation.topic;
        let activated = self.channels.change(scope::bare(topic), activate).flatten();
        let Some((former_phase, membership)) = activated else {
            return Ok(());
        };
        let Phase::Pending {
            frames: waiting,
            has_event,
            ..
        } = former_phase
        else {
            return Ok(());
        };

        let pusher = self.pusher;
        let name = scope::bare(topic);
        if confirmation.is_over_limit {
            self.unsubscribe(connection, name).await?;
            let why = SubscriptionError::too_many_memberships().why;
            return refuse(connection, name, SubscriptionRefusal::LimitReached, &why).await;
        }

        let mut out = Socket::frames();
        out.text(&match membership.as_deref().and_then(Membership::of) {
            Some(own) => pusher.presence.enter(topic, own, &connection.handle),
            None => frames::subscribed(name, None),
        });

        // An event since the subscription replaces the cached one.
        if !has_event && is_cache(name) {
            if let Some(cached) = confirmation.cached {
                if let Some(event) = frames::event(&cached.message, None) {
                    out.parts(&[&event]);
                }
                self.channels.change(name, |channel| {
                    channel.phase = Phase::Replayed((*cached.message.id).into())
                });
            } else {
                out.text(&frames::cache_miss(name));
                pusher
                    .webhooks
                    .post(&self.app, AppEvent::CacheMiss, name, json!({}));
            }
        }

        out.append(waiting);
        connection.write(out).await
    }

    pub(super) async fn unsubscribe(
        &mut self,
        connection: &mut Connection<'_>,
        name: &str,
    ) -> Step {
        let Some(Channel {
            topic, membership, ..
        }) = self.channels.remove(name)
        else {
            return Ok(());
        };

        let serial = connection.handle.serial();
        let driver = &self.pusher.driver;
        let table = driver.table();
        if let Some(membership) = membership {
            self.pusher.presence.leave(&topic, serial);
            table.subscriptions().release(membership);
        }
        driver.unsubscribe_explicitly(&connection.handle, std::slice::from_ref(&topic));
        table.forget_channel_user(serial, &topic);

        // Drops the queued changes of members, which a later subscription must not get.
        connection.write_queued(self).await
    }

    /// Ends all memberships. Those of a client that is about to return last for the grace.
    pub(super) fn leave_channels(&mut self, handle: &Handle, returns: bool) {
        let table = Arc::clone(&self.pusher.driver.peers.table);
        let mut memberships = Vec::new();
        for channel in std::mem::take(&mut self.channels).sorted {
            if let Some(membership) = channel.membership {
                self.pusher.presence.leave(&channel.topic, handle.serial());
                memberships.push(membership);
            }
        }

        // The memberships of rules would end with the subscriptions.
        if returns {
            for membership in table.subscriptions().memberships_of(handle.serial()) {
                table.subscriptions().hold(&membership);
                memberships.push(membership);
            }
        }

        let has_grace = returns && !memberships.is_empty();
        let release = move || {
            for membership in memberships {
                table.subscriptions().release(membership);
            }
        };
        if !has_grace {
            return release();
        }

        let grace = Duration::from_millis(self.app.settings.presence_grace_ms.into());
        self.pusher.driver.tasks.run(async move {
            sleep(grace).await;
            release();
        });
    }
}

async fn refuse(
    connection: &mut Connection<'_>,
    name: &str,
    kind: SubscriptionRefusal,
    why: &str,
) -> Step {
    send(connection, &frames::error(None, why)).await?;
    send(connection, &frames::subscription_error(name, kind, why)).await
}

/// Waits until every sender knows a subscription. The libraries never repeat a subscription on the
/// same socket, so a failure closes it. Another socket would not help at the limit of memberships.
async fn settle(
    pusher: &Pusher,
    topic: Arc<str>,
    number: u64,
    is_member: bool,
    committed: Commit,
) -> Result<Confirmation, DisconnectCause> {
    let peers = &pusher.driver.peers;
    let failed = || DisconnectCause::Closed(CloseCode::Overloaded.into());
    let result = confirmed(&*peers.replica, committed, std::slice::from_ref(&topic)).await;
    let revision = match result {
        Ok(revision) => revision,
        Err(error) if error == SubscriptionError::too_many_memberships() => {
            return Ok(Confirmation {
                topic,
                number,
                cached: None,
                is_over_limit: true,
            });
        }
        Err(_) => return Err(failed()),
    };

    // The confirmation lists the members, so the replica needs them as of this revision.
    if is_member {
        let deadline = Deadline::after(peers.settings.registrar.register_wait);
        let mut pin = peers.replica.pin_topic(&topic);
        deadline
            .limit(peers.replica.until_held(&mut pin))
            .await
            .map_err(|_| failed())?;
        peers
            .replica
            .reach(revision, deadline.left())
            .await
            .map_err(|_| failed())?;
    }

    let cached = if is_cache(scope::bare(&topic)) {
        Box::pin(cache::recall(&*pusher.backend, &topic)).await
    } else {
        None
    };
    Ok(Confirmation {
        topic,
        number,
        cached,
        is_over_limit: false,
    })
}
