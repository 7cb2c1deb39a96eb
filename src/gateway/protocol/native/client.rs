//! Client of our protocol: its identification, its requests, and the frames that it gets.

use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::Either;
use switchboard_directory::{ConnectionId, scope};
use switchboard_runtime::random;
use switchboard_wire::client::{ServerFrame, pattern_warning};
use switchboard_wire::close::CloseCode;

use super::answers::AnswerFrame;
use super::hello::{identify, introduce};
use super::json_frames::{self, ClientRequest, Continuity};
use super::opening::OpeningRequest;
use super::publish::Publisher;
use super::recovery::{self, AnsweredCheck, Checks, PastStreams};
use super::{Native, credentials, event_source, follow, presence_data, subscribe};
use crate::connection::client_kind::ClientKind;
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::Handle;
use crate::connection::heartbeat::Liveness;
use crate::connection::outbox::{Burst, ConnectionGrant, GrantNotice, OutgoingPush};
use crate::connection::reply::{Notice, Reply, SubscriptionError, UserChanges, answer_frame};
use crate::driver::closing::{ProtocolViolation, text_of};
use crate::driver::{self, Arrival, Connection, DisconnectCause, Newcomer, Protocol, Step};
use crate::peers::context::PeerContext;
use crate::peers::service_topics;
use crate::recovery::cursors::StreamNotice;
use crate::recovery::resume::{self, FetchedReplay, ResumableClient};
use crate::transport::frames::Frames;
use crate::transport::labels::{FrameLabel, StreamKey};
use crate::transport::{ClientMessage, FrameError, ReturnPath, Transport};
use crate::upstream::{self};

/// State of one client.
struct NativeClient<'a> {
    native: &'a Native,
    /// Earlier connection that the client resumes.
    resumed: Option<Box<ResumableClient>>,
    /// Whether the client came with a resume token.
    is_returning: bool,
    wants_topic_events: bool,
    /// Whether one of the first topics looks like a pattern.
    has_star_topic: bool,
    /// Whether the client has asked for stored messages. Others never pay for a look at cursors.
    has_streams: bool,
    /// Whether a heartbeat has passed since the last look for new rules.
    are_rules_due: bool,
    checks: Checks,
    is_one_way: bool,
    publisher: Option<Box<Publisher>>,
}

/// Serves one client until its socket is closed.
#[expect(
    clippy::manual_async_fn,
    reason = "the arguments of an `async fn` take up memory twice"
)]
pub(super) fn serve(
    native: Arc<Native>,
    mut socket: impl Transport,
    arrival: Box<Arrival<OpeningRequest>>,
) -> impl Future<Output = ()> + Send {
    async move {
        let mut client = NativeClient {
            native: &native,
            resumed: None,
            is_returning: false,
            wants_topic_events: false,
            has_star_topic: false,
            has_streams: false,
            are_rules_due: false,
            checks: Checks::default(),
            is_one_way: false,
            publisher: None,
        };
        driver::serve(&native.driver, &mut socket, &mut client, arrival).await;
    }
}

