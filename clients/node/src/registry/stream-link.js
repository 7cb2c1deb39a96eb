/**
 * Way of a session to the cluster. The link renews the session on its current session stream, and
 * looks for another carrier while that stream is in doubt.
 */
import { Addresses, roundOver } from '../addresses.js';
import { loadWebSocket } from '../bun.js';
import { backoff } from '../cluster.js';
import { json } from '../encoding.js';
import { describe } from '../endpoint.js';
import { SwitchboardError, errorOf, isTransient, refusesKey } from '../errors.js';
import { setLoopTimeout } from '../loop-timeout.js';
import { OPEN_MS, SOCKET_OPTIONS } from '../stream.js';
import { answerQuery } from './queries.js';
import { RETRY_MS } from './session.js';
import { SessionStream } from './session-stream.js';
import { SpareHandshakes } from './spare-handshakes.js';
import { StreamPushes } from './stream-pushes.js';

/**
 * @import { Cluster } from '../cluster.js'
 * @import { Endpoint } from '../endpoint.js'
 * @import { Push, PushOptions, PushResult, Target } from '../pushes.js'
 * @import { Dispatcher } from './dispatch.js'
 * @import { Log } from './log.js'
 * @import { Session } from './session.js'
 * @import { StreamHandlers } from './session-stream.js'
 * @import { Handshake, StreamTarget } from './spare-handshakes.js'
 */

/** Time for an `attach` in the first round, and at the end for the open pushes and the `end`. */
const REQUEST_MS = 2000;

/** Rounds after which the pause grows no further while the session may live: 0.4 s. */
const EAGER_ROUNDS = 3;

/** Close code of a carrier that no longer accepts the key or its app. */
const KEY_REVOKED = 4401;

/** Close codes of a carrier with which the session is over. */
const SESSION_OVER = [KEY_REVOKED, 4410];

/** Close codes that another carrier does not mend. */
const LOGGED_CLOSE_CODES = [1008, 1009, KEY_REVOKED];

/**
 * @typedef {object} StreamParts
 * @property {Cluster} cluster
 * @property {object} headers of the handshake
 * @property {string | Buffer | undefined} ca
 * @property {Dispatcher} dispatcher
 * @property {{ nonce: string, lease_ms: number }} identity fields that open a session
 * @property {number | undefined} reattachMs
 */

/** @typedef {{ endpoint: string, error: any }} AttachFailure */

export class StreamLink {
  #session;
  #log;
  #cluster;
  #identity;
  #reattachMs;
  #options;
  /** Each URL with its own order of addresses, which the failures of calls do not change. */
  #targets;
  #spares;
  #pushes;
  /** @type {StreamHandlers} */
  #handlers;
  /** Index of the next URL. A random start spreads the processes over the gateways. */
  #next;
  #attachment = 0;
  #reconnects = 0;
  /** Stream of the latest attachment. @type {SessionStream | undefined} */
  #current;
  /** The current stream, former ones that still answer, and those of an attempt. */
  #streams = /** @type {Set<SessionStream>} */ (new Set());
  /** Whether the latest `sync` on the current stream has failed or is late. */
  #isSyncFailing = false;
  #isSeeking = false;
  /** Rounds over the addresses since the last successful `sync`. */
  #rounds = 0;
  /** @type {'waiting' | 'due' | 'sent' | 'retrying'} */
  #syncState = 'waiting';
  #cancelTimer = () => {};
  #endPause = () => {};
  #isStopped = false;

