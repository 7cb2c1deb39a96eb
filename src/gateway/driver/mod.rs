//! Clients that speak the protocol of another server, so that its clients can move here unchanged.
//!
//! [`ForeignClient`] is one such client after its authentication: its registrations, its socket and
//! its time limits. Limits, bans, drains, metrics and shutdown apply to it as to any other client.
//! A protocol implements [`ForeignSocket`], turns what it reads into requests, and encodes pushes
//! by [`Handle::take_as`].
//!
//! These protocols have no `goodbye`. A client that is closed sees the end of its connection, and a
//! drained one sees that at the time at which it should reconnect.

pub(super) mod pushes;

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Policy, Reason};
use switchboard_push::view::View;
use switchboard_wire::close::CloseCode;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::connection::close_reason::CloseReason;
use crate::connection::handle::{ClientInfo, Handle};
use crate::connection::outbox::{GrantNotice, InFlightPushes};
use crate::protocol::native::context::{ResumePolicy, SocketContext};
use crate::protocol::native::task::{DisconnectCause, closing, served, write_rest};
use crate::protocol::native::user_limit;
use crate::session::registrar::RegistrarCommand;
use crate::tokens::Grant;
use crate::transport::frames::Frames;
use crate::transport::sink::FrameSink;
use crate::upstream;

/// Time in which a client whose silence is over can still be heard. Its sign of life may be in the
/// socket already, because this process was stalled or had no lease.
const LAST_CALL: Duration = Duration::from_secs(1);

/// Close code for the upstream service when a client gives up its first name.
const NORMAL_CLOSURE: u16 = 1000;

/// Longest time between two looks at a registration without a timeout, in milliseconds.
const HOUR_MS: u64 = 3_600_000;

/// Socket of a client that speaks another protocol.
pub(crate) trait ForeignSocket: FrameSink + Send {
    /// Input of a client.
    type Event: Send;

    /// Whether a silent client gets a control ping before it is closed.
    const IS_PINGED: bool = false;

    /// Waits for the next input. Cancel-safe.
    fn receive(&mut self) -> impl Future<Output = Self::Event> + Send;

    /// Ends the connection, and waits for the client to close its side.
    fn finish(&mut self, within: Duration) -> impl Future<Output = ()> + Send;
}

/// Reason to handle a client.
#[derive(Debug)]
pub(crate) enum Turn<E> {
    Received(E),
    /// There may be something to write.
    Woken,
}

/// Client that speaks another protocol.
#[derive(Debug)]
pub(crate) struct ForeignClient<'a, S> {
    pub(crate) context: &'a SocketContext,
    /// Registration that decides whether the client is served.
    pub(crate) handle: Arc<Handle>,
    /// Registrations under other user ids. The end of each is the end of the client.
    aliases: Vec<Arc<Handle>>,
    socket: &'a mut S,
    began: Instant,
    /// Longest time without a sign of life.
    silence_max: Duration,
    silent_at: Instant,
    is_last_call: bool,
    /// Time at which a drained client is closed.
    leaves_at: Option<Instant>,
    timer: Pin<Box<Sleep>>,
    is_announced: bool,
    /// Whether the directory lists only the aliases.
    is_renamed: bool,
}

/// Creates the handle of a client that the gateway has authenticated.
pub(crate) fn handle_of(context: &SocketContext, who: ClientInfo, grant: Option<&Grant>) -> Handle {
    let handle = Handle::new(who, Arc::clone(&context.foreign), context.now_ms());
    match grant {
        Some(grant) => handle.with_token(grant),
        None => handle,
    }
}

/// Creates the handle for the second registration of a client.
pub(crate) fn alias_of(context: &SocketContext, who: ClientInfo, policy: Policy) -> Handle {
    Handle::new(who, Arc::clone(&context.aliases), context.now_ms()).with_policy(policy)
}

