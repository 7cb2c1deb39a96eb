//! Versions of the internal protocol that added something.

/// First version in which nodes revoke tokens, and watches report them.
pub const REVOKES: u8 = 5;

/// First version in which nodes store keys and audit records, and watches report keys.
pub const KEYS: u8 = 6;

/// First version with apps.
pub const APPS: u8 = 7;

/// First version in which a node confirms its state before a watch begins, and writes the leader as
/// watchers of all versions read it.
pub const CONFIRMED_WATCHES: u8 = 8;

/// First version in which a gateway probes a client for another gateway.
pub const PROBES: u8 = 9;

/// First version in which a gateway reports the results of its pushes, and the topics of a user.
pub const REPORTS: u8 = 10;

/// First version in which the state of a client follows it to its next gateway.
pub const CLIENT_STATES: u8 = 10;

/// First version in which gateways pass on the answers of clients to a message.
pub const REPLIES: u8 = 5;

/// First version in which a watcher sends requests, and not only stamps.
pub const WATCH_REQUESTS: u8 = 11;

/// First version in which a message to a gateway has the trace context of its push.
pub const TRACES: u8 = 12;

/// First version with stored messages: their rules in watches, and streams to the embedded store.
pub const STORED_MESSAGES: u8 = 13;

/// First version in which the embedded store knows the accounts of messages, and answers surveys.
pub const STORE_SHARES: u8 = 14;

/// First version in which the embedded store exports and imports its messages.
pub const STORE_BACKUPS: u8 = 14;

/// First version with tagged frames to and from gateways, and with batches of deliveries.
pub const TAGGED_FRAMES: u8 = 14;

/// First version in which a gateway names its detached clients, and a node admits that it does not
/// know all former connections.
pub const DETACHED_CLIENTS: u8 = 14;

/// First version in which the embedded store tells its usage, and a gateway why its pushes fail.
pub const STORE_USAGE: u8 = 14;

/// First version in which the embedded store moves with its messages, and announces its restarts.
pub const STORE_MOVES: u8 = 14;

/// First version with calls.
pub const CALLS: u8 = 14;

/// First version with session streams.
pub const SESSION_STREAMS: u8 = 14;

/// First version in which a watcher can do without all topics, and asks for those that it needs.
pub const TOPIC_REQUESTS: u8 = 14;

/// First version in which a caller can forbid a move or a removal to give the embedded store up.
pub const KEPT_STORES: u8 = 15;

/// First version in which a gateway keeps the order of the tagged frames of one sender.
pub const ORDERED_SENDERS: u8 = 15;

/// First version in which a binary payload travels without base64.
pub const BINARY_PAYLOADS: u8 = 15;

/// First version in which a gateway answers for some deliveries of a frame before the others.
pub const EARLY_RESULTS: u8 = 15;

/// First version in which a node names the members that load their state.
pub const LOADING_MEMBERS: u8 = 15;

/// First version in which a node knows why the sessions of servers have ended.
pub const SERVER_ENDS: u8 = 15;

/// First version in which a gateway reports its session streams.
pub const STREAM_REPORTS: u8 = 15;

/// First version with member rules, and with their memberships and reports in batches.
pub const MEMBER_RULES: u8 = 15;

/// First version in which a node hands its retained changes to another node.
pub const SEGMENTS: u8 = 16;

/// First version in which a gateway continues its open batches for other processes.
pub const OPEN_BATCHES: u8 = 16;

/// First version in which a node sends packed pages, and several for one request.
pub const PACKED_PAGES: u8 = 16;

/// First version in which a stamp can ask when users were last seen.
pub const LAST_SEEN_STAMPS: u8 = 16;

/// First version in which a gateway ends the memberships of detached clients on request.
pub const EXPLICIT_ENDS: u8 = 16;

/// First version in which a gateway reports its state, and the close codes of former connections.
pub const PROCESS_REPORTS: u8 = 16;

/// First version in which a gateway ends its links with a stop notice.
pub const GATEWAY_STOP_NOTICES: u8 = 16;