  /**
   * @param {Session} session
   * @param {Log} log
   * @param {StreamParts} parts
   */
  constructor(session, log, { cluster, headers, ca, dispatcher, identity, reattachMs }) {
    this.#session = session;
    this.#log = log;
    this.#cluster = cluster;
    this.#identity = identity;
    this.#reattachMs = reattachMs;
    this.#options = { ...SOCKET_OPTIONS, headers, ca };
    this.#targets = cluster.endpoints.map((endpoint) => ({ endpoint, addresses: new Addresses(endpoint.isPrivateOnly) }));
    this.#next = Math.floor(Math.random() * this.#targets.length);
    this.#pushes = new StreamPushes(log, cluster);
    this.#spares = new SpareHandshakes(cluster.endpoints);

    this.#handlers = {
      deliver: (body, signal) => dispatcher.deliver(body, signal),
      query: (body, signal) => answerQuery(session, log, body, signal),
      member: (body) => session.rooms.take(body),
      doubt: (stream) => {
        if (stream === this.#current) this.#seek();
        else if (stream.isSilent) stream.close();
      },
      cutover: (stream) => this.#closeBefore(stream),
      closed: (stream, code, reason) => this.#lose(stream, code, reason),
      error: log.error,
    };

    session.onChange = () => {
      if (this.#syncState === 'waiting') this.#schedule('due');
    };
  }

  start() {
    this.#seek();
  }

  status() {
    return { carrier: this.#current?.hello.gateway, reconnects: this.#reconnects, ...this.#pushes.status() };
  }

  /**
   * @param {Target | {}} target
   * @param {Push} push
   * @param {PushOptions} [options]
   * @returns {Promise<PushResult>}
   */
  push(target, push, options) {
    return this.#pushes.send(target, push, options);
  }

  /** Ends the session, which is closed already. */
  async close() {
    await this.#pushes.close(REQUEST_MS);

    const stream = this.#current;
    this.#isStopped = true;
    this.#endPause();
    this.#current = undefined;
    this.#cancelTimer();

    const endByRequest = () => this.#endByRequest();
    const ending = stream ? ask(stream, 'end', { fenced: true }, REQUEST_MS).catch(endByRequest) : endByRequest();
    await ending.catch(this.#log.error);
    for (const stream of this.#streams) stream.close();
  }

  /** Ends a session that has no working stream, whose users would stay online for a lease. */
  async #endByRequest() {
    const { id, mayLive } = this.#session;
    if (!mayLive) return;

    const limit = new AbortController();
    const cancel = setLoopTimeout(REQUEST_MS, () => limit.abort());
    const body = json({ nonce: this.#identity.nonce, fenced: true });
    const end = { method: 'DELETE', path: `/v1/sessions/${id}`, body, signal: limit.signal };

    for (const endpoint of this.#cluster.inTurn()) {
      const response = this.#cluster.send(endpoint, end, this.#cluster.attemptMs);
      const isOver = await response.then(() => true, ({ status }) => status === 410);
      if (isOver) return cancel();
      this.#cluster.avoid(endpoint);
    }

    cancel();
    throw new SwitchboardError('unavailable', `the end of the session ${id} is not confirmed, so it may last for a lease`);
  }

  get #needsCarrier() {
    const stream = this.#current;
    return !this.#isStopped && (!stream || stream.isLeaving || stream.isSilent || this.#isSyncFailing);
  }

  /** Whether a pause endangers the session. A drained carrier serves it for any time. */
  get #isUrgent() {
    const isOnlyMoving = this.#current?.isLeaving && !this.#current.isSilent && !this.#isSyncFailing;
    return this.#session.mayLive && !isOnlyMoving;
  }

  /** Tries one address after the other, until the session has a stream that is not in doubt. */
  async #seek() {
    if (this.#isSeeking) return;
    this.#isSeeking = true;
    if (!this.#current) this.#session.expectResults();

    while (this.#needsCarrier) {
      const failed = this.#rounds++;
      if (failed > 0) await this.#pause(backoff(this.#isUrgent ? Math.min(failed, EAGER_ROUNDS) : failed));
      await this.#tryAll();
    }
    this.#isSeeking = false;
  }

  /** @param {number} ms */
  #pause(ms) {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, ms);
      this.#endPause = () => {
        clearTimeout(timer);
        resolve(undefined);
      };
    });
  }