impl<'a, S: ForeignSocket> ForeignClient<'a, S> {
    pub(crate) fn new(
        context: &'a SocketContext,
        handle: Handle,
        socket: &'a mut S,
        began: Instant,
        silence_max: Duration,
    ) -> Self {
        let now = Instant::now();
        Self {
            context,
            handle: Arc::new(handle),
            aliases: Vec::new(),
            socket,
            began,
            silence_max,
            silent_at: now + silence_max,
            is_last_call: false,
            leaves_at: None,
            timer: Box::pin(sleep_until(now)),
            is_announced: false,
            is_renamed: false,
        }
    }

    /// Registers the client, and then its alias, so that a client that is refused takes nothing
    /// from others. Returns when the directory has both.
    pub(crate) async fn register(
        &mut self,
        topics: Vec<Arc<str>>,
        alias: Option<Handle>,
    ) -> Result<(), DisconnectCause> {
        if !self.context.register(&self.handle, topics) {
            return Err(DisconnectCause::Closed(CloseCode::Overloaded.into()));
        }
        let mut registered = until_granted(self.context, &self.handle).await;
        if let Some(refusal) = registered.as_ref().err().and_then(user_limit::refusal) {
            self.handle = user_limit::enter_again(self.context, &self.handle, refusal, false).await?;
            registered = until_granted(self.context, &self.handle).await;
        }
        registered?;
        if let Some(alias) = alias {
            self.register_alias(&Arc::new(alias)).await?;
        }
        self.confirm().await
    }

    async fn register_alias(&mut self, alias: &Arc<Handle>) -> Result<(), DisconnectCause> {
        self.aliases.reserve_exact(1);
        self.aliases.push(Arc::clone(alias));
        if !self.context.register(alias, Vec::new()) {
            return Err(DisconnectCause::Closed(CloseCode::Overloaded.into()));
        }
        tokio::select! {
            registered = until_granted(self.context, alias) => registered,
            close_reason = closing_of(std::slice::from_ref(&self.handle)) => Err(DisconnectCause::Closed(close_reason)),
        }
    }

    /// Lists a registered client under an alias. The first one replaces its present name, so that
    /// the client still counts once. Its subscriptions stay with the first handle, and lose no
    /// message.
    pub(crate) async fn list_as(&mut self, alias: Handle) -> Result<(), DisconnectCause> {
        let (context, alias) = (self.context, Arc::new(alias));
        if let Err(end) = self.register_alias(&alias).await {
            self.aliases.pop();
            context.finish(&alias, ResumePolicy::No);
            drop(context.unregister(alias, closing::reason(&end)).await);
            return Err(end);
        }
        if !std::mem::replace(&mut self.is_renamed, true) {
            upstream::disconnected(context.upstream.as_ref(), &self.handle, Reason::Closed, || NORMAL_CLOSURE);
            let succeed = RegistrarCommand::Succeed { former: Arc::clone(&self.handle), alias: Arc::clone(&alias) };
            // Without a registrar the gateway is ending.
            let _ = context.commands.send(succeed).await;
        }
        upstream::announced(context.upstream.as_ref(), &alias, None);
        // The wait has consumed wake-ups.
        self.handle.wake();
        Ok(())
    }

    /// Unregisters the aliases after the first whose users are not `needed`.
    pub(crate) async fn keep_aliases(&mut self, needed: impl Fn(&str) -> bool) {
        let (context, from) = (self.context, self.aliases.len().min(1));
        for alias in self.aliases.extract_if(from.., |alias| !needed(&alias.client.user)).collect::<Vec<_>>() {
            upstream::disconnected(context.upstream.as_ref(), &alias, Reason::Closed, || NORMAL_CLOSURE);
            context.finish(&alias, ResumePolicy::No);
            drop(context.unregister(alias, Reason::Closed).await);
        }
    }

    /// Whether the directory lists the client under an alias.
    pub(crate) fn is_renamed(&self) -> bool {
        self.is_renamed
    }

    /// Registrations that stand for the client in the directory.
    pub(crate) fn listed(&self) -> &[Arc<Handle>] {
        if self.is_renamed { &self.aliases } else { std::slice::from_ref(&self.handle) }
    }

    pub(crate) fn socket(&mut self) -> &mut S {
        self.socket
    }

