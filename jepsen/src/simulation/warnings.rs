//! Warnings of the simulated processes, of which some are violations.

use std::fmt::{Debug, Write as _};

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::DefaultGuard;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt};

use super::book::Trace;
use super::machine::current;
use crate::check::processes::{LOST_ENTRIES, UNDECODABLE};

/// Reads the warnings of this thread while the returned guard lives.
pub(super) fn listen(book: Trace) -> DefaultGuard {
    tracing::subscriber::set_default(
        tracing_subscriber::registry()
            .with(LevelFilter::WARN)
            .with(Warnings(book)),
    )
}

struct Warnings(Trace);

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            write!(line, " {field}={value:?}").expect("writing to a string can't fail");
        });
        for (sign, invariant) in [
            (UNDECODABLE, "every frame can be decoded"),
            (LOST_ENTRIES, "I10"),
        ] {
            if line.contains(sign) {
                let name =
                    current().and_then(|process| self.0.pages().names.get(process.host).cloned());
                self.0.violate(
                    invariant,
                    format!("{} warns:{line}", name.as_deref().unwrap_or("a client")),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_that_is_not_decoded_is_a_violation() {
        let book = Trace::default();
        let _listening = listen(book.clone());
        tracing::warn!("a disk is slow");
        assert_eq!(book.violation(), None);
        tracing::warn!(stream = "watch", "{UNDECODABLE}");
        assert!(
            book.violation()
                .is_some_and(|violation| violation.contains("stream=\"watch\""))
        );
    }
}