impl<T: Transport> Protocol<T> for NativeClient<'_> {
    type Request = OpeningRequest;
    type Work = Box<AnsweredCheck>;

    async fn admit(
        &mut self,
        newcomer: &mut Newcomer<'_, T>,
        request: OpeningRequest,
    ) -> Step<(Handle, Vec<Arc<str>>)> {
        let Native {
            driver,
            authenticator,
            ..
        } = self.native;
        let OpeningRequest {
            attributes,
            connect,
        } = request;

        let connect = if connect.is_identified() {
            connect
        } else {
            introduce(&driver.peers.settings, newcomer)
                .await?
                .with(connect)
        };
        let authenticated =
            credentials::authenticate(authenticator, connect, attributes.as_deref()).await;
        let mut connect = authenticated.map_err(|denied| {
            let remote = newcomer.remote.as_ref();
            DisconnectCause::Closed(credentials::rejection(driver.metrics(), &denied, remote))
        })?;
        let who = identify(&connect, newcomer.remote.take()).map_err(DisconnectCause::Closed)?;

        let mut handle = driver
            .handle_of(who, connect.grant.as_deref())
            .with_heartbeat(connect.options.heartbeat_ms);
        let liveness = match newcomer.socket.return_path() {
            ReturnPath::Socket => Liveness::Pinged,
            ReturnPath::Posts => Liveness::Posting,
            ReturnPath::Absent => {
                Liveness::one_way(random::jittered(driver.limits().one_way_lifetime, 0.1))
            }
        };
        handle = handle.with_protocol(ClientKind::Native, liveness);
        self.is_one_way = handle.is_one_way();
        // A client that only receives can't answer calls.
        handle = handle.taking_calls(connect.options.calls && !self.is_one_way);

        self.is_returning = connect.resume.is_some();
        self.wants_topic_events = connect.options.topic_events;

        if let Some(from) = &connect.resume {
            let policy = handle.policy(driver.peers.settings.policy);
            match resume::find_resumable(&driver.peers, from, &handle.client.user, policy).await {
                Ok(earlier) => self.resumed = Some(Box::new(earlier)),
                Err(failure) => driver.metrics().resume_failed(failure.word()),
            }
            // The wait for the old gateway does not count for the timeouts of the client.
            handle = handle.for_retry(driver.now_ms());
        }

        let past = match &mut self.resumed {
            Some(earlier) => PastStreams::of(earlier),
            None if self.is_returning || connect.options.recovery.returning == Some(true) => {
                PastStreams::Unknown
            }
            None => PastStreams::Nothing,
        };
        // The decisions come first, because `initial_topics` omits what services have unsubscribed.
        for (topic, decision) in self.resumed.iter().flat_map(|earlier| &earlier.decisions) {
            handle.decide(std::slice::from_ref(topic), Some(*decision));
        }

        let mut topics = subscribe::initial_topics(&handle, connect.id, connect.topics.clone());
        if let Some(earlier) = &self.resumed {
            handle.authorize_presence(&earlier.authorized_presence);
            handle.await_resumption();
            topics = subscribe::restore_topics(&handle, topics, earlier);
        }
        connect
            .options
            .recovery
            .drop_refused(&connect.topics, &topics);
        if past.exceeds(&topics) {
            handle.record_unknown_topics();
        }

        if let Some(id) = newcomer.socket.event_id() {
            event_source::restore_positions(
                id,
                driver.replica(),
                &handle,
                &topics,
                &mut connect.options.recovery,
            );
        }
        if connect.options.recovery.is_on() {
            self.has_streams = true;
            let request = &connect.options.recovery;
            let id = newcomer.socket.event_id();
            recovery::begin(&driver.peers.streams, &handle, request, &topics, &past, id).await;
        }

        self.has_star_topic = subscribe::warn_of_patterns(&topics).is_some();
        Ok((handle, topics))
    }

    /// For a client that resumes, also fetches the messages that it missed; they are sent next.
    async fn announce(
        &mut self,
        handle: &Arc<Handle>,
        notice: GrantNotice,
        frames: &mut Frames,
    ) -> Step {
        let peers = &self.native.driver.peers;
        let seq = self.resumed.as_ref().map(|earlier| earlier.seq);
        let continuity = match self.resumed.take() {
            Some(earlier) => resume_here(peers, handle, *earlier, notice.grant).await,
            None => Continuity {
                resumed: false,
                missed: self.is_returning,
            },
        };
        if seq.is_some() && !continuity.resumed {
            handle.record_unknown_topics();
        }

        // After a repeated registration the client has another handle.
        if notice.is_welcome() {
            self.publisher = None;
        }

        let mut frame = json_frames::announce(peers, handle, notice, continuity);
        if self.has_star_topic && notice.is_welcome() {
            let topics = peers.table.subscriptions().of_connection(handle.serial());
            frame = json_frames::with_warning(frame, pattern_warning(&topics));
        }
        frames.text(&frame);

        if T::READS_LABELS && notice.is_welcome() {
            let token = resume::token_for(peers, handle).unwrap_or_default();
            frames.label(FrameLabel::Token(token.into()));

            let seq = if continuity.resumed {
                seq.unwrap_or(0)
            } else {
                0
            };
            frames.label(FrameLabel::Seq(seq));
        }

        if self.wants_topic_events && self.is_returning && notice.is_welcome() {
            for changes in &subscribe::standing_decisions(peers, handle) {
                if !changes.topics.is_empty() {
                    frames.text(&json_frames::topic_changes(changes));
                }
            }
        }
        Ok(())
    }

    fn add_push(&mut self, _: &Handle, push: OutgoingPush<'_>, frames: &mut Frames) -> bool {
        let is_wanted = json_frames::add_push(frames, push);

        if T::READS_LABELS && !push.is_call {
            frames.label(FrameLabel::Seq(push.seq));
            if let Some((topic, link)) = push.tail.stored() {
                frames.label(FrameLabel::Position(
                    StreamKey::of(topic),
                    Some(link.position),
                ));
            }
        }
        is_wanted
    }

    fn compose(&mut self, burst: &mut Burst, frames: &mut Frames) -> Step {
        for reply in burst.replies.drain(..) {
            add_reply::<T>(frames, reply, self.wants_topic_events);
        }
        frames.append(burst.frames.take());

        if burst.pings.frame {
            self.are_rules_due = true;
            frames.text(&ServerFrame::Ping.to_json());
        }
        if burst.pings.control {
            frames.ping();
        }
        if let Some(goodbye) = &burst.goodbye {
            frames.text(&json_frames::goodbye(goodbye).to_json());
            // The socket stays open until the delay is over.
            frames.label(FrameLabel::Goodbye(goodbye.number(), Duration::ZERO));
        }
        Ok(())
    }

    fn receive(
        &mut self,
        connection: &mut Connection<'_, T>,
        message: ClientMessage,
    ) -> impl Future<Output = Step> + Send {
        let request = text_of(message, self.native.driver.limits())
            .and_then(|text| read(self.native, connection, &text));

        match request.transpose() {
            None => {}
            Some(Ok(ClientRequest::Pong)) => connection.handle.ponged(),
            Some(Ok(ClientRequest::Ack(ack))) => connection.handle.acked(&ack),
            Some(Ok(ClientRequest::Confirm(position, ack))) => {
                let streams = &self.native.driver.peers.streams;
                streams.confirm(&connection.handle, position);
                if let Some(ack) = ack {
                    connection.handle.acked(&ack);
                }
            }
            // The other frames are rarer, so their large future is boxed.
            Some(request) => {
                if let Ok(ClientRequest::Topics(request)) = &request
                    && request.recovery.names_a_start
                {
                    self.has_streams = true;
                }
                return Either::Left(Box::pin(
                    async move { self.answer(connection, request?).await },
                ));
            }
        }
        Either::Right(ready(Ok(())))
    }

    fn poll_work(
        &mut self,
        handle: &Arc<Handle>,
        context: &mut Context<'_>,
    ) -> Poll<Box<AnsweredCheck>> {
        if !self.has_streams {
            return Poll::Pending;
        }

        let streams = &self.native.driver.peers.streams;
        if std::mem::take(&mut self.are_rules_due) {
            streams.follow_new_rules(handle);
        }
        self.checks.poll(streams, handle, context)
    }

    async fn complete(
        &mut self,
        connection: &mut Connection<'_, T>,
        answered: Box<AnsweredCheck>,
    ) -> Step {
        let notices = recovery::apply(&self.native.driver.peers, &connection.handle, *answered);
        if notices.is_empty() {
            return Ok(());
        }

        let mut frames = T::frames();
        for notice in &notices {
            add_stream_notice::<T>(&mut frames, notice);
        }
        connection.write(frames).await
    }

    fn closing_frames(&self, end: &DisconnectCause) -> Option<Frames> {
        let mut frames = T::frames();
        match end {
            DisconnectCause::Gone(_) | DisconnectCause::Cut(_) => return None,
            DisconnectCause::Closed(close_reason) => {
                if !close_reason.is_goodbye_sent() {
                    frames.text(&json_frames::goodbye(close_reason).to_json());
                    frames.label(FrameLabel::Goodbye(
                        close_reason.number(),
                        close_reason.after,
                    ));
                }
                if !self.is_one_way {
                    frames.close(close_reason.number(), close_reason.close_text());
                }
            }
            DisconnectCause::Broken(violation) => {
                let (word, why) = match violation {
                    ProtocolViolation::Protocol => (
                        "protocol_error",
                        "the client violated the WebSocket protocol",
                    ),
                    ProtocolViolation::Utf8 => {
                        ("invalid_utf8", "a text message is not valid UTF-8")
                    }
                };

                let code = *violation as u16;
                let goodbye = ServerFrame::Goodbye {
                    code,
                    reason: word.to_owned(),
                    message: Some(why.to_owned()),
                    reconnect: false,
                    after_ms: 0,
                    redirect: None,
                };
                frames.text(&goodbye.to_json());
                frames.close(code, word);
            }
        }
        Some(frames)
    }
}