    /// Waits for the replica to show the client, as before a `welcome`.
    async fn confirm(&mut self) -> Result<(), DisconnectCause> {
        let context = self.context;
        let revisions = self.registrations().into_iter().filter_map(|of| of.take_notice()).map(|told| told.revision);
        // A push that finds the replica late finds the client by a linearizable read.
        let _ = context.replica.reach(revisions.max().unwrap_or_default(), context.settings.clients.welcome_wait).await;
        if let Some(close_reason) = context.revoked(&self.handle) {
            return Err(DisconnectCause::Closed(close_reason));
        }
        context.table.subscriptions().renamed(self.handle.serial());
        upstream::announced(context.upstream.as_ref(), &self.handle, None);
        context.meters.welcomed(self.began.elapsed());
        self.is_announced = true;
        // Pushes may have come with the grant.
        self.handle.wake();
        self.look_at_clock()
    }

    /// The registrations of the client.
    pub(crate) fn registrations(&self) -> Vec<Arc<Handle>> {
        [&self.handle].into_iter().chain(&self.aliases).cloned().collect()
    }

    /// Waits for input, or until there may be something to write.
    pub(crate) async fn next(&mut self) -> Result<Turn<S::Event>, DisconnectCause> {
        loop {
            let turn = {
                let receiving = pin!(self.socket.receive());
                tokio::select! {
                    received = served(&self.handle, receiving) => Some(Turn::Received(received)),
                    () = self.handle.woken() => Some(Turn::Woken),
                    () = woken(&self.aliases) => Some(Turn::Woken),
                    () = &mut self.timer => None,
                }
            };
            match turn {
                Some(turn) => return Ok(turn),
                None => self.look_at_clock()?,
            }
        }
    }

    /// Records a sign of life.
    pub(crate) fn heard(&mut self) {
        self.silent_at = Instant::now() + self.silence_max;
        self.is_last_call = false;
    }

    /// Closes the connection of a drained client after this time.
    pub(crate) fn leave_after(&mut self, after: Duration) -> Result<(), DisconnectCause> {
        self.leaves_at = Some(Instant::now() + after);
        self.look_at_clock()
    }

    /// Notes that a later session has granted the connection, which has a new id now.
    pub(crate) fn rebound(&self, of: &Arc<Handle>, notice: GrantNotice) {
        if !notice.is_welcome() {
            self.context.table.subscriptions().renamed(self.handle.serial());
            upstream::announced(
                self.context.upstream.as_ref(),
                if self.is_renamed { of } else { &self.handle },
                notice.former,
            );
        }
    }

    /// Ends the client if one of its time limits is over, and sets the timer to the next one.
    fn look_at_clock(&mut self) -> Result<(), DisconnectCause> {
        let (now, now_ms) = (Instant::now(), self.context.now_ms());
        if self.leaves_at.is_some_and(|at| now >= at) {
            return Err(DisconnectCause::Closed(CloseCode::Drain.into()));
        }
        if now >= self.silent_at {
            // Nothing is read while the client may not be served, so its silence does not count.
            let is_served = self.handle.may_serve();
            if is_served && self.is_last_call {
                let silence_ms = u64::try_from(self.silence_max.as_millis()).unwrap_or(u64::MAX);
                return Err(DisconnectCause::Closed(CloseReason::silent(silence_ms)));
            }
            self.is_last_call = is_served;
            self.silent_at = now + if S::IS_PINGED { self.context.settings.clients.pong_timeout } else { LAST_CALL };
            if S::IS_PINGED {
                drop(self.handle.probe());
            }
        }
        if let Some(close_reason) = self.context.revoked(&self.handle) {
            return Err(DisconnectCause::Closed(close_reason));
        }
        let own = now + self.context.settings.clients.heartbeat;
        let mut next = self.leaves_at.into_iter().fold(own.min(self.silent_at), Instant::min);
        for registration in self.registrations() {
            // A registration that is over has woken this task.
            if let Some(due_ms) = registration.check_timeouts(now_ms) {
                next = next.min(now + Duration::from_millis(due_ms.saturating_sub(now_ms).min(HOUR_MS)));
            }
        }
        self.timer.as_mut().reset(next);
        Ok(())
    }

