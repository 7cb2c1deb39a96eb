//! Signals: the first asks for an orderly end, the second for an immediate one.
//!
//! SIGTERM, SIGINT and SIGQUIT ask for the end. SIGHUP has two meanings. For a process that was
//! started in a terminal it means that the terminal was closed, which asks for the end, too. For a
//! service it means "reload the settings", as for nginx: secrets and certificates are read again.
//! No other setting can be reloaded. If SIGHUP is ignored from the start, as under `nohup`, it
//! stays ignored.

use std::fs::{File, read_to_string};
use std::sync::Arc;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Requests to end the process.
#[derive(Debug, Clone, Default)]
pub struct Shutdown {
    /// Orderly end: SIGTERM, SIGINT, SIGQUIT, or the loss of the terminal.
    pub stop: CancellationToken,
    /// Immediate end: a second signal.
    pub kill: CancellationToken,
    /// Request to read secrets and certificates again.
    pub reload: Arc<Notify>,
}

/// Meaning of SIGHUP for this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hangup {
    /// The terminal was closed.
    Ends,
    /// Settings should be reloaded.
    Reloads,
    /// None: the process should outlive its terminal.
    Nothing,
}

impl Hangup {
    fn of_process() -> Self {
        let status = read_to_string("/proc/self/status").unwrap_or_default();
        Self::of(&status, File::open("/dev/tty").is_ok())
    }

    /// Derives the meaning from `/proc/self/status` and from the presence of a terminal.
    fn of(status: &str, has_terminal: bool) -> Self {
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let mask = mask
            .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
            .unwrap_or(0);
        // SIGHUP is signal 1, the lowest bit of the mask.
        match (mask & 1, has_terminal) {
            (1, _) => Self::Nothing,
            (_, true) => Self::Ends,
            (_, false) => Self::Reloads,
        }
    }
}

/// Handlers of the signals.
struct Signals {
    ends: [Signal; 3],
    /// `None` if SIGHUP stays ignored: a handler would change that.
    hangup: Option<(Signal, Hangup)>,
}

impl Signals {
    fn handle() -> std::io::Result<Self> {
        let hangup = match Hangup::of_process() {
            Hangup::Nothing => None,
            meaning => Some((signal(SignalKind::hangup())?, meaning)),
        };
        let ends = [
            SignalKind::terminate(),
            SignalKind::interrupt(),
            SignalKind::quit(),
        ];
        let [terminate, interrupt, quit] = ends.map(signal);
        Ok(Self {
            ends: [terminate?, interrupt?, quit?],
            hangup,
        })
    }

    /// Waits for the next signal that asks for the end.
    async fn end(&mut self, reload: &Notify) {
        let [terminate, interrupt, quit] = &mut self.ends;
        loop {
            let hangup = async {
                match &mut self.hangup {
                    Some((signal, meaning)) => {
                        signal.recv().await;
                        *meaning
                    }
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = terminate.recv() => return,
                _ = interrupt.recv() => return,
                _ = quit.recv() => return,
                meaning = hangup => match meaning {
                    Hangup::Ends => return,
                    Hangup::Reloads => {
                        tracing::info!("SIGHUP: secrets and certificates are read again, other settings at a restart");
                        reload.notify_one();
                    }
                    Hangup::Nothing => {}
                },
            }
        }
    }
}

impl Shutdown {
    /// Waits for signals and passes them on. Returns after the second.
    ///
    /// # Errors
    /// When the process may not handle signals.
    pub async fn on_signals(self) -> std::io::Result<()> {
        let mut signals = Signals::handle()?;
        for asked in [&self.stop, &self.kill] {
            signals.end(&self.reload).await;
            asked.cancel();
            // A closed terminal sends SIGHUP more than once. The repetition must not count as a
            // second request.
            if let Some((_, meaning)) = &mut signals.hangup {
                *meaning = Hangup::Nothing;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hangup_ends_what_was_started_in_a_terminal_and_no_service() {
        let status = |mask: &str| {
            format!("Name:\tswitchboard\nSigIgn:\t{mask}\nSigCgt:\t0000000000000001\n")
        };
        for (mask, has_terminal, meaning) in [
            ("0000000000001000", true, Hangup::Ends),
            ("0000000000001000", false, Hangup::Reloads),
            ("0000000000001001", true, Hangup::Nothing),
            ("0000000000001001", false, Hangup::Nothing),
        ] {
            assert_eq!(Hangup::of(&status(mask), has_terminal), meaning, "{mask}");
        }
        assert_eq!(Hangup::of("", false), Hangup::Reloads);
    }
}