/// Parses a frame. An answer to a call takes effect here, and is a request only if it is refused.
fn read<T>(
    native: &Native,
    connection: &mut Connection<'_, T>,
    text: &str,
) -> Step<Option<ClientRequest>> {
    let limits = native.driver.limits();
    let metrics = native.driver.metrics();
    if let Some(answer) = AnswerFrame::read(text) {
        let refusal = answer.take(text.len(), connection, limits, metrics);
        return Ok(refusal.map(|frame| ClientRequest::Answer(Box::new(frame))));
    }

    // The socket of a client that takes calls lets larger frames pass.
    if text.len() > limits.frame_bytes_max {
        text_of(ClientMessage::Invalid(FrameError::TooLarge), limits)?;
    }

    Ok(Some(json_frames::read(text)))
}

fn add_stream_notice<T: Transport>(frames: &mut Frames, notice: &StreamNotice) {
    frames.text(&recovery::frame(notice));
    if T::READS_LABELS {
        frames.label(FrameLabel::Position(
            StreamKey::of(notice.topic.as_deref()),
            notice.position,
        ));
    }
}

/// Takes over the messages and the state of a client's earlier connection.
async fn resume_here(
    peers: &PeerContext,
    handle: &Arc<Handle>,
    mut earlier: ResumableClient,
    grant: ConnectionGrant,
) -> Continuity {
    let mut seen = std::mem::take(&mut earlier.seen);
    let known = std::mem::take(&mut earlier.decisions);
    let to = ConnectionId {
        epoch: grant.epoch,
        serial: handle.serial(),
    };
    if !earlier.topics.is_empty() {
        peers.table.change_profile(to.serial, |profile| {
            profile.replaces = Some(earlier.connection())
        });
    }

    let topics = std::mem::take(&mut earlier.topics);
    let FetchedReplay {
        start,
        missed,
        state,
    } = resume::fetch(peers, earlier, &handle.client.user, to, grant.granted).await;
    let resumed = missed.complete;
    let metrics = &peers.connection_context.metrics;
    match start {
        Ok(_) => metrics.resumed(),
        Err(failure) => metrics.resume_failed(failure.word()),
    }
    if resumed {
        peers
            .table
            .subscriptions()
            .continue_earlier(to.serial, &topics);
    }
    handle.resume(start.unwrap_or_default(), missed, state.keyed);

    // Presence shows the client from now on.
    peers.table.subscriptions().bump_versions(to.serial);
    let lacks_pushes = service_topics::catch_up(peers, handle, &known, state.decisions).await;

    for topic in seen.extract_if(.., |topic| !handle.may_see(topic)) {
        handle.reply(Reply::Refusal(None, presence_data::forbidden(&topic)));
    }
    for topic in &seen {
        match peers.presence.place_of(topic) {
            Some(place) => peers.presence.show(place, handle.serial()),
            None => handle.reply(Reply::Refusal(None, SubscriptionError::too_much_presence())),
        }
    }

    Continuity {
        resumed,
        missed: state.has_missed || lacks_pushes,
    }
}

