/**
 * Limit of the wait of a client's packets for its join. One wait in vain shortens all later ones,
 * until the directory answers again.
 */
import { setLoopTimeout } from '../loop-timeout.js';

/** @import { Session } from '../registry/session.js' */

/** Default for the longest wait. */
const JOIN_WAIT_MS = 200;

export class JoinWaits {
  #session;
  #send;
  #halfMs;
  /** `settledBatches` of the session at the start of the latest wait that has reached its limit. */
  #expiredAt = -1;
  /** Whether the announcement of that wait, and every later one, has had no result either. */
  #isCarrierSilent = false;
  /** @type {{ topics: Set<string>, result: Promise<void> } | undefined} */
  #nextAnnouncement;

  /**
   * @param {Session} session
   * @param {(topics: Set<string>) => Promise<unknown>} send asks all servers for a detour
   * @param {number} [waitMs]
   */
  constructor(session, send, waitMs) {
    this.#session = session;
    this.#send = send;
    this.#halfMs = (waitMs ?? JOIN_WAIT_MS) / 2;
  }

  /** Whether the cluster is known to confirm no join soon. */
  get isClusterDown() {
    return this.#session.isOutage || this.#session.health.state !== 'connected';
  }

  /**
   * Limits a wait. The other servers learn of the join before its end, but an emitter does not.
   * @param {readonly string[]} topics
   * @param {() => void} release may run at once, and more than once
   * @returns {(() => void) | undefined} cancels the limit
   */
  limit(topics, release) {
    const { settledBatches, isOutage } = this.#session;
    const isDirectorySilent = this.#expiredAt === settledBatches;
    if (this.isClusterDown || (isDirectorySilent && this.#isCarrierSilent)) {
      // In an outage the gateways send each room to all servers.
      if (!isOutage) this.#announce(topics);
      release();
      return undefined;
    }

    let isAnnounced = false;
    const expire = () => {
      this.#expiredAt = settledBatches;
      this.#isCarrierSilent = !isAnnounced;
      release();
    };
    const beginSecondHalf = () => {
      this.#announce(topics).then(() => {
        isAnnounced = true;
        if (isDirectorySilent) release();
      });
      return setLoopTimeout(this.#halfMs, expire);
    };
    if (isDirectorySilent) return beginSecondHalf();

    let cancel = setLoopTimeout(this.#halfMs, () => {
      cancel = beginSecondHalf();
    });
    return () => cancel();
  }

  /**
   * Announces the topics of one turn of the event loop together.
   * @param {readonly string[]} topics
   */
  #announce(topics) {
    if (!this.#nextAnnouncement) {
      const gathered = new Set();
      this.#nextAnnouncement = { topics: gathered, result: this.#sendSoon(gathered) };
    }

    for (const topic of topics) this.#nextAnnouncement.topics.add(topic);
    return this.#nextAnnouncement.result;
  }

  /** @param {Set<string>} topics */
  async #sendSoon(topics) {
    await new Promise((resolve) => setImmediate(resolve));
    this.#nextAnnouncement = undefined;

    await this.#send(topics);
    this.#isCarrierSilent = false;
  }
}
