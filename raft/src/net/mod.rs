//! Connecting side of the connections between members: framed, long-lived, and one for each
//! purpose, so that none waits behind another.
//!
//! - `frame` and `discovery` have the messages, `decoder` reads them, and `link` is one connection.
//!   `peer` sends openraft's messages through links, and `transfer` sends and receives snapshots
//!   from file to file. The accepting side is in `server`.
//! - A connection begins with a greeting that names the cluster, both ends with their nonces, and
//!   the purpose. Nothing else on a stream is trusted before that. A refused peer receives the
//!   reason before the stream closes.
//! - Every wait has a limit, because a cut connection gives no sign of it.
//! - Every attempt to connect waits for its turn in `pacing`, and goes to the member's address in
//!   `address_book`.

pub(crate) mod address_book;
pub(crate) mod decoder;
pub(crate) mod discovery;
pub(crate) mod frame;
pub(crate) mod link;
pub(crate) mod local_member;
pub(crate) mod pacing;
pub(crate) mod peer;
pub(crate) mod transfer;
