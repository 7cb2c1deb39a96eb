//! Fuzz targets for all input of this service: from clients, services, other processes and its
//! disks.
//!
//! Each target is a function of bytes that panics when a property does not hold. Examples: any
//! input is parsed or refused, parsed input can be written again, and all refusals have the same
//! format. `jepsen/fuzz` searches for bytes that cause a panic, and the tests below try a few on
//! every run. The module is not part of the public API. Private parts are reached through a module
//! `fuzz` beside them.

mod commands;
mod streams;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use clap::{CommandFactory, FromArgMatches};
use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use switchboard_api as api;
use switchboard_directory::Directory;
use switchboard_gateway as gateway;
use switchboard_gateway::tokens;
use switchboard_node as node;
use switchboard_runtime::net::framed::{self, Frame};
use switchboard_runtime::net::http::Proxies;
use switchboard_wire::delivery::{BatchResults, DeliveryBatch};
use switchboard_wire::frames::{WatchMessage, WatcherFrame};
use switchboard_wire::peer::{GatewayRequest, GatewayResponse, Hello, HelloAnswer, Response};
use switchboard_wire::request::RequestFrame;
use switchboard_wire::store_link::{StoreRequest, StoreResponse};

use crate::command_line::CommandLine;
use crate::config;
use commands::populated;

pub use commands::commands;
pub use streams::peer_streams;

/// Function of bytes that panics when a property does not hold.
pub type Target = fn(&[u8]);

/// All targets with their names.
pub const TARGETS: [(&str, Target); 13] = [
    ("client_frames", client_frames),
    ("client_sockets", client_sockets),
    ("client_upgrades", client_upgrades),
    ("client_tokens", client_tokens),
    ("peer_messages", peer_messages),
    ("peer_streams", peer_streams),
    ("log_entries", log_entries),
    ("states", states),
    ("pages", pages),
    ("commands", commands),
    ("http_requests", http_requests),
    ("texts", texts),
    ("configuration", configuration),
];

/// JSON frames of clients.
pub fn client_frames(data: &[u8]) {
    gateway::fuzz::frames(data);
}

/// Bytes that a client sends on its socket.
pub fn client_sockets(data: &[u8]) {
    gateway::fuzz::sockets(data);
    gateway::goim_fuzz::frames(data);
}

/// Path, query and headers of a client's upgrade request.
pub fn client_upgrades(data: &[u8]) {
    gateway::fuzz::upgrades(data);
}

/// Tokens of clients, their claims, and keys for checking them.
pub fn client_tokens(data: &[u8]) {
    tokens::fuzz::tokens(data);
}

/// Checks that each readable frame survives encoding and decoding.
fn frames_read_back<T: Frame + PartialEq + std::fmt::Debug>(mut frames: &[u8]) {
    // A list of tagged frames has the length before each.
    if let Some((length, rest)) = frames.split_first_chunk()
        && let Some(first) = rest.get(..u32::from_be_bytes(*length) as usize)
        && let Ok(frame) = framed::decode::<T>(first)
    {
        assert_eq!(framed::encode(&frame).decoded(), frame);
    }

    while let Ok((frame, rest)) = T::take_from(frames) {
        assert_eq!(framed::encode(&frame).decoded(), frame);
        frames = rest;
    }
}

/// Messages between processes of the cluster. The first byte selects their type.
pub fn peer_messages(data: &[u8]) {
    let Some((kind, messages)) = data.split_first() else {
        return;
    };

    match kind % 12 {
        0 => read_back::<Hello>(messages),
        1 => read_back::<HelloAnswer>(messages),
        2 => frames_read_back::<RequestFrame>(messages),
        3 => read_back::<Response>(messages),
        4 => frames_read_back::<WatchMessage>(messages),
        5 => frames_read_back::<WatcherFrame>(messages),
        6 => read_back::<StoreRequest>(messages),
        7 => read_back::<StoreResponse>(messages),
        8 => frames_read_back::<DeliveryBatch>(messages),
        9 => frames_read_back::<BatchResults>(messages),
        10 => frames_read_back::<GatewayRequest>(messages),
        _ => frames_read_back::<GatewayResponse>(messages),
    }
}

