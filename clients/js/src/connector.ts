/** Choice of gateways, reconnects, and moves between gateways. */

import type { CloseInfo } from './channel.js';
import type { Credentials } from './credentials.js';
import { withQuery } from './environment.js';
import { SwitchboardError, toError } from './errors.js';
import * as limits from './limits.js';
import { type Link, openLink, PROBE } from './link.js';
import type { Network } from './liveness.js';
import * as protocol from './protocol.js';
import { after, nothing, randomBelow } from './timers.js';
import { createDial } from './transports.js';
import type { Options, UserId } from './types.js';

export interface ConnectorOwner {
  /** Returns fields of the `connect` frame. */
  _greeting(): object;
  _welcomed(link: Link, frame: protocol.WelcomeFrame): void;
  _received(link: Link, frame: protocol.Frame): void;
  /** There is no connection, and the client reconnects or stays away. An `ending` is reported. */
  _lost(state: 'connecting' | 'disconnected', ending?: CloseInfo): void;
  _failed(error: SwitchboardError): void;
}

export interface Connector {
  /** Connection in use. */
  _link: Link | undefined;
  _start(): void;
  /** Closes all connections. */
  _stop(): void;
  /** Closes all connections with this code, and connects again after this time. */
  _suspend(delayMs: number, code?: number): void;
  /** Replaces the token, also on the open connection. After a failure the old one stays in use. */
  _refresh(token?: string): Promise<void>;
  /** Checks the connection, or connects now if there is none. */
  _probe(): void;
}

/** Connection attempt, from the request for a token until `welcome`. */
interface Attempt {
  _since: number;
  /** Token that `getToken` has returned for this attempt. */
  _newToken?: string | undefined;
  _link?: Link;
  _greeting?: { token: string | undefined };
}

