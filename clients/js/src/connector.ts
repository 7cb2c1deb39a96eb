/** Choice of gateways, reconnects, and moves between gateways. */

import { createCredentials } from './credentials.js';
import { SwitchboardError, toError } from './errors.js';
import { BACKOFF_FACTOR, PATIENCE_MAX, RETIRE_MS, STABLE_MS, STALE_ATTEMPT_MS } from './limits.js';
import { type Ending, type Link, openLink } from './link.js';
import * as protocol from './protocol.js';
import { after, nothing } from './timers.js';
import type { Options } from './types.js';

export interface ConnectorOwner {
  /** Returns fields of the `connect` frame. */
  _greeting(): object;
  _welcomed(link: Link, frame: protocol.WelcomeFrame): void;
  _received(link: Link, frame: protocol.Frame): void;
  /** There is no connection, and the client reconnects or stays away. */
  _lost(state: 'connecting' | 'disconnected', ending: Ending, isQuiet?: unknown): void;
  _failed(error: SwitchboardError): void;
}

export interface Connector {
  /** Connection in use. */
  _link: Link | undefined;
  _start(): void;
  /** Closes all connections. */
  _stop(): void;
  /** Checks the connection, or connects now if there is none. */
  _probe(): void;
}

export function createConnector(
  urls: readonly string[],
  options: Options,
  timeoutMs: number,
  owner: ConnectorOwner,
): Connector {
  const { minReconnectDelay = 500, maxReconnectDelay = 20_000 } = options;
  const credentials = createCredentials(options);
  /** Position in the list of URLs. */
  let turn = Math.floor(Math.random() * urls.length);
  /** URLs that a gateway has named. They are tried first. */
  let hints: string[] = [];
  /** Parameter `app`, which the URLs from gateways lack. */
  const app = /[?&](app=[^&]*)/.exec(urls[0] ?? '')?.[1];
  /** Connection attempt, from the request for a token until `welcome`. */
  let attempt: { _since: number; _link?: Link } | undefined;
  /** End of a connection during a move. It is reported only if the move fails. */
  let unreported: Ending | undefined;
  /** Connections that were replaced, and are read until the gateway closes them. */
  const old = new Set<Link>();
  let stopAttempt = nothing;
  let stopRefresh = nothing;
  /** Time before which the gateway does not want the client back. */
  let notBefore = 0;
  let failures = 0;
  let welcomedAt = 0;
  /** Multiplier of heartbeat time-outs. It grows while a slow network delays messages. */
  let patience = 1;

  /** Ends the current attempt, or the wait for the next one. */
  const abandon = (): void => {
    stopAttempt();
    attempt?._link?._close();
    attempt = undefined;
  };

  const dialIn = (delayMs: number): void => {
    abandon();
    notBefore = Date.now() + delayMs;
    stopAttempt = after(delayMs, () => void dial());
  };

  /** Reconnects with full jitter, unless the gateway has chosen the time. */
  const reconnect = (afterMs: number, isUrgent?: boolean): void => {
    const backoffMs = Math.min(maxReconnectDelay, minReconnectDelay * BACKOFF_FACTOR ** failures);
    const jitterMs = isUrgent && !failures ? 0 : Math.random() * backoffMs;
    failures += 1;
    dialIn(afterMs + jitterMs);
    notBefore -= jitterMs;
  };

  const stop = (): void => {
    abandon();
    stopRefresh();
    for (const link of [...old, connector._link]) link?._close();
    old.clear();
    connector._link = unreported = undefined;
  };

  const failed = (error: SwitchboardError): void => {
    if (unreported) owner._lost('connecting', unreported);
    unreported = undefined;
    owner._failed(error);
  };

  const giveUp = (ending: Ending): void => {
    stop();
    owner._lost('disconnected', ending);
  };

  const dial = async (): Promise<void> => {
    const current: typeof attempt = { _since: Date.now() };
    attempt = current;
    const fail = (error: SwitchboardError): void => {
      if (attempt !== current) return;
      if (error.code === 'unauthorized') {
        giveUp({ code: protocol.UNAUTHORIZED, reason: error.message });
        return;
      }
      failed(error);
      reconnect(0);
    };
    stopAttempt = after(timeoutMs, () => {
      fail(new SwitchboardError('timeout', 'no connection in time', true));
    });
    try {
      await credentials._prepare();
      if (attempt !== current) return;
      const { WebSocket = (globalThis as Partial<typeof globalThis>).WebSocket } = options;
      if (!WebSocket) throw new Error('the option WebSocket is missing');
      let hint = hints.shift();
      if (hint && app) hint += (hint.includes('?') ? '&' : '?') + app;
      current._link = openLink(WebSocket, hint ?? urls[turn++ % urls.length] ?? '', {
        _received: received,
        _ended: ended,
      });
    } catch (thrown) {
      fail(toError(thrown, 'connection_failed'));
    }
  };

  const welcomed = (link: Link, frame: protocol.WelcomeFrame): void => {
    stopAttempt();
    attempt = unreported = undefined;
    if (connector._link) {
      old.add(connector._link);
      connector._link._retire(RETIRE_MS);
    }
    connector._link = link;
    hints = [];
    welcomedAt = Date.now();
    credentials._isUsed = true;
    link._watch(frame.heartbeat_ms, frame.timeout_ms, patience);
    scheduleRefresh();
    owner._welcomed(link, frame);
  };

  const received = (link: Link, frame: protocol.Frame): void => {
    if (frame.type === 'hello') {
      link._write({ type: 'connect', id: 0, token: credentials._token, ...owner._greeting() });
    } else if (frame.type === 'welcome') {
      welcomed(link, frame);
    } else if (frame.type === 'goodbye') {
      link._goodbye = frame;
      // A draining gateway serves the connection until there is a new one.
      if (link === connector._link && frame.code === protocol.DRAIN) {
        hints = frame.redirect ? [frame.redirect] : [];
        failures = 0;
        dialIn(frame.after_ms);
      }
    } else if (frame.type === 'error' && frame.re === 0) {
      // The `connect` frame was refused. After `welcome` this is about topics, which are requested
      // again, and then have errors of their own.
      if (link === attempt?._link) giveUp({ code: protocol.BAD_PROTOCOL, reason: frame.message });
    } else {
      if (frame.type === 'ping') link._write({ type: 'pong' });
      if (frame.type === 'ping' || frame.type === 'push') patience = 1;
      owner._received(link, frame);
    }
  };

  const ended = (link: Link, ending: Ending): void => {
    if (old.delete(link)) return;
    // A close for another reason, such as a kick while the gateway drains, has its own code.
    const goodbye = ending.code < 4000 || ending.code === link._goodbye?.code ? link._goodbye : undefined;
    const { code, reason } = goodbye ?? ending;
    const wasServing = link === connector._link;
    // The next attempt has begun or is scheduled.
    const isMoving = wasServing && link._goodbye?.code === protocol.DRAIN;
    const isRefused = code === protocol.UNAUTHORIZED || code === protocol.TOKEN_EXPIRED;
    const mayHelp = isRefused && credentials._refused();
    const isRejected = goodbye ? !goodbye.reconnect : code >= 4000 && code < protocol.WITH_BACKOFF;
    // The client answers `hello` at once, unless the page was frozen.
    const isFinal = isRejected && code !== protocol.CONNECT_TIMEOUT;
    const why = { code, reason: goodbye?.message ?? reason };
    // After a resume elsewhere, the old gateway may close the connection as superseded.
    if (isFinal && !mayHelp && !(isMoving && code === protocol.SUPERSEDED)) {
      giveUp(why);
      return;
    }
    if (wasServing) {
      connector._link = undefined;
      stopRefresh();
      if (code === protocol.NO_PONG) patience = Math.min(patience * 2, PATIENCE_MAX);
      if (Date.now() - welcomedAt > STABLE_MS) failures = 0;
      // A gateway that drains closes the old socket right before the new one gets `welcome`.
      if (isMoving && attempt) unreported = why;
      owner._lost('connecting', why, unreported);
    } else {
      failed(new SwitchboardError('connection_failed', why.reason, true));
    }
    if (isMoving) return;
    hints = goodbye?.redirect ? [goodbye.redirect] : (ending._gateways ?? hints);
    reconnect(goodbye?.after_ms ?? ending._afterMs ?? 0, code >= protocol.AT_ONCE && code < protocol.OF_SERVICES);
  };

  const scheduleRefresh = (): void => {
    stopRefresh();
    const delayMs = credentials._renewIn();
    if (delayMs) stopRefresh = after(delayMs, () => void refresh());
  };

  /** Replaces the token on the open connection. If that fails, the current one stays in use. */
  const refresh = async (): Promise<void> => {
    try {
      const token = await credentials._renew();
      await connector._link?._request({ type: 'refresh', token }, timeoutMs);
      credentials._token = token;
    } catch (thrown) {
      owner._failed(toError(thrown, 'token'));
    }
    if (connector._link) scheduleRefresh();
  };

  const connector: Connector = {
    _link: undefined,
    _start() {
      failures = 0;
      dialIn(0);
    },
    _stop: stop,
    _probe() {
      if (connector._link) {
        connector._link._probe();
      } else if (!attempt || Date.now() - attempt._since > STALE_ATTEMPT_MS) {
        failures = 0;
        const waitMs = attempt ? 0 : notBefore - Date.now();
        dialIn(Math.max(waitMs, Math.random() * minReconnectDelay));
      }
    },
  };
  return connector;
}
