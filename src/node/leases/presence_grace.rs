//! Grace of presence members whose session has ended. The leader removes them when their clients
//! have had the time to reconnect. As with leases, a new leader grants the whole time again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_deadline::Deadline;
use switchboard_directory::{AppCommand, Command, Directory, Epoch};

use super::expiry::Expiry;

/// Interval of the checks for leadership, and pause after a failed proposal.
const TICK: Duration = Duration::from_millis(100);

/// Maximum commands in flight.
const AT_ONCE_MAX: usize = 16;

/// Ends of the graces, by ended session and app.
type Graces = BTreeMap<(Epoch, Arc<str>), Deadline>;

impl Expiry {
    /// Removes the members whose grace is over, while this node leads.
    pub(crate) async fn drop_members(self) {
        let mut graces = Graces::new();
        let mut ended = self.state.session_ends();
        let mut ticks = self.leases.ticks(TICK);

        loop {
            let leads = self.leases.table().leadership.is_some();
            graces = if leads {
                current(&self.state.read(), &graces)
            } else {
                Graces::new()
            };

            let mut proposals = Vec::new();
            let expired = graces.iter().filter(|(_, end)| end.has_passed());
            for ((epoch, app), _) in expired.take(AT_ONCE_MAX) {
                let command = AppCommand::DropMembers {
                    app: Arc::clone(app),
                    epoch: *epoch,
                };
                proposals.push(self.proposals.propose(Command::App(command)));
            }

            if proposals.is_empty() {
                let next = graces
                    .values()
                    .copied()
                    .min()
                    .unwrap_or_else(|| Deadline::after(Duration::MAX));
                // The next round decides, whatever ended the wait.
                tokio::select! {
                    _ = next.limit(ended.changed()) => {}
                    () = ticks.next() => {}
                }
            } else if join_all(proposals).await.iter().any(Result::is_err) {
                tokio::time::sleep(TICK).await;
            }
        }
    }
}

/// Graces of the members that are absent now. Those that are not `known` begin.
fn current(directory: &Directory, known: &Graces) -> Graces {
    let with_end = |absent: (Epoch, Arc<str>)| {
        // Members of a removed app get no grace.
        let grace_ms = directory
            .apps()
            .get(&absent.1)
            .map_or(0, |app| app.settings.presence_grace_ms);
        let end = known
            .get(&absent)
            .copied()
            .unwrap_or_else(|| Deadline::after(Duration::from_millis(grace_ms.into())));
        (absent, end)
    };

    directory.absent_members().map(with_end).collect()
}
