//! Clients of [goim](https://github.com/Terry-Mao/goim), unchanged: its frames over WebSocket at
//! `/sub`, and over TCP on a listener of their own.
//!
//! - `upgrade` and `listener`: both ways in
//! - `sockets`: frames on both transports; `frame`: their format
//! - `identity` and `admission`: authentication
//! - `task`: one client from its authentication to its end, and its requests
//! - `pushes`: messages as frames; `rooms`: numbers of clients, for heartbeats
//!
//! A mid is a user, a key is a user of its own with one connection, and a room is a topic; see
//! `switchboard_wire::goim`. So the directory decides who has a key and finds it without a
//! scan, and pushes by any API reach these clients.

mod accepts;
mod admission;
mod frame;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod identity;
pub(crate) mod listener;
mod pushes;
mod rooms;
mod sockets;
mod task;
mod text_as_binary;
pub(crate) mod upgrade;

use std::sync::Arc;

use super::native::context::SocketContext;
use crate::settings::GoimSettings;
use pushes::PushEncoder;
use rooms::RoomCounts;

/// Path at which goim's clients connect by WebSocket.
pub const GOIM_PATH: &str = "/sub";

/// State that all clients of goim share.
#[derive(Debug)]
pub(crate) struct Goim {
    context: Arc<SocketContext>,
    settings: GoimSettings,
    encoder: PushEncoder,
    rooms: RoomCounts,
}

impl Goim {
    /// Creates the state, if the gateway serves clients of goim.
    pub(crate) fn new(context: &Arc<SocketContext>) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            settings: context.settings.goim.clone()?,
            encoder: PushEncoder::default(),
            rooms: RoomCounts::new(Arc::clone(&context.peers)),
            context: Arc::clone(context),
        }))
    }
}
