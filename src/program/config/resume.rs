//! Flags for resuming connections: resume window and size of the replay buffers.

use std::time::Duration;

use clap::Args;
use switchboard_gateway::{ClientLimits, RESUME_WINDOW_MAX};

use super::ConfigError;
use super::limits::{HEADING, check_range, number};
use super::units::{bytes, bytes_text, duration, time_text};

/// Settings for resuming connections.
#[derive(Debug, Clone, Args)]
pub struct ResumeArgs {
    /// Time within which a client can resume its connection and get missed messages. 0s disables
    /// resumption
    #[arg(long, help_heading = HEADING, value_name = "TIME", env = "SWITCHBOARD_RESUME_WINDOW", default_value = time_text(ClientLimits::default().resume_window), value_parser = duration)]
    pub resume_window: Duration,

    /// Maximum messages in the replay buffer of one client. A client that missed more starts
    /// without replay
    #[arg(long, help_heading = HEADING, value_name = "N", env = "SWITCHBOARD_RESUME_MESSAGES_MAX", default_value_t = ClientLimits::default().resume_messages_max)]
    pub resume_messages_max: usize,

    /// Maximum size of the replay buffer of one client, without the payloads of broadcasts
    #[arg(long, help_heading = HEADING, value_name = "SIZE", env = "SWITCHBOARD_RESUME_BYTES_MAX", default_value = bytes_text(ClientLimits::default().resume_bytes_max), value_parser = bytes)]
    pub resume_bytes_max: usize,

    /// Maximum size of all replay buffers together. Beyond this size, each keeps only its latest
    /// message
    #[arg(long, help_heading = HEADING, value_name = "SIZE", env = "SWITCHBOARD_RESUME_BYTES_IN_ALL_MAX", default_value = bytes_text(ClientLimits::default().resume_bytes_in_all_max), value_parser = bytes)]
    pub resume_bytes_in_all_max: usize,
}

impl ResumeArgs {
    /// Checks the settings and copies them into `clients`.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub(super) fn apply_to(&self, clients: &mut ClientLimits) -> Result<(), ConfigError> {
        check_range(
            "resume-window",
            self.resume_window,
            Duration::ZERO..=RESUME_WINDOW_MAX,
            time_text,
        )?;
        check_range(
            "resume-messages-max",
            self.resume_messages_max,
            1..=1_000_000,
            number,
        )?;
        check_range(
            "resume-bytes-max",
            self.resume_bytes_max,
            1 << 10..=1 << 20,
            bytes_text,
        )?;

        clients.resume_window = self.resume_window;
        clients.resume_messages_max = self.resume_messages_max;
        clients.resume_bytes_max = self.resume_bytes_max;
        clients.resume_bytes_in_all_max = self.resume_bytes_in_all_max;
        Ok(())
    }
}
