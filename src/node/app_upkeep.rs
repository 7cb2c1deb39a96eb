//! Upkeep of apps by the leader: the apps of its settings, and the encryption of all secrets.
//!
//! Nodes have different files during a rolling restart. Each fixed app carries the time at which
//! its file was read, and a leader that read its own file earlier changes nothing.
//!
//! A file removes no app, because it may be an old one. An app that it lacks is disabled, and
//! belongs to the API from then on.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_api::pusher::signature::check_secret;
use switchboard_directory::{App, AppCommand, AppRefused, Apps, Command, Outcome};
use switchboard_runtime::clock;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::peer::Failure;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::app_secrets::AppSecrets;
use crate::leases::Leases;
use crate::log::proposals::Proposals;
use crate::log::replicated::ReplicatedDirectory;

/// Interval of the comparison with the settings.
const TICK: Duration = Duration::from_millis(200);

/// Interval of the search for secrets to encrypt, which decrypts all of them.
const SEAL_EVERY: Duration = Duration::from_secs(1);

/// Maximum commands in flight: the lowest limit of waiting proposals.
const AT_ONCE_MAX: usize = 64;

/// Time after which a leader reports that its apps are not stored.
const FIRST_REPORT: Duration = Duration::from_secs(5);

/// Interval of these reports.
const REPORT_EVERY: Duration = Duration::from_secs(60);

