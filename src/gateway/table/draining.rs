//! Draining clients: the gateway has told them to leave, and waits until they are elsewhere.
//!
//! Such a client keeps its socket until it closes it, until it has arrived elsewhere, or until a
//! short grace is over. After that its replay buffer stays here, and its new gateway fetches it. A
//! process that ends waits for that.
//!
//! *Arrivals.* Only user and device tell which client has opened a new connection. So the clients
//! of one user and device are counted against the connections that were opened elsewhere since the
//! first of them was told: when there are as many, all have arrived.
//!
//! *Resumes.* The new gateway asks for the subscriptions of a client before it registers the
//! client, and fetches the replay buffer afterwards. So a client that has arrived without that
//! question starts over, and nobody fetches its buffer.

use std::collections::VecDeque;
use std::collections::hash_map::{Entry, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use switchboard_directory::Serial;
use switchboard_runtime::random::Hashing;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::connection::handle::Handle;

/// Time on a slow network from the moment at which a client should reconnect until its new gateway
/// asks for it.
const RECONNECT_TIME: Duration = Duration::from_secs(1);

/// Flag of a drain, and the clients that were told to leave.
#[derive(Debug, Default)]
pub(crate) struct DrainingClients {
    draining: watch::Sender<bool>,
    /// Number of groups, readable without the lock.
    groups: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    clients: HashMap<Serial, DrainingClient, Hashing>,
    /// Serials in the order in which the clients were told.
    order: VecDeque<Serial>,
    groups: HashMap<GroupKey, Group, Hashing>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct GroupKey {
    user: Arc<str>,
    device: Arc<str>,
}

/// Client that was told to leave.
#[derive(Debug)]
struct DrainingClient {
    handle: Arc<Handle>,
    /// Time at which the client should reconnect elsewhere.
    returns_at: Instant,
    /// Time from which nobody waits for the client, because it has started over.
    over_at: Option<Instant>,
}

/// Clients of one user and device.
#[derive(Debug, Default)]
struct Group {
    clients: Vec<Serial>,
    /// Connections that were opened elsewhere since the first of the clients was told.
    arrived: usize,
}

impl DrainingClient {
    fn is_over(&self, now: Instant) -> bool {
        !self.handle.may_resume() || self.over_at.is_some_and(|over_at| now >= over_at)
    }
}

impl DrainingClients {
    /// Begins or ends the drain of all clients.
    pub(crate) fn set_draining(&self, draining: bool) {
        self.draining.send_replace(draining);
    }

    /// Whether the gateway is draining.
    pub(crate) fn is_draining(&self) -> bool {
        *self.draining.borrow()
    }

    /// Subscribes to [`Self::is_draining`].
    pub(crate) fn follow(&self) -> watch::Receiver<bool> {
        self.draining.subscribe()
    }

    /// Waits until the gateway is draining.
    pub(crate) async fn begun(&self) {
        // The sender belongs to `self`, so the wait can't fail.
        let _ = self
            .draining
            .subscribe()
            .wait_for(|draining| *draining)
            .await;
    }

    /// Adds a client that is about to be told to leave, and to reconnect elsewhere at `returns_at`.
    pub(crate) fn add(&self, handle: &Arc<Handle>, returns_at: Instant) {
        let serial = handle.serial();
        let mut state = self.state();
        let client = DrainingClient {
            handle: Arc::clone(handle),
            returns_at,
            over_at: None,
        };

        state.clients.insert(serial, client);
        state.order.push_back(serial);
        state
            .groups
            .entry(key(handle))
            .or_default()
            .clients
            .push(serial);
        self.update_group_count(&state);
    }

    /// Removes a client that was not told after all.
    pub(crate) fn remove(&self, handle: &Handle) {
        let mut state = self.state();
        state.clients.remove(&handle.serial());

        if let Entry::Occupied(mut group) = state.groups.entry(key(handle)) {
            group
                .get_mut()
                .clients
                .retain(|serial| *serial != handle.serial());
            if group.get().clients.is_empty() {
                group.remove();
            }
        }
        self.update_group_count(&state);
    }

    /// Records a connection that was opened elsewhere. Returns the clients that have arrived, whose
    /// sockets can be closed.
    pub(crate) fn arrived(&self, user: &Arc<str>, device: &Arc<str>) -> Vec<Arc<Handle>> {
        if self.groups.load(Ordering::SeqCst) == 0 {
            return Vec::new();
        }

        let now = Instant::now();
        let mut state = self.state();
        let State {
            clients, groups, ..
        } = &mut *state;

        let key = GroupKey {
            user: Arc::clone(user),
            device: Arc::clone(device),
        };
        let Entry::Occupied(mut group) = groups.entry(key) else {
            return Vec::new();
        };
        group.get_mut().arrived += 1;
        if group.get().arrived < group.get().clients.len() {
            return Vec::new();
        }

        let mut arrived = Vec::new();
        for serial in group.remove().clients {
            let Some(client) = clients.get_mut(&serial) else {
                continue;
            };
            arrived.push(Arc::clone(&client.handle));

            if !client.handle.awaits_hand_over() {
                // A connection that opens before `returns_at` may belong to another client with
                // this user and device.
                let is_early = now < client.returns_at;
                client.over_at = Some(if is_early {
                    client.returns_at + RECONNECT_TIME
                } else {
                    now
                });
            }
        }

        self.update_group_count(&state);
        arrived
    }

    /// Whether another gateway may still ask for one of the clients.
    pub(crate) fn awaits_clients(&self) -> bool {
        self.expire();
        !self.state().order.is_empty()
    }

    /// Removes the clients that nobody has to wait for. A client behind one that is awaited stays
    /// until that one is over.
    pub(super) fn expire(&self) {
        let now = Instant::now();
        let mut state = self.state();

        while let Some(serial) = state.order.front() {
            match state.clients.get(serial) {
                Some(client) if !client.is_over(now) => break,
                _ => state.forget_first(),
            }
        }
        self.update_group_count(&state);
    }

    /// Removes all clients, because no other gateway can take them. Returns those whose sockets may
    /// be open.
    pub(crate) fn give_up(&self) -> Vec<Arc<Handle>> {
        let State { clients, .. } = std::mem::take(&mut *self.state());
        self.groups.store(0, Ordering::SeqCst);
        clients.into_values().map(|client| client.handle).collect()
    }

    fn update_group_count(&self, state: &State) {
        self.groups.store(state.groups.len(), Ordering::SeqCst);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state
            .lock()
            .expect("no code panics while holding this lock")
    }
}

impl State {
    fn forget_first(&mut self) {
        let Some(client) = self
            .order
            .pop_front()
            .and_then(|serial| self.clients.remove(&serial))
        else {
            return;
        };

        if let Entry::Occupied(group) = self.groups.entry(key(&client.handle))
            && !group
                .get()
                .clients
                .iter()
                .any(|serial| self.clients.contains_key(serial))
        {
            group.remove();
        }
    }
}

fn key(handle: &Handle) -> GroupKey {
    GroupKey {
        user: Arc::clone(&handle.client.user),
        device: Arc::clone(&handle.client.device),
    }
}
