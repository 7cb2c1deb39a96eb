//! Order of the pushes of one sender: a session stream, a batch, or a client that publishes.
//!
//! A [`Sequence`] queues the pushes, and the package's `runs` cuts them into numbered *runs*. No
//! run waits for the results of another one. Three things keep the order instead:
//!
//! 1. Runs find their receivers one after the other, and take a place in the [`Line`] of each
//!    gateway or session. A line that stands still delays no other line.
//! 2. The parts in a line enter their link, stream or outboxes by number, and each of these is a
//!    queue. A way without a queue gets [`Requests`].
//! 3. A second attempt comes out of turn, so `rule` decides whether it is made.
//!
//! | module | content |
//! |---|---|
//! | `sequence` | queue and numbers of a sender |
//! | `line`, `turns` | parts of runs for one gateway or session |
//! | `requests` | order on a way whose requests can overtake each other |

mod line;
mod requests;
mod rule;
mod sequence;
mod turns;

use line::Line;
pub(crate) use line::LinePlace;
use requests::Requests;
pub use sequence::Sequence;
pub(crate) use sequence::{QueuedPush, Run};