impl NativeClient<'_> {
    /// Handles a request, and writes its answer unless that follows later.
    async fn answer<T: Transport>(
        &mut self,
        connection: &mut Connection<'_, T>,
        request: ClientRequest,
    ) -> Step {
        let native = self.native;
        let driver = &self.native.driver;
        let handle = &connection.handle;
        let mut frames = T::frames();

        let answer = match request {
            ClientRequest::Pong | ClientRequest::Ack(..) | ClientRequest::Confirm(..) => None,
            ClientRequest::Answer(answer) => Some(*answer),
            ClientRequest::Topics(request) => {
                let ended = (T::READS_LABELS && !request.begins).then(|| request.topics.clone());
                let answer = subscribe::take(native, handle, request).await;
                if !matches!(answer, Some(ServerFrame::Error { .. })) {
                    for topic in ended.iter().flatten() {
                        forget_position(&mut frames, topic);
                    }
                }
                answer
            }
            ClientRequest::Follow(request) => {
                follow::take(&native.following, driver.replica(), handle, request)
            }
            ClientRequest::Send(sent) => upstream::take(driver.upstream.as_ref(), handle, *sent),
            ClientRequest::Publish(request) => {
                let publisher = self
                    .publisher
                    .get_or_insert_with(|| Box::new(Publisher::new(native, handle)));
                publisher.take(native, handle, *request)
            }
            ClientRequest::Status(request) => presence_data::set_status(native, handle, request),
            ClientRequest::Refresh(refresh) => {
                for frame in credentials::refresh(native, handle, *refresh).await {
                    frames.text(&frame.to_json());
                }
                None
            }
            ClientRequest::Malformed(why) => {
                return Err(DisconnectCause::Closed(CloseReason::because(
                    CloseCode::BadProtocol,
                    why,
                )));
            }
        };

        if let Some(answer) = answer {
            frames.text(&answer.to_json());
        }
        connection.write(frames).await
    }
}

