/**
 * Signs of life of a gateway. A gateway that is late is probed. Without an answer it is suspect,
 * and the client looks for another gateway while the connection stays open. The connection ends
 * only after the timeout that the gateway has named.
 */

import { ANSWER_MS, ASLEEP_MS, PING_SLACK_MS, STREAM_GAP_MS, STREAM_PUSHES, WATCH_MS } from './limits.js';
import type { Frame, WelcomeFrame } from './protocol.js';
import { after, nothing } from './timers.js';

/** Speed of the network, as the connections of one client have found it. */
export interface Network {
  /** Multiplier of timeouts. It grows while a large message does not arrive in time. */
  _timeoutFactor: number;
  /** Longest recent wait for an answer. */
  _latencyMs: number;
}

export interface Liveness {
  _heard(frame: Frame): void;
  /** Asks for a sign of life, and ends the connection if there is none. */
  _probe(): void;
  _stop(): void;
}

export interface LivenessOwner {
  /** Sends a request with the ID 0. */
  _ask(): void;
  _suspect(isSuspect: boolean): void;
  _giveUp(): void;
}

/** Records a wait for an answer. Each measurement halves the weight of the earlier ones. */
export function measure(network: Network, latencyMs: number): void {
  network._latencyMs = Math.max(latencyMs, network._latencyMs / 2);
}

export function watchLiveness(welcome: WelcomeFrame, network: Network, owner: LivenessOwner): Liveness {
  const { heartbeat_ms: heartbeatMs, timeout_ms: timeoutMs } = welcome;
  const { _timeoutFactor: timeoutFactor } = network;
  const pauseMs = Math.min(heartbeatMs / 4, WATCH_MS);
  const verdictMs = (timeoutMs / 2) * timeoutFactor;

  let heardAt = Date.now();
  let checkedAt = heardAt;
  /** Silence while the page was awake. */
  let silenceMs = 0;
  /** Number of pushes that have followed each other closely. */
  let streak = 0;
  /** Time of the unanswered probe, or 0. */
  let askedAt = 0;
  /** Whether the connection ends if the probe stays unanswered. */
  let isDecisive = false;
  /** Whether the answer to the open probe may be older than a change of the network. */
  let isOutdated = false;
  let phase: 'listening' | 'probing' | 'suspect' = 'listening';
  /** Ends the wait for the next frame, or for the answer to a probe. */
  let stopWait = nothing;
  let stopVerdict = nothing;

  const ask = (): void => {
    if (askedAt) return;
    askedAt = Date.now();
    owner._ask();
  };

  const awaitAnswer = (): void => {
    phase = 'probing';
    ask();
    stopWait();
    stopWait = after(Math.max(ANSWER_MS * network._timeoutFactor, 2 * network._latencyMs), () => {
      phase = 'suspect';
      owner._suspect(true);
    });
  };

  const awaitFrame = (): void => {
    const dueMs = heartbeatMs + PING_SLACK_MS;
    const limitMs = (streak < STREAM_PUSHES ? dueMs : Math.min(dueMs, STREAM_GAP_MS)) * network._timeoutFactor;

    phase = 'listening';
    stopWait();
    stopWait = after(limitMs, awaitAnswer);
  };

  const awaitVerdict = (isRepeated?: boolean): void => {
    const since = Date.now();
    stopVerdict();
    stopVerdict = after(verdictMs, () => {
      // If the timer is late, the answer may wait behind it.
      if (Date.now() - since > verdictMs + ASLEEP_MS && !isRepeated) awaitVerdict(true);
      else owner._giveUp();
    });
  };

  const probe = (): void => {
    if (isDecisive) return;
    isDecisive = true;
    if (phase === 'listening') awaitAnswer();
    awaitVerdict();
  };

  const watch = setInterval(() => {
    const passedMs = Date.now() - checkedAt;
    checkedAt += passedMs;
    silenceMs += pauseMs;
    if (passedMs > pauseMs + ASLEEP_MS || silenceMs > (heartbeatMs + timeoutMs / 4) * timeoutFactor) probe();
  }, pauseMs);

  // The answer shows whether a large message has delayed the last connection.
  if (timeoutFactor > 1) ask();
  awaitFrame();

  return {
    _heard(frame) {
      const now = Date.now();
      if (now - heardAt >= STREAM_GAP_MS) streak = 0;
      heardAt = now;
      silenceMs = 0;

      if (frame.type === 'push') streak += 1;
      if (frame.type === 'ping') measure(network, 0);
      if (frame.type === 'ping' || frame.type === 'push') network._timeoutFactor = 1;

      if (askedAt && 're' in frame && frame.re === 0) {
        measure(network, now - askedAt);
        askedAt = 0;
        streak = 0;
        isDecisive = isOutdated;
        isOutdated = false;
        stopVerdict();
      }

      if (phase === 'suspect') owner._suspect(false);
      if (isDecisive) {
        // The frame may come from a buffer that was filled before the connection was lost.
        awaitAnswer();
        awaitVerdict();
      } else {
        awaitFrame();
      }
    },
    _probe() {
      isOutdated = !!askedAt;
      probe();
    },
    _stop() {
      clearInterval(watch);
      stopWait();
      stopVerdict();
    },
  };
}
