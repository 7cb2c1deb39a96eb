//! Clients of [goim](https://github.com/Terry-Mao/goim), unchanged: its frames over WebSocket at
//! `/sub`, and over TCP on a listener of their own.
//!
//! - `upgrade` and `listener`: both ways in
//! - `frame`: the format of frames
//! - `identity` and `admission`: authentication
//! - `client`: requests and answers of one client
//! - `pushes`: messages as frames; `rooms`: numbers of clients, for heartbeats
//!
//! A mid is a user, a key is a user of its own with one connection, and a room is a topic; see
//! `switchboard_wire::goim`. So the directory decides who has a key and finds it without a
//! scan, and pushes by any API reach these clients.

mod accepts;
mod admission;
mod client;
mod frame;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod identity;
pub(crate) mod listener;
mod pushes;
mod rooms;
mod text_as_binary;
pub(crate) mod upgrade;

use std::sync::Arc;

use crate::admission::authenticator::Authenticator;
use crate::driver::Driver;
use crate::settings::GoimSettings;
use rooms::RoomCounts;

/// Path at which goim's clients connect by WebSocket.
pub const GOIM_PATH: &str = "/sub";

/// State that all clients of goim share.
#[derive(Debug)]
pub(crate) struct Goim {
    driver: Arc<Driver>,
    authenticator: Arc<Authenticator>,
    settings: GoimSettings,
    rooms: RoomCounts,
}

impl Goim {
    /// Creates the state, if the gateway serves clients of goim.
    pub(crate) fn new(
        driver: &Arc<Driver>,
        authenticator: &Arc<Authenticator>,
    ) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            settings: driver.peers.settings.goim.clone()?,
            rooms: RoomCounts::new(Arc::clone(&driver.peers)),
            driver: Arc::clone(driver),
            authenticator: Arc::clone(authenticator),
        }))
    }
}