/// Reason why the leader has not stored an app.
#[derive(Debug, thiserror::Error)]
enum UpkeepError {
    #[error("another node has read another file later; restart this node with that file")]
    Superseded,
    #[error(
        "the key of the app {app} belongs to the app {owner}; give one of them a new key, or remove {owner}"
    )]
    KeyConflict { app: Arc<str>, owner: Arc<str> },
    #[error(transparent)]
    Refused(#[from] AppRefused),
    #[error(transparent)]
    Proposal(#[from] Failure),
}

/// Apps in the settings of a node.
#[derive(Debug, Clone, Default)]
pub enum ConfiguredApps {
    /// No apps. Fixed apps of other nodes stay.
    #[default]
    None,
    /// All fixed apps.
    Fixed {
        /// Apps of the file.
        apps: Apps,
        /// Time at which the file was read, in ms since 1970.
        read_ms: u64,
    },
    /// App that has these credentials after the start. The API can change it.
    Initial(Arc<App>),
}

impl ConfiguredApps {
    /// Commands that bring the `current` apps in line with the settings, with plain secrets.
    fn commands(&self, current: &Apps) -> Vec<AppCommand> {
        match self {
            Self::None => Vec::new(),
            Self::Fixed { apps, .. } => fixed_commands(apps, current),
            Self::Initial(app) => match current.get(&app.id) {
                Some(known) if known.key == app.key && known.secret == app.secret => Vec::new(),
                _ => vec![put(app, current)],
            },
        }
    }

    /// Whether the fixed apps are from a file that was read later. A time in the future comes from
    /// a wrong clock, and must not block every later file.
    fn is_superseded(&self, current: &Apps, now_ms: u64) -> bool {
        let Self::Fixed { read_ms, .. } = self else {
            return false;
        };

        current
            .iter()
            .any(|app| app.is_fixed && (read_ms + 1..=now_ms).contains(&app.created_ms))
    }
}

fn put(app: &App, current: &Apps) -> AppCommand {
    AppCommand::Put(Arc::new(App {
        version: current.get(&app.id).map_or(0, |known| known.version),
        ..app.clone()
    }))
}

fn fixed_commands(wanted: &Apps, current: &Apps) -> Vec<AppCommand> {
    let is_stored = |app: &App| {
        current.get(&app.id).is_some_and(|known| {
            known.is_same(&App {
                created_ms: known.created_ms,
                ..app.clone()
            })
        })
    };
    let mut changed: Vec<_> = wanted.iter().filter(|app| !is_stored(app)).collect();
    let omitted: Vec<_> = current
        .iter()
        .filter(|app| app.is_fixed && wanted.get(&app.id).is_none())
        .collect();

    if changed.is_empty()
        && !omitted.is_empty()
        && let Some(remaining) = wanted.iter().next()
    {
        // A remaining app carries the time of the file.
        changed.push(remaining);
    }

    let disabled = omitted.into_iter().map(|app| put(&disabled(app), current));
    disabled
        .chain(changed.into_iter().map(|app| put(app, current)))
        .collect()
}

/// Former fixed app, with all that it had.
fn disabled(app: &App) -> App {
    let mut app = app.clone();
    app.is_fixed = false;
    app.settings.enabled = false;
    app
}

/// Upkeep of apps while this node leads.
pub(super) struct AppUpkeep {
    pub(super) state: Arc<ReplicatedDirectory>,
    pub(super) leases: Leases,
    pub(super) proposals: Proposals,
    pub(super) secrets: Arc<AppSecrets>,
    pub(super) configured: ConfiguredApps,
    /// Whether this node has seen its configured apps in the directory.
    pub(super) is_stored: watch::Sender<bool>,
}

impl AppUpkeep {
    /// Does what is due, until the task is dropped.
    pub(super) async fn run(mut self) {
        let mut report_due = Instant::now() + FIRST_REPORT;
        let mut seal_due = Instant::now();
        let unreadable = LogThrottle::every(REPORT_EVERY);
        let mut turns = self.leases.turns(TICK, &self.state);

        loop {
            // Every node has to notice soon that the leader has stored the apps.
            let is_stored = *self.is_stored.borrow();
            if is_stored {
                turns.next(false).await;
            } else {
                clock::tick(TICK).await;
            }

            let leads = self.leases.table().leadership.is_some();
            match self.store_configured(leads).await {
                Ok(()) => report_due = Instant::now() + FIRST_REPORT,
                Err(why) if report_due <= Instant::now() => {
                    report_due = Instant::now() + REPORT_EVERY;
                    tracing::warn!("the apps of --apps-file are not in effect: {why}");
                }
                Err(_) => {}
            }

            if leads && seal_due <= Instant::now() {
                self.report_unreadable(&unreadable);
                self.seal().await;
                seal_due = Instant::now() + SEAL_EVERY;
            }
        }
    }

    async fn store_configured(&mut self, leads: bool) -> Result<(), UpkeepError> {
        let (current, _) = self.secrets.plain_apps();
        let commands = self.configured.commands(&current);
        if commands.is_empty() {
            self.is_stored.send_replace(true);
            if matches!(self.configured, ConfiguredApps::Initial(_)) {
                self.configured = ConfiguredApps::None;
            }
            return Ok(());
        }

        if !leads {
            return Ok(());
        }

        if self.configured.is_superseded(&current, clock::wall_ms()) {
            return Err(UpkeepError::Superseded);
        }

        // A command that the log would refuse at every turn is not proposed.
        let conflict = commands
            .iter()
            .find_map(|command| key_conflict(command, &current));
        let waits = |command: &AppCommand| match command {
            AppCommand::Put(app) => self.state.read().has_remains_of(&app.id),
            _ => false,
        };
        let possible = commands
            .into_iter()
            .filter(|command| key_conflict(command, &current).is_none() && !waits(command));

        self.propose_all(&possible.collect::<Vec<_>>()).await?;
        conflict.map_or(Ok(()), Err)
    }

    /// Warns about an app whose secret no cluster secret decrypts.
    fn report_unreadable(&self, throttle: &LogThrottle) {
        let (apps, _) = self.secrets.plain_apps();
        if let Some(why) = apps.iter().find_map(|app| check_secret(app).err())
            && throttle.is_due()
        {
            tracing::warn!("{why}");
        }
    }

    /// Encrypts all secrets with the cluster secret that is in use.
    async fn seal(&self) {
        let stored = self.state.read().apps().clone();
        let mut commands = Vec::new();
        for app in stored.iter() {
            let sealed = self.secrets.sealed(app);
            if sealed != *app {
                commands.push(AppCommand::Put(sealed));
            }
        }

        if let Err(why) = self.propose_all(&commands).await {
            tracing::debug!(
                why = why.to_string(),
                "the secret of an app could not be encrypted; it is tried again"
            );
        }
    }

    async fn propose_all(&self, commands: &[AppCommand]) -> Result<(), UpkeepError> {
        for chunk in commands.chunks(AT_ONCE_MAX) {
            let results = join_all(chunk.iter().map(|command| self.propose(command))).await;
            for result in results {
                result?;
            }
        }
        Ok(())
    }

    async fn propose(&self, command: &AppCommand) -> Result<(), UpkeepError> {
        let sealed = match command {
            AppCommand::Put(app) => AppCommand::Put(self.secrets.sealed(app)),
            other => other.clone(),
        };

        let former = self.state.read().apps().clone();
        let was_fixed =
            |app: &App| !app.is_fixed && former.get(&app.id).is_some_and(|known| known.is_fixed);

        let (revision, outcome) = self.proposals.propose(Command::App(sealed)).await?;
        if let Outcome::App(Err(refused)) = outcome {
            return Err(refused.into());
        }

        if let AppCommand::Put(app) = command {
            tracing::info!(app = %app.id, revision, "an app is stored");
            if was_fixed(app) {
                tracing::warn!(
                    app = %app.id,
                    "a fixed app is disabled, because --apps-file does not have it; list it again, or end it with `switchboard apps remove`"
                );
            }
        }
        Ok(())
    }
}

/// Conflict with another app that has the key of the app in a command, if any.
fn key_conflict(command: &AppCommand, current: &Apps) -> Option<UpkeepError> {
    let AppCommand::Put(app) = command else {
        return None;
    };

    let other = current
        .with_key(&app.key)
        .filter(|other| other.id != app.id)?;
    Some(UpkeepError::KeyConflict {
        app: Arc::clone(&app.id),
        owner: Arc::clone(&other.id),
    })
}