/// Checks that each readable message survives encoding and decoding.
fn read_back<T: Serialize + DeserializeOwned>(mut messages: &[u8]) {
    while let Ok((message, rest)) = postcard::take_from_bytes::<T>(messages) {
        let written = postcard::to_allocvec(&message).expect("what was read can be written");
        let again: T = postcard::from_bytes(&written).expect("what was written can be read");
        assert_eq!(
            postcard::to_allocvec(&again).as_ref(),
            Ok(&written),
            "a message reads back as itself"
        );

        if rest.len() == messages.len() {
            return;
        }
        messages = rest;
    }
}

/// Entries of the log, which a directory node reads and applies.
pub fn log_entries(data: &[u8]) {
    node::fuzz::entries(data, populated());
}

/// States from snapshots and backups. If the first byte is odd, the others are records, which are
/// put into blocks with valid checksums. So the fuzzer also reaches the code behind the checksums.
pub fn states(data: &[u8]) {
    let Some((summed, data)) = data.split_first() else {
        return;
    };
    let bytes = if summed % 2 == 1 {
        switchboard_directory::fuzz::in_blocks(data)
    } else {
        data.to_vec()
    };
    let Ok(state) = Directory::read_from(&mut bytes.as_slice()) else {
        return;
    };

    // Invented bytes may give an inconsistent state, but checking it must not panic.
    let consistent = state.check_invariants().is_ok();
    let mut written = Vec::new();
    state
        .write_to(&mut written)
        .expect("memory takes all bytes");
    let again =
        Directory::read_from(&mut written.as_slice()).expect("what was written can be read");

    assert_eq!(
        again.digest(),
        state.digest(),
        "a state reads back as itself"
    );
    assert_eq!(
        again.check_invariants().is_ok(),
        consistent,
        "a state reads back as itself"
    );
}

/// Pages of connections and of topics, as a gateway loads them.
pub fn pages(data: &[u8]) {
    switchboard_directory::fuzz::pages(data);
}

/// HTTP requests to the API: a line with method and path, headers, an empty line, a body.
pub fn http_requests(data: &[u8]) {
    api::fuzz::requests(data, populated());
}

/// Texts in paths, queries and headers, and the headers of load balancers.
pub fn texts(data: &[u8]) {
    api::fuzz::texts(data);
    balancers(data);
}

/// Checks that the header of a load balancer is parsed without the bytes after it, or refused.
fn balancers(data: &[u8]) {
    let trusted = ["10.0.0.0/8".parse().expect("it is a network")];
    let proxies = Proxies {
        trusted: trusted.into(),
        proxy_protocol: true,
    };
    let from = SocketAddr::from(([10, 0, 0, 1], 9));

    let mut rest = data;
    let named = proxies
        .connection(&mut rest, from)
        .now_or_never()
        .expect("the bytes are there");
    assert!(
        named.is_err() || data.len() - rest.len() >= 16,
        "a header has 16 bytes or more"
    );

    let Ok(value) = HeaderValue::from_bytes(data) else {
        return;
    };
    let client = proxies.client(
        from,
        &HeaderMap::from_iter([(HeaderName::from_static("x-forwarded-for"), value)]),
    );
    assert!(
        client == from || !data.is_empty(),
        "{client} comes from nowhere"
    );
}

/// Configuration files, and values with units.
pub fn configuration(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    for line in text.lines() {
        config::fuzz::units(line);
    }

    let Some((command, set)) = config::fuzz::file(text, &CommandLine::command()) else {
        return;
    };
    for role in set.keys().filter(|role| !role.is_empty()) {
        // Values may be refused here, but must not cause a panic.
        let matches = command.clone().try_get_matches_from(["switchboard", role]);
        drop(matches.and_then(|matches| CommandLine::from_arg_matches(&matches)));
    }
}