/// Frees the place of a topic in the event id.
fn forget_position(frames: &mut Frames, topic: &str) {
    frames.label(FrameLabel::Position(StreamKey::of(Some(topic)), None));
}

fn add_reply<T: Transport>(frames: &mut Frames, reply: Reply, wants_topic_events: bool) {
    if let Reply::Notice(Notice::Topics(changes)) = &reply
        && T::READS_LABELS
        && !changes.begins
    {
        for topic in &changes.topics {
            forget_position(frames, scope::bare(topic));
        }
    }

    let warning = subscribe::warn_of_patterns(match &reply {
        Reply::Notice(Notice::Topics(changes)) if changes.begins => &changes.topics,
        other => other.topics(),
    });

    let frame = match reply {
        Reply::Subscribed(re, revision, _) => answer_frame(re, Ok(revision)),
        Reply::Refusal(re, why) => answer_frame(re, Err(why)),
        Reply::Notice(Notice::Topics(changes)) if wants_topic_events => {
            let frame = json_frames::topic_changes(&changes);
            return frames.text(&json_frames::with_warning(frame, warning));
        }
        Reply::Notice(Notice::Frame(text)) => return frames.text(&text),
        Reply::Notice(Notice::Presence(state)) => return frames.text(state.text()),
        Reply::Notice(Notice::Users(users)) => {
            let UserChanges {
                online,
                offline,
                revision,
            } = Arc::unwrap_or_clone(users);
            Some(ServerFrame::Users {
                online,
                offline,
                revision,
            })
        }
        Reply::Notice(Notice::Channel(_) | Notice::Topics(_)) => None,
    };

    if let Some(frame) = frame {
        frames.text(&json_frames::with_warning(frame.to_json(), warning));
    }
}