    /// Writes frames, in nearly all cases without waiting.
    pub(crate) async fn write(&mut self, mut frames: Frames) -> Result<(), DisconnectCause> {
        let Self { context, handle, aliases, socket, .. } = self;
        let at_once = poll_fn(|cx| {
            Poll::Ready(match handle.may_serve() {
                true => socket.poll_write(&mut frames, cx),
                false => Poll::Pending,
            })
        });
        if let Poll::Ready(written) = at_once.await {
            return written.map_err(|_| DisconnectCause::Gone(None));
        }
        let rest = Box::pin(write_rest(context, handle, *socket, frames));
        let written = tokio::select! {
            written = rest => written,
            close_reason = closing_of(aliases) => Err(DisconnectCause::Cut(close_reason.code)),
        };
        // The wait has consumed wake-ups.
        aliases.iter().for_each(|alias| alias.wake());
        written
    }

    /// Writes frames with the pushes of a registration, and reports the result of each push.
    pub(crate) async fn write_pushes(
        &mut self,
        of: &Handle,
        frames: Frames,
        sent: InFlightPushes,
    ) -> Result<(), DisconnectCause> {
        let written = self.write(frames).await;
        match &written {
            Ok(()) => of.written(sent),
            Err(DisconnectCause::Closed(_)) => of.unsent(sent),
            // A part may have reached the client.
            Err(_) => of.in_doubt(sent),
        }
        written
    }

    /// Unregisters the client and closes its socket.
    pub(crate) async fn end(self, end: DisconnectCause) {
        let context = self.context;
        let (reason, code) = (closing::reason(&end), closing::code(&end));
        if !self.is_announced {
            context.meters.turned_away(closing::turned_away(&end));
        }
        let registrations = self.registrations();
        for registration in &registrations {
            context.finish(registration, ResumePolicy::No);
        }
        if self.is_announced {
            for listed in self.listed() {
                upstream::disconnected(context.upstream.as_ref(), listed, reason, || code);
            }
        }
        let mut forgotten = Vec::new();
        for registration in registrations {
            forgotten.push(context.unregister(registration, reason).await);
        }
        if matches!(&end, DisconnectCause::Closed(close_reason) if close_reason.waits_for_commit()) {
            // The client may reconnect as soon as its connection ends.
            let _ = Deadline::after(context.settings.clients.commit_wait)
                .limit(futures_util::future::join_all(forgotten))
                .await;
        }
        context.meters.disconnected(code);
        if !matches!(end, DisconnectCause::Cut(_)) {
            self.socket.finish(context.settings.clients.close_wait).await;
        }
    }
}

/// Waits until the directory has a registration.
async fn until_granted(context: &SocketContext, handle: &Handle) -> Result<(), DisconnectCause> {
    loop {
        if let Some(close_reason) = handle.close_reason() {
            return Err(DisconnectCause::Closed(close_reason));
        }
        if handle.grant().is_some() {
            return Ok(());
        }
        let now_ms = context.now_ms();
        if let Some(due_ms) = handle.check_timeouts(now_ms) {
            // The next look decides, whatever ended the wait.
            let _ = Deadline::after(Duration::from_millis(due_ms.saturating_sub(now_ms))).limit(handle.woken()).await;
        }
    }
}

/// Waits until one of some registrations has something to write.
async fn woken(handles: &[Arc<Handle>]) {
    match handles {
        [] => pending().await,
        [only] => only.woken().await,
        _ => drop(futures_util::future::select_all(handles.iter().map(|handle| Box::pin(handle.woken()))).await),
    }
}

/// Waits until one of some registrations is closing.
async fn closing_of(handles: &[Arc<Handle>]) -> CloseReason {
    loop {
        if let Some(ending) = handles.iter().find(|handle| handle.is_ending()) {
            return ending.close_reason().unwrap_or_else(|| CloseCode::Drain.into());
        }
        woken(handles).await;
    }
}
