//! Interface of a replicated application: a state that committed entries change, and that can be
//! frozen and restored.

use std::io;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

/// A replicated application.
///
/// Everything here must be deterministic: the same entries in the same order give the same state on
/// every member.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies one committed entry. `index` is its position in the log, hence the revision of every
    /// change that it makes.
    ///
    /// One task at a time calls this, in the order of the index. A call must not block on anything
    /// but the machine's own short locks, because every later entry waits behind it. `reply` is
    /// given only on the member that proposed the entry, and receives the outcome for the proposer.
    ///
    /// # Errors
    /// For an entry that this version can't read; nothing may have changed then. A member that
    /// skipped the entry would have another state than the others, so the replica ends, as it does
    /// after a panic.
    fn apply(&self, index: u64, data: &[u8], reply: Option<&mut Vec<u8>>) -> io::Result<()>;

    /// Notes an entry that carries nothing for the application (a leader's first entry, a
    /// membership). Called in the same order as `apply`.
    fn applied(&self, index: u64);

    /// Whether the latest entry must be in the state after a kill, also if no leader is found then.
    /// Asked once after each entry. Other entries of the last 100 ms may have to wait for a leader.
    fn needs_commit_mark(&self) -> bool {
        false
    }

    /// Cost of applying again all entries since the last `freeze` or `restore`, as the size of a
    /// snapshot that loads in the same time, in bytes. An estimate, which decides when the next
    /// snapshot is taken.
    fn replay_cost(&self) -> u64 {
        0
    }

    /// Simulated time that the next load takes.
    #[cfg(feature = "simulation")]
    fn load_time(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    /// Copies the current state, between two applies. The copy must be cheap, O(1) at best:
    /// applying waits for the copy, but not for its serialisation.
    fn freeze(&self) -> Box<dyn FrozenState>;

    /// Replaces the state, up to and including `index`, by the output of [`FrozenState::write_to`].
    /// Called off the async workers. After an error the new state is unreliable: the caller goes on
    /// only after a success.
    fn restore(&self, index: u64, from: &mut dyn io::Read) -> io::Result<()>;

    /// Part of the state that the application keeps in files of its own.
    fn files(&self) -> Option<&dyn StateFiles> {
        None
    }
}

/// Copy of [`StateFiles`], in parts that are not empty and no larger than an entry.
pub type FileParts<'a> = BoxStream<'a, io::Result<Bytes>>;

/// Part of a state that is too large for memory, and that no snapshot rewrites. The application
/// reads its entries with [`Raft::entry`](crate::Raft::entry), some time after they are applied.
///
/// The files may also be ahead of the applied entries, because they hold only committed ones. So
/// they need not change together with a snapshot: they only have to be durable before it.
pub trait StateFiles: Send + Sync {
    /// Size of a copy, in bytes.
    fn bytes(&self) -> u64;

    /// Waits until all applied entries are durable in the files. The log keeps them until then.
    fn sync(&self) -> BoxFuture<'_, io::Result<()>>;

    /// Begins a copy that has at least all applied entries; `None` if there are no files.
    fn export(&self) -> BoxFuture<'_, io::Result<Option<FileParts<'static>>>>;

    /// Makes a copy from another member durable in place of the files, unless these are newer.
    fn import<'a>(&'a self, parts: FileParts<'a>) -> BoxFuture<'a, io::Result<()>>;
}

/// Waits until the files of a machine, if it has any, have all applied entries.
pub(crate) async fn sync_files(machine: &dyn StateMachine) -> io::Result<()> {
    match machine.files() {
        Some(files) => files.sync().await,
        None => Ok(()),
    }
}

/// Copy of a state that no longer changes, to be written out.
pub trait FrozenState: Send {
    /// Writes the whole state in bounded memory: `to` is a buffered file. Called off the async
    /// workers. Equal states must give equal bytes, so that members can be compared.
    fn write_to(&self, to: &mut dyn io::Write) -> io::Result<()>;

    /// Stores the results of the applied entries that are no part of the state, in at most `room`
    /// bytes. Called off the async workers before a snapshot, after which no restart applies these
    /// entries again.
    fn save_history(&self, _cluster_id: u64, _room: u64) {}
}
