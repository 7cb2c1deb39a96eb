/**
 * Clock of a carrier, as the frames of one stream show it. Every estimate errs towards a later
 * time, which costs no client a broadcast.
 */

/** Highest rate of the own clock beside that of the carrier. */
const RATE_MAX = 1.25;

export class RemoteClock {
  /** Reading that has arrived with the least delay. */
  #remote = 0;
  /** Own time of its arrival. */
  #arrival = Infinity;

  /**
   * @param {number} remote reading in a frame
   * @param {number} now
   */
  observe(remote, now) {
    if (!(now <= this.local(remote))) return;
    this.#remote = remote;
    this.#arrival = now;
  }

  /**
   * Latest own time at which the carrier's clock shows a time.
   * @param {number} remote
   */
  local(remote) {
    const distance = remote - this.#remote;
    return this.#arrival + (distance > 0 ? distance * RATE_MAX : distance);
  }
}