export function createConnector(
  urls: readonly string[],
  options: Options<UserId>,
  timeoutMs: number,
  credentials: Credentials,
  owner: ConnectorOwner,
): Connector {
  const { minReconnectDelay = 500, maxReconnectDelay = 20_000 } = options;
  const network: Network = { _timeoutFactor: 1, _latencyMs: 0 };
  const openChannel = createDial(options, timeoutMs);

  /** Position in the list of URLs. */
  let turn = Math.floor(randomBelow(urls.length));
  /** URLs that a gateway has named. They are tried first. */
  let hints: string[] = [];
  /** Latest URL from the list. Its query also applies to the hints. */
  let ownUrl = '';

  let attempt: Attempt | undefined;
  /** Connection in use, if its gateway does not answer. An attempt looks for another gateway. */
  let suspect: Link | undefined;
  let suspectedAt = 0;
  /** Connection whose `welcome` may be older than a change of the network. */
  let doubted: Link | undefined;
  /** URL that the next attempt skips. */
  let silentUrl = '';

  /** Number of stops. A listener of the application may stop the client at any event. */
  let stops = 0;
  /** End of a connection during a move. It is reported only if the move fails. */
  let unreported: CloseInfo | undefined;
  /** Connections that were replaced, and are read until the gateway closes them. */
  const old = new Set<Link>();
  let stopAttempt = nothing;
  let stopRefresh = nothing;

  /** Time before which the gateway does not want the client back. */
  let notBefore = 0;
  let failures = 0;
  let welcomedAt = 0;
  let lostAt = 0;
  let user = '';

  /** Ends the current attempt, or the wait for the next one. */
  const abandon = (): void => {
    stopAttempt();
    attempt?._link?._close(protocol.WILL_RESUME);
    attempt = undefined;
  };

  const dialIn = (delayMs: number): void => {
    abandon();
    notBefore = Date.now() + delayMs;
    stopAttempt = after(delayMs, () => void dial());
  };

  /** Reconnects with full jitter, unless the gateway has chosen the time. */
  const reconnect = (afterMs: number, isUrgent?: boolean): void => {
    const windowMs = lostAt + limits.RESUME_WINDOW_MS - Date.now();
    const inWindowMs = windowMs > 0 ? Math.max(windowMs / 2, minReconnectDelay) : Infinity;
    const backoffMs = Math.min(maxReconnectDelay, inWindowMs, minReconnectDelay * limits.BACKOFF_FACTOR ** failures);
    const jitterMs = isUrgent && !failures ? 0 : randomBelow(backoffMs);

    failures += 1;
    dialIn(afterMs + jitterMs);
    notBefore -= jitterMs;
  };

  const closeAll = (code?: number): void => {
    stops += 1;
    abandon();
    stopRefresh();

    for (const link of [...old, connector._link]) link?._close(code);
    old.clear();
    connector._link = undefined;
    unreported = undefined;
    suspect = undefined;
  };

  const stop = (): void => {
    closeAll();
    // The next connection may be that of another login.
    credentials._expire();
  };

  const failed = (error: SwitchboardError): void => {
    if (unreported) owner._lost('connecting', unreported);
    unreported = undefined;
    // The application still has its connection.
    if (!suspect) owner._failed(error);
  };

  const giveUp = (ending: CloseInfo): void => {
    stop();
    owner._lost('disconnected', ending);
  };

  const fail = (error: SwitchboardError): void => {
    if (error.code === 'unauthorized') {
      giveUp({ code: protocol.UNAUTHORIZED, reason: error.message });
    } else {
      reconnect(0, !!suspect);
      failed(error);
    }
  };

  const limitAttempt = (limitMs: number): void => {
    stopAttempt();
    stopAttempt = after(limitMs, () => {
      fail(new SwitchboardError('timeout', 'no connection in time', true));
    });
  };

  const nextUrl = (): string => {
    const hint = hints.shift();
    if (hint) return withQuery(hint, ownUrl);

    if (urls[turn % urls.length] === silentUrl) turn += 1;
    silentUrl = '';
    ownUrl = urls[turn++ % urls.length] ?? '';
    return ownUrl;
  };

  /** Returns the connection in use, if its gateway drains and it has brought calls. */
  const leaving = (): Link | undefined => {
    const { _link: link } = connector;
    return link?._goodbye && link._calls._isUsed ? link : undefined;
  };

  /**
   * Greets the next gateway once the draining one has all answers: the greeting has the old
   * connection closed, and its calls would end without a result.
   */
  const greetAfterAnswers = async (link: Link, former: Link): Promise<void> => {
    let busy = former._calls._busy();
    do {
      await busy;
      // A gateway handles frames in order, so it confirms the probe after the answers.
      await former._request(PROBE, limits.ANSWER_MS).catch(nothing);
      if (attempt?._link !== link) return;
      busy = former._calls._busy();
    } while (busy);

    greet(link);
  };

  const dial = async (): Promise<void> => {
    const current: Attempt = { _since: Date.now() };
    const helloMs = Math.max(limits.HELLO_MS, 2 * network._latencyMs) * 2 ** failures;
    attempt = current;

    const busy = leaving()?._calls._busy();
    if (busy) await busy;
    if (attempt !== current) return;

    limitAttempt(suspect ? Math.min(helloMs, timeoutMs) : timeoutMs);
    try {
      current._newToken = await credentials._prepare();
      if (attempt !== current) return;
      current._link = openLink(openChannel, nextUrl(), network, { _received: received, _ended: ended, _suspect: suspected });
    } catch (thrown) {
      if (attempt === current) fail(toError(thrown, 'connection_failed'));
    }
  };

  const suspected = (link: Link, isSuspect: boolean): void => {
    // After `goodbye` a move is under way.
    if (link._goodbye) return;

    suspect = isSuspect ? link : undefined;
    suspectedAt = Date.now();
    silentUrl = suspect?._url ?? '';
    failures = 0;

    if (isSuspect) dialIn(randomBelow(minReconnectDelay) / 2);
    else abandon();
  };

  const greet = (link: Link): void => {
    if (suspect && attempt) {
      // After a slow handshake the silence may be that of a large message on a busy network.
      const handshakeMs = Date.now() - attempt._since;
      const silenceMs = Date.now() - suspectedAt + limits.STREAM_GAP_MS + limits.ANSWER_MS;
      if (handshakeMs * limits.SILENT_HANDSHAKES > silenceMs) {
        failures += 1;
        dialIn(limits.HELLO_MS);
      } else {
        limitAttempt(timeoutMs);
        suspect._giveUp();
      }
    }

    if (attempt?._link !== link) return;
    attempt._greeting = { token: credentials._token };
    link._write({ type: 'connect', id: 0, ...attempt._greeting, ...owner._greeting() });
  };

  const welcomed = (link: Link, frame: protocol.WelcomeFrame): void => {
    const { _token: token } = credentials;
    // The token was replaced after the `connect` frame.
    if (token !== attempt?._greeting?.token) link._write({ type: 'refresh', token });

    stopAttempt();
    attempt = undefined;
    unreported = undefined;

    if (connector._link) {
      old.add(connector._link);
      connector._link._retire(limits.RETIRE_MS);
    }
    if (frame.user !== user) {
      for (const former of old) former._close();
      old.clear();
    }

    user = frame.user;
    connector._link = link;
    hints = [];
    // The clients of one gateway must not all go to the same next one.
    turn += Math.floor(randomBelow(urls.length - 1));
    welcomedAt = Date.now();
    credentials._isRefused = false;

    scheduleRefresh();
    if (link === doubted) link._probe();
    owner._welcomed(link, frame);
  };

  const received = (link: Link, frame: protocol.Frame): void => {
    if (frame.type === 'hello') {
      const former = leaving();
      if (former) void greetAfterAnswers(link, former);
      else greet(link);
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
    } else if (frame.type === 'ping') {
      // A `pong` would free pushes that the next gateway is about to fetch.
      if (!attempt?._greeting) link._write({ type: 'pong' });
    } else {
      owner._received(link, frame);
    }
  };

  /**
   * Whether `getToken` has nothing better than the token of this connection. Only a sleep of the
   * machine lets an attempt outlast its time limit.
   */
  const hasNewestToken = (link: Link): boolean =>
    !options.getToken || (link === attempt?._link && attempt._newToken === credentials._token && Date.now() - attempt._since <= timeoutMs);

  const ended = (link: Link, ending: CloseInfo): void => {
    if (old.delete(link)) return;

    // A close for another reason, such as a kick while the gateway drains, has its own code.
    const goodbye = ending.code < 4000 || ending.code === link._goodbye?.code ? link._goodbye : undefined;
    const { code, reason } = goodbye ?? ending;
    const wasServing = link === connector._link;
    // The next attempt has begun or is scheduled.
    const isMoving = wasServing && link._goodbye?.code === protocol.DRAIN;
    const isReplaced = link === suspect && code === protocol.NO_PONG;

    const isRefused = code === protocol.UNAUTHORIZED || code === protocol.TOKEN_EXPIRED;
    credentials._isRefused ||= isRefused;
    // The URL of a hint may lack the cookies of the client, or the headers of its proxy.
    const mayHelp = isRefused && (!hasNewestToken(link) || (!wasServing && link._url !== ownUrl));
    const isRejected = goodbye ? !goodbye.reconnect : code >= 4000 && code < protocol.WITH_BACKOFF;
    // The client answers `hello` at once, unless the page was frozen.
    const isFinal = isRejected && code !== protocol.CONNECT_TIMEOUT;
    const why = { code, reason: goodbye?.message ?? reason };

    // After a resume elsewhere, the old gateway may close the connection as superseded.
    if (isFinal && !mayHelp && !(isMoving && code === protocol.SUPERSEDED)) {
      giveUp(why);
      return;
    }

    const stopsBefore = stops;
    if (wasServing) {
      connector._link = undefined;
      suspect = undefined;
      lostAt = Date.now();
      stopRefresh();
      if (code === protocol.NO_PONG) {
        network._timeoutFactor = Math.min(network._timeoutFactor * 2, limits.TIMEOUT_FACTOR_MAX);
        if (!isReplaced) silentUrl = link._url;
      }

      if (Date.now() - welcomedAt > limits.STABLE_MS) failures = 0;
      // A gateway that drains closes the old socket right before the new one gets `welcome`.
      if (isMoving && attempt) unreported = why;
      owner._lost('connecting', unreported ? undefined : why);
    } else {
      failed(new SwitchboardError('connection_failed', why.reason, true, code));
    }

    if (isMoving || isReplaced || stops !== stopsBefore) return;
    hints = goodbye?.redirect ? [goodbye.redirect] : (ending._gateways ?? hints);
    const isUrgent = code >= protocol.AT_ONCE && code < protocol.OF_SERVICES;
    reconnect(goodbye?.after_ms ?? ending._afterMs ?? 0, isUrgent);
  };

  const scheduleRefresh = (): void => {
    stopRefresh();
    const delayMs = credentials._renewIn();
    const report = (thrown: unknown): void => {
      if (connector._link) owner._failed(toError(thrown, 'token'));
    };
    if (delayMs) stopRefresh = after(delayMs, () => void refresh().catch(report));
  };

  const refresh = async (given?: string): Promise<void> => {
    try {
      await credentials._renew((token) => connector._link?._request({ type: 'refresh', token }, timeoutMs), given);
    } finally {
      if (connector._link) scheduleRefresh();
    }
  };

  const connector: Connector = {
    _link: undefined,
    _start() {
      failures = 0;
      dialIn(0);
    },
    _stop: stop,
    _suspend(delayMs, code) {
      closeAll(code);
      dialIn(delayMs);
      notBefore = 0;
    },
    _refresh: refresh,
    _probe() {
      doubted = attempt?._greeting && attempt._link;
      if (connector._link) {
        connector._link._probe();
      } else if (!attempt || Date.now() - attempt._since > limits.STALE_ATTEMPT_MS) {
        failures = 0;
        const waitMs = attempt ? 0 : notBefore - Date.now();
        dialIn(Math.max(waitMs, randomBelow(minReconnectDelay)));
      }
    },
  };
  return connector;
}
