//! In-memory directory for tests, behind the trait by which gateways send requests, with all
//! failures that can happen on the way.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use switchboard_directory::{
    Batch, BatchRefused, Command, Directory, Entry, Epoch, GatewayAddresses, Op, OpOutcome,
    OpenSession, Outcome, Policy, Reason, Register, Serial,
};
use switchboard_wire::peer::{Answer, Failure, FoundUsers};
use switchboard_wire::request::DirectoryRequest;

use crate::session::directory_client::DirectoryClient;
use crate::session::directory_events::DirectoryEventHandler;

/// In-memory directory. Requests take effect in the order of their first polls, unless one fails.
#[derive(Clone)]
pub(super) struct TestDirectory(Arc<Mutex<State>>);

struct State {
    directory: Directory,
    rng: fastrand::Rng,
    /// Percentage of requests that fail.
    trouble: u8,
    /// Copies of batches that arrive after their senders stopped waiting.
    late: Vec<Batch>,
    batches: usize,
    /// Requests that still get through before a partition; `None` without one.
    requests_left: Option<u32>,
    /// Handler that is told of changes, as by a watch.
    watcher: Option<Arc<DirectoryEventHandler>>,
}

impl TestDirectory {
    pub(super) fn new(seed: u64) -> Self {
        let rng = fastrand::Rng::with_seed(seed);
        let directory = Directory::new();
        let state = State {
            directory,
            rng,
            trouble: 0,
            late: Vec::new(),
            batches: 0,
            requests_left: None,
            watcher: None,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    pub(super) fn set_trouble(&self, percent: u8) {
        self.state().trouble = percent;
    }

    /// Holds up all requests after this number of further ones. Their senders get no answer.
    pub(super) fn cut_off_after(&self, requests: u32) {
        self.state().requests_left = Some(requests);
    }

    /// Ends the partition. Returns the batches that it has held up.
    pub(super) fn reconnect(&self) -> Vec<Batch> {
        let mut state = self.state();
        state.requests_left = None;
        std::mem::take(&mut state.late)
    }

    /// Number of batches that arrived, copies included.
    pub(super) fn batches(&self) -> usize {
        self.state().batches
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Directory) -> T) -> T {
        read(&self.state().directory)
    }

    /// Reports all later changes to this handler at once.
    pub(super) fn watched_by(&self, event_handler: Option<Arc<DirectoryEventHandler>>) {
        self.state().watcher = event_handler;
    }

    pub(super) fn open_session(&self, attempt: u64) -> Epoch {
        self.open_session_of("gw-1", attempt)
    }

    pub(super) fn open_session_of(&self, gateway: &str, attempt: u64) -> Epoch {
        let command = Command::OpenSession(OpenSession {
            gateway: gateway.into(),
            nonce: format!("nonce of {gateway}").into(),
            attempt,
            lease_ms: 3000,
            addresses: GatewayAddresses::default(),
        });
        match self.state().apply(command) {
            Outcome::Opened(Ok(epoch)) => epoch,
            other => panic!("{other:?}"),
        }
    }

    /// Applies a command of another process.
    pub(super) fn apply(&self, command: Command) -> Outcome {
        self.state().apply(command)
    }

    /// Registers a client of another gateway.
    pub(super) fn register_elsewhere(
        &self,
        epoch: Epoch,
        serial: Serial,
        user: &str,
        policy: Policy,
    ) -> OpOutcome {
        let register = Register {
            serial,
            user: user.into(),
            device: "web".into(),
            policy,
            since: None,
            connected_at_ms: 0,
            remote: None,
            meta: None,
        };
        self.elsewhere(epoch, Op::Register(register))
    }

    /// Unregisters a client of another gateway.
    pub(super) fn unregister_elsewhere(&self, epoch: Epoch, serial: Serial) -> OpOutcome {
        self.elsewhere(
            epoch,
            Op::Unregister {
                serial,
                reason: Reason::Superseded,
            },
        )
    }

    fn elsewhere(&self, epoch: Epoch, op: Op) -> OpOutcome {
        match self.apply(Command::Batch(Batch {
            epoch,
            seq: None,
            ops: vec![op],
        })) {
            Outcome::Batch(Ok(done)) => done.ops[0].clone(),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn end_session(&self, epoch: Epoch) {
        self.state().apply(Command::EndSession {
            epoch,
            reason: Reason::Expired,
            fenced: true,
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl State {
    fn apply(&mut self, command: Command) -> Outcome {
        let revision = self.directory.revision() + 1;
        let entry = Entry {
            at_ms: 0,
            commands: vec![command],
        };

        let mut applied = self.directory.apply(revision, &entry);
        self.directory.check_invariants().unwrap();

        if let Some(watcher) = &self.watcher {
            watcher.handle_events(&applied.events);
        }
        applied.outcomes.remove(0)
    }

    fn batch(&mut self, batch: Batch) -> Answer {
        self.batches += 1;
        match self.apply(Command::Batch(batch)) {
            Outcome::Batch(done) => Answer::Batch(done),
            other => panic!("{other:?}"),
        }
    }

    /// Answers a batch, or a read of no users.
    fn answer(&mut self, request: DirectoryRequest) -> (Result<Answer, Failure>, Duration) {
        let is_cut_off = self.requests_left == Some(0);
        self.requests_left = self.requests_left.map(|left| left.saturating_sub(1));

        let result = match request {
            DirectoryRequest::Batch(batch) if is_cut_off => {
                self.late.push(batch);
                Err(Failure::Unknown)
            }
            DirectoryRequest::Batch(batch) => return self.receive(batch),
            DirectoryRequest::Find(_) if !is_cut_off && self.rng.u8(0..100) >= self.trouble => {
                let revision = self.directory.revision();
                Ok(Answer::Found(FoundUsers {
                    revision,
                    sessions: Vec::new(),
                    users: Vec::new(),
                }))
            }
            _ => Err(Failure::NoQuorum),
        };
        (result, Duration::ZERO)
    }

    /// Applies, loses or delays a batch. Returns its answer, and the time until that answer
    /// arrives.
    fn receive(&mut self, batch: Batch) -> (Result<Answer, Failure>, Duration) {
        let delay = Duration::from_millis(self.rng.u64(0..40));
        if self.rng.u8(0..100) >= self.trouble {
            return (Ok(self.batch(batch)), delay);
        }

        if let Some(late) = self.late.pop() {
            let _ = self.batch(late);
        }

        let failure = match self.rng.u8(0..6) {
            0 => Failure::NotLeader { leader: None },
            1 => Failure::NoQuorum,
            2 => Failure::Overloaded,
            3 => {
                let _ = self.batch(batch);
                Failure::Unknown
            }
            4 => {
                self.late.push(batch);
                Failure::Unknown
            }
            _ => Failure::Unknown,
        };
        (Err(failure), delay)
    }
}

impl DirectoryClient for TestDirectory {
    async fn ask_once(&self, body: DirectoryRequest) -> Result<Answer, Failure> {
        let (result, delay) = self.state().answer(body);
        if let Ok(Answer::Batch(Err(BatchRefused::TooOld { .. }))) = &result {
            panic!("a batch was repeated whose outcome must have been known");
        }

        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        result
    }
}
