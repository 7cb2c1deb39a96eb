/** Times and sizes. Times are in milliseconds. */

/** Growth of the reconnect delay. */
export const BACKOFF_FACTOR = 1.8;

/** Age from which a connection counts as stable, so that the next delay is short again. */
export const STABLE_MS = 10_000;

/** Time for which the old socket is read after a move to another gateway. */
export const RETIRE_MS = 5000;

/** Age from which a connection attempt is given up when the network may have changed. */
export const STALE_ATTEMPT_MS = 2000;

/** Largest multiplier of heartbeat time-outs. */
export const TIMEOUT_FACTOR_MAX = 16;

/** Pause between two checks of the heartbeat, at most. */
export const WATCH_MS = 5000;

/** Number of pushes from which they count as a steady stream. */
export const STREAM_PUSHES = 3;

/** Longest pause within a steady stream. After it the client probes the gateway. */
export const STREAM_GAP_MS = 1500;

/** Lateness of a `ping` after which the client probes the gateway. */
export const PING_SLACK_MS = 500;

/** Shortest wait for the answer to a probe before the client looks for another gateway. */
export const ANSWER_MS = 2500;

/** Shortest wait for `hello` of that other gateway. A load balancer may pick the frozen one. */
export const HELLO_MS = 1000;

/** Shortest silence that ends a connection, as a multiple of the handshake with that gateway. */
export const SILENT_HANDSHAKES = 6;

/** Default resume window of gateways. Reconnect delays do not jump over its end. */
export const RESUME_WINDOW_MS = 30_000;

/** Time in which a reloaded page can subscribe to its former topics without a gap. */
export const RESTORE_MS = 10_000;

/** Number of pushes that wait for such a subscription. */
export const BACKLOG_MAX = 10_000;

/** Pause after `pagehide` before a page that is still running connects again. */
export const HIDDEN_MS = 2000;

/** Lateness of a timer that shows that the page or the machine was asleep. */
export const ASLEEP_MS = 3000;

/** Minimum pause between acknowledgements. A gateway limits the frames of a client. */
export const ACK_PAUSE_MS = 25;

/** Minimum pause between confirmations of the inbox. Each costs a write in the message store. */
export const CONFIRM_PAUSE_MS = 250;

/** Most unconfirmed messages that are tracked. Beyond them only the application can confirm. */
export const UNCONFIRMED_MAX = 16_384;

/** Longest text that is sent as a position. It fits into the smallest limit of a frame. */
export const POSITION_LENGTH_MAX = 128;

/** Most errors of replies in one acknowledgement. They fit into the smallest limit of a frame. */
export const ACK_ERRORS_MAX = 256;

/** Number of pushes, and shortest time, between acknowledgements that no service waits for. */
export const RECEIPT_PUSHES = 16;
export const RECEIPT_PAUSE_MS = 1000;

/** Longest time for which a missing reply delays the acknowledgements of later pushes. */
export const REPLY_WAIT_MS = 1500;

/** Longest pause before a request is repeated after a temporary error. */
export const RETRY_MS = 4000;

/** Time in which the errors about the lost rights of a new token arrive together. */
export const RECHECK_MS = 100;

/** Shortest delay before a token is renewed. */
export const RENEW_MIN_MS = 5000;

/** Longest delay that a timer has. */
export const TIMER_MAX_MS = 2147483647;

/** Number of message IDs that are remembered. Only pushes around a reconnect can come twice. */
export const IDS_MAX = 512;

/** Number of streams above which the positions of idle ones are forgotten. */
export const STREAMS_MAX = 1024;

/** Bytes of a `connect` frame for positions: half of the default limit of a frame. */
export const POSITIONS_BYTES_MAX = 32_768;

/** Wait for a WebSocket before an event stream is tried, and again before that stream is used. */
export const UPGRADE_MS = 2000;

/** Time for which reconnects do not try a WebSocket after one was blocked. */
export const BLOCKED_MS = 300_000;

/** Most frames that a gateway takes in one POST request. */
export const POST_FRAMES = 100;

/** Longest pause before a failed POST request is repeated for the first time. */
export const POST_PAUSE_MS = 100;

/** Frames per second that a gateway allows, until its `welcome` names the limit. */
export const FRAMES_PER_S = 100;

/** Messages per second that a gateway lets a connection publish. It allows bursts of twice that. */
export const PUBLISHES_PER_S = 50;

/** Part of a gateway's rate that the client uses. The rest covers the drift of two clocks. */
export const RATE_SHARE = 0.95;

/**
 * Longest bursts, in seconds of the rate. A gateway allows at least 1 s of frames, and the network
 * may bunch them. Messages leave room for acknowledgements and subscriptions.
 */
export const PROTOCOL_BURST_S = 0.8;
export const MESSAGE_BURST_S = 0.5;
export const PUBLISH_BURST_S = 1;

/** Most frames of the protocol, such as replies, that wait for the rate of a connection. */
export const FRAMES_WAITING_MAX = 1024;

/** Most calls of `send`, and of `publish`, that wait in the client. */
export const OUTBOX_MAX = 1024;

/**
 * Most calls of `send`, and of `publish`, that wait for their answer. A gateway queues 64 frames of
 * a connection for the upstream service, and a stalled network delivers all its frames at once.
 */
export const UNANSWERED_MAX = 32;

/** Number of such calls from which volatile ones are dropped, which leaves room for the others. */
export const UNANSWERED_VOLATILE_MAX = 16;

/** Largest status that a gateway takes, as JSON. */
export const STATUS_BYTES_MAX = 512;

/** Pause between two changes of the status. A gateway combines the changes of this time. */
export const STATUS_PAUSE_MS = 100;