  async #tryAll() {
    /** @type {AttachFailure[]} */
    const failures = [];
    for (const target of roundOver(this.#targets, this.#next)) {
      if (!this.#needsCarrier) return;
      const { endpoint, addresses } = target;
      this.#next = this.#targets.indexOf(target) + 1;
      addresses.skip();

      try {
        return await this.#attempt(target);
      } catch (error) {
        failures.push({ endpoint: endpoint.name, error });
      }
    }

    if (!this.#needsCarrier) return;
    const error = summary(failures);
    this.#log.fault(error.code, error);

    this.#session.health.cause = error;
    if (!this.#current) this.#session.health.lose();
  }

  /**
   * Time that doubles with each round, up to the lease. Otherwise a slow cluster would finish no
   * attempt.
   * @param {number} ms
   */
  #timeoutOfRound(ms) {
    return Math.max(ms, Math.min(ms * 2 ** (this.#rounds - 1), this.#identity.lease_ms));
  }

  /**
   * Attaches at one address, or on a spare stream that opens sooner.
   * @param {StreamTarget} target
   */
  async #attempt(target) {
    // A program that uses no stream does not load the package, and a bundle of it needs no shim.
    const WebSocket = await loadWebSocket(this.#cluster.endpoints);
    if (!this.#needsCarrier) return;

    const open = (/** @type {StreamTarget} */ { endpoint, addresses }, withinMs = OPEN_MS) => {
      const options = { ...this.#options, lookup: addresses.lookup };
      const socket = new WebSocket(endpoint.urlOf('/v1/sessions:stream'), options);
      const stream = new SessionStream(socket, this.#handlers, withinMs);
      this.#streams.add(stream);
      stream.opened.catch((error) => this.#noteRefusal(error));
      return stream;
    };
    const search = { open, isWanted: () => this.#needsCarrier, isUrgent: () => this.#isUrgent };
    const main = { stream: open(target, this.#timeoutOfRound(OPEN_MS)), endpoint: target.endpoint };

    for (;;) {
      const spare = await this.#spares.race(main, search);
      if (!spare) return this.#attach(main, this.#timeoutOfRound(REQUEST_MS));

      try {
        await this.#attach(spare, REQUEST_MS);
        return main.stream.close();
      } catch {
        // The main handshake goes on, or a quick gateway that refuses would hide a slow one.
      }
    }
  }

  /**
   * @param {Handshake} handshake
   * @param {number} withinMs
   */
  async #attach({ stream, endpoint }, withinMs) {
    try {
      await stream.opened;
      if (!this.#needsCarrier) return stream.close();

      const body = this.#nextAttachment(stream, endpoint);
      const sentAt = performance.now();
      await ask(stream, 'attach', body, withinMs, (answer) => this.#adopt(stream, answer, sentAt));

      this.#next = this.#cluster.endpoints.indexOf(endpoint) + 1;
    } catch (error) {
      this.#noteRefusal(error);
      stream.close();
      throw error;
    }
  }

  /** @param {unknown} error of a handshake or an `attach` */
  #noteRefusal(error) {
    if (refusesKey(error)) this.#session.refuseKey();
  }

  /**
   * Body of the next `attach`.
   * @param {SessionStream} stream
   * @param {Endpoint} endpoint
   */
  #nextAttachment(stream, endpoint) {
    return {
      ...this.#identity,
      attachment: ++this.#attachment,
      session: this.#session.id,
      arrays: true,
      kinds: true,
      socket: stream.localAddress ?? new URL(endpoint.urlOf('/')).host,
      reattach_ms: this.#reattachMs,
    };
  }

  /**
   * @param {SessionStream} stream
   * @param {any} answer
   * @param {number} sentAt
   */
  #adopt(stream, answer, sentAt) {
    if (this.#isStopped) return;

    const former = this.#current;
    this.#current = stream;
    this.#isSyncFailing = false;
    if (this.#session.id) this.#reconnects++;

    this.#session.renew(answer, sentAt);
    this.#sync();
    this.#pushes.use(stream);
    this.#session.rooms.use(stream);
    if (former?.isSilent) former.close();
  }

  /**
   * Closes the streams that were opened before this one.
   * @param {SessionStream} stream
   */
  #closeBefore(stream) {
    for (const earlier of this.#streams) {
      if (earlier === stream) return;
      earlier.close();
    }
  }

  /**
   * @param {SessionStream} stream
   * @param {number} code
   * @param {string} reason
   */
  #lose(stream, code, reason) {
    this.#streams.delete(stream);
    this.#pushes.lose(stream);
    if (stream !== this.#current) return;

    this.#current = undefined;
    this.#cancelTimer();

    const error = new Error(`${stream.hello.gateway} has closed the session stream with ${code}: ${reason}`);
    this.#session.health.cause = error;
    if (code === KEY_REVOKED) this.#session.refuseKey();
    if (SESSION_OVER.includes(code)) this.#session.lapse();
    if (LOGGED_CLOSE_CODES.includes(code)) this.#log.fault(`close ${code}`, error);

    this.#session.expectResults();
    // The carrier may end the session unless the next attachment follows at once.
    this.#endPause();
    this.#seek();
  }

  /** @param {'waiting' | 'due' | 'retrying'} state */
  #schedule(state) {
    this.#cancelTimer();
    this.#syncState = state;
    if (!this.#current) return;

    if (state === 'due') {
      const immediate = setImmediate(() => this.#sync());
      this.#cancelTimer = () => clearImmediate(immediate);
    } else {
      const timer = setTimeout(() => this.#sync(), state === 'waiting' ? this.#session.pauseMs : RETRY_MS);
      this.#cancelTimer = () => clearTimeout(timer);
    }
  }

  #sync() {
    const stream = this.#current;
    if (!stream) return;

    this.#cancelTimer();
    this.#syncState = 'sent';
    this.#cancelTimer = setLoopTimeout(this.#identity.lease_ms / 4, () => this.#doubtSync());

    const batch = this.#session.batch();
    const sentAt = performance.now();
    stream.request('sync', JSON.stringify(batch), (status, body) => {
      // The stream of a later attachment repeats the batch.
      if (stream !== this.#current) return;
      if (status === 200) this.#session.renew(body, sentAt, batch);
      if (status !== 200 || body.error) return this.#retrySync(status, errorOf(body, false, { status }));

      this.#isSyncFailing = false;
      if (!this.#needsCarrier) {
        this.#rounds = 0;
        this.#log.recovery(this.#session.id);
      }
      this.#schedule(this.#session.hasUnsent ? 'due' : 'waiting');
    });
  }

  /**
   * @param {number} status
   * @param {SwitchboardError} error
   */
  #retrySync(status, error) {
    const isOutdated = status === 410 || status === 412;
    this.#session.health.cause = error;
    if (status === 410) this.#session.lapse();

    if (!isOutdated && !isTransient(error)) this.#log.fault(`sync ${error.code}`, error);
    else if (!isOutdated && this.#session.isOutage) this.#log.fault('unavailable', error);

    this.#schedule('retrying');
    if (status !== 400 && status !== 413) this.#doubtSync();
  }

  #doubtSync() {
    this.#isSyncFailing = true;
    this.#seek();
  }
}

/**
 * Sends a request, and waits for its success.
 * @param {SessionStream} stream
 * @param {'attach' | 'end'} type
 * @param {object} body
 * @param {number} withinMs
 * @param {(answer: any) => void} [onSuccess] runs before the next frame is read
 * @returns {Promise<void>}
 */
function ask(stream, type, body, withinMs, onSuccess) {
  return new Promise((resolve, reject) => {
    const fail = (/** @type {string} */ why) => reject(new SwitchboardError('unavailable', `${type}: ${why}`));
    const cancel = setLoopTimeout(withinMs, () => fail(`no response within ${withinMs} ms`));

    stream.request(type, JSON.stringify(body), (status, answer) => {
      cancel();
      if (status === 0) fail('the stream was closed');
      else if (status >= 300) reject(errorOf(answer, false, { status }));
      else resolve(onSuccess?.(answer));
    });
  });
}

/**
 * Error of a round in which no address has attached the session.
 * @param {AttachFailure[]} failures
 */
function summary(failures) {
  const code = failures.find(({ error }) => !isTransient(error))?.error.code ?? 'unavailable';
  const status = (/** @type {any} */ error) => (error.status ? `${error.status} ` : '');
  const reasons = failures.map(({ endpoint, error }) => `${endpoint}: ${status(error)}${describe(error)}`);
  const message = `can't attach to any gateway in \`apis\`, and keeps trying: ${[...new Set(reasons)].sort().join('; ')}`;
  return new SwitchboardError(code, message);
}
