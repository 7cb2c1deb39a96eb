/** Topics of a client: those of the application, of services, and of the page before a reload. */

import type { SwitchboardError } from './errors.js';
import { BACKLOG_MAX, RESTORE_MS } from './limits.js';
import { type Link, PROBE } from './link.js';
import { isStored, type PresenceFrame, type TopicsFrame } from './protocol.js';
import { createRegistrations, type Renewal } from './registrations.js';
import type { Arrival } from './session.js';
import type { SavedTopic } from './storage.js';
import type { StoredStreams } from './streams.js';
import type { Subscription } from './subscription.js';
import { after, nothing, soon } from './timers.js';
import { type Delivery, Topic, withoutAck } from './topic.js';
import type { SendOptions, SubscribeOptions } from './types.js';

export interface Topics {
  _subscribe(name: string, options: SubscribeOptions): Subscription;
  _unsubscribe(name: string): void;
  /** Prepares a `connect` frame, and returns the topics of the application. */
  _greeting(): ReadonlyMap<string, Topic>;
  /** With `awaitsDecisions`, the gateway is going to repeat the decisions of services. */
  _welcomed(link: Link, arrival: Arrival, awaitsDecisions: boolean): void;
  /** With `isFinal`, another user may log in before the next connection. */
  _lost(isFinal: boolean): void;
  /** Reports a gap on an open connection. */
  _rebound(): void;
  /** Ends the subscriptions whose presence the gateway refuses now. */
  _recheck(): void;
  /** Whether the application has left a topic, and the gateway may still send its frames. */
  _isLeaving(name: string): boolean;
  _push(delivery: Delivery): void;
  _show(frame: PresenceFrame): void;
  /** Applies the decision of a service, or the loss of topics by a new token. */
  _decide(frame: TopicsFrame): void;
  _saved(): SavedTopic[];
  /** Ends all subscriptions, and forgets everything. */
  _reset(): void;
}

export interface TopicsOwner {
  _publish(topic: string, event: string, data: unknown, options?: SendOptions): Promise<boolean>;
  _deliver(delivery: Delivery, topic?: Topic): void;
  _emit(event: TopicsFrame['type'], value: { topic: string }): unknown;
  _failed(error: SwitchboardError): void;
  /** Whether each connection starts with this topic, by its token. */
  _isClaimed(name: string): boolean;
}

export function createTopics(
  timeoutMs: number,
  graceMs: number,
  renew: Renewal,
  streams: StoredStreams,
  owner: TopicsOwner,
): Topics {
  const registrations = createRegistrations<Topic>(timeoutMs, 'subscribe', 'topics', renew, settled, streams);
  const { _items: wanted, _held: held } = registrations;
  /** Topics of the page before the reload that this page has not asked for yet. */
  const parked = new Map<string, Topic>();
  /** Last decision of a service about each topic. */
  const decisions = new Map<string, TopicsFrame['type']>();
  /** Decisions that the new gateway has not repeated yet. */
  let unrepeated = new Set<string>();
  /** Topics that were confirmed when the client asked to resume. Later ones may have a gap. */
  let covered = new Set<Topic>();
  /** Topics that were parked in vain. Their next subscription has missed pushes. */
  const expired = new Set<string>();
  /** Whether the page was reloaded a moment ago, and its former topics are unknown. */
  let hasLostAll = false;
  let stopParking = nothing;
  let current: Link | undefined;

  const all = (): Topic[] => [...wanted.values(), ...parked.values()];

  function settled(topic: Topic, error?: SwitchboardError): void {
    if (error) {
      if (!topic._emit('error', error).length) owner._failed(error);
      if (!error.temporary) topic._end(error.message);
    } else if (topic._confirmedBy !== current || topic._hasGap) {
      if (decisions.get(topic._name) === 'unsubscribed') decisions.delete(topic._name);
      topic._confirmedBy = current;
      topic._begin();
    }
  }

  /** Whether the client has a topic without asking. */
  const isGiven = (name: string): boolean => decisions.get(name) === 'subscribed' || owner._isClaimed(name);

  /** Drops waiting frames that come again, because the position is still before them. */
  const dropStored = (topic: Topic): void => {
    for (const delivery of topic._backlog) {
      if (isStored(delivery._frame)) delivery._acknowledge();
    }
    topic._backlog = topic._backlog.filter((delivery) => !isStored(delivery._frame));
  };

  const create = (name: string): Topic => {
    const stopReading = (): void => {
      streams._stopRemembering(name);
    };

    const topic: Topic = new Topic(name, graceMs, owner._publish.bind(owner, name), stopReading, () => {
      for (const delivery of topic._backlog.splice(0)) delivery._acknowledge();

      const wasParked = parked.get(name) === topic;
      for (const topics of [wanted, parked]) {
        if (topics.get(name) === topic) topics.delete(name);
      }

      if (registrations._isLeaving(name)) decisions.delete(name);
      // A parked topic that the client does not leave goes on without a subscription.
      if (wasParked ? held.has(name) : !wanted.has(name)) streams._forget(name);
      registrations._update();
    });

    topic._hasGap = expired.delete(name) || hasLostAll;
    topic._isConfirmed = topic._hasGap;
    return topic;
  };

  const flush = (topic: Topic): void => {
    while (topic._handles) {
      const next = topic._backlog.shift();
      if (!next) return;
      owner._deliver(next, topic);
    }
  };

  /** Leaves a parked topic, unless the client has it without asking. */
  const unpark = (topic: Topic): void => {
    const { _name: name } = topic;
    const backlog = isGiven(name) ? topic._backlog.splice(0) : [];

    expired.add(name);
    if (!isGiven(name)) held.add(name);
    topic._end('not subscribed again');
    for (const delivery of backlog) owner._deliver(delivery);
  };

  const endParking = (): void => {
    stopParking();
    hasLostAll = false;
    for (const topic of [...parked.values()]) unpark(topic);
    streams._dropInherited((name) => wanted.has(name) || isGiven(name));
  };

  const restore = (restored: SavedTopic[] | null): void => {
    hasLostAll = !restored;
    for (const topic of wanted.values()) topic._isConfirmed = hasLostAll;

    for (const [name, hasGap, backlog] of restored ?? []) {
      const topic = wanted.get(name) ?? create(name);
      if (!wanted.has(name)) parked.set(name, topic);
      covered.add(topic);

      topic._isConfirmed = true;
      topic._hasGap = hasGap;
      topic._backlog = backlog.map(withoutAck);
      soon(() => {
        flush(topic);
      });
    }

    stopParking = after(RESTORE_MS, endParking);
  };

  /** Forgets what belongs to the user. */
  const forget = (): void => {
    stopParking();
    hasLostAll = false;
    expired.clear();
    for (const topic of [...parked.values()]) topic._end('reset');
    for (const name of held) {
      if (!wanted.has(name)) held.delete(name);
    }
    decisions.clear();
  };

  /** Subscribes again. An earlier request would override a service that has unsubscribed. */
  const afterDecisions = (link: Link): void => {
    if (link !== current) return;
    registrations._use(link);

    for (const topic of unrepeated) {
      const wasGiven = decisions.get(topic) === 'subscribed';
      decisions.delete(topic);
      if (wasGiven) owner._emit('unsubscribed', { topic });
    }
  };

  const revoke = (topic: Topic | undefined, name: string): void => {
    // A request that is on its way joins the topic again, and has to be taken back.
    const isAsking = topic?._asked?._link === current && topic?._confirmedBy !== current;
    if (!isAsking) held.delete(name);
    streams._forget(name);
    topic?._end('unsubscribed by a service');
  };

  return {
    _subscribe(name, options) {
      const topic = wanted.get(name) ?? parked.get(name) ?? create(name);
      parked.delete(name);
      wanted.set(name, topic);

      if (name && streams._open(name, options, topic._isStreamInUse())) {
        dropStored(topic);
        topic._asked = undefined;
      }

      const handle = topic._open(options, timeoutMs);
      registrations._update();
      soon(() => {
        flush(topic);
      });
      return handle;
    },
    _unsubscribe(name) {
      held.add(name);
      const topic = wanted.get(name) ?? parked.get(name) ?? create(name);
      topic._end('unsubscribe called');
    },
    _greeting() {
      covered = new Set(all().filter((topic) => topic._isConfirmed));
      for (const name of wanted.keys()) held.add(name);
      for (const topic of all()) dropStored(topic);
      return wanted;
    },
    _welcomed(link, { missed, _isOtherUser: isOtherUser, _restored: restored }, awaitsDecisions) {
      if (isOtherUser) forget();
      if (restored !== undefined) restore(restored);
      for (const topic of all()) topic._hasGap ||= missed || !covered.has(topic);
      current = link;
      unrepeated = new Set(decisions.keys());

      const proceed = (): void => {
        afterDecisions(link);
      };
      registrations._use();
      if (awaitsDecisions) link._request(PROBE, timeoutMs).then(proceed, proceed);
      else soon(proceed);
    },
    _lost(isFinal) {
      current = undefined;
      registrations._use();
      for (const topic of wanted.values()) topic._state = 'subscribing';
      if (isFinal) endParking();
    },
    _rebound() {
      for (const topic of all()) {
        topic._hasGap = true;
        if (topic._state === 'subscribed') topic._begin();
      }
    },
    _recheck() {
      registrations._recheck(all().filter((topic) => topic._hasPresence));
    },
    _isLeaving: (name) => !parked.has(name) && registrations._isLeaving(name),
    _push(delivery) {
      const { _frame: frame, _acknowledge: acknowledge } = delivery;
      const { topic: name = '' } = frame;
      const topic = wanted.get(name);
      const waiting = parked.get(name);

      // A volatile push waits in no backlog, which a reload would also write to the storage.
      if (frame.type === 'push' && frame.volatile && (waiting ?? topic?._backlog.length)) return;

      if (waiting) {
        waiting._backlog.push(delivery);
        if (waiting._backlog.length > BACKLOG_MAX) unpark(waiting);
      } else if (topic?._backlog.length) {
        topic._backlog.push(delivery);
      } else if (topic ? topic._handles : !registrations._isLeaving(name)) {
        owner._deliver(delivery, topic);
      } else {
        acknowledge();
      }
    },
    _show(frame) {
      const topic = wanted.get(frame.topic) ?? parked.get(frame.topic);
      topic?._presence._apply(frame);
    },
    _decide({ type, topics: names }) {
      for (const name of names) {
        const topic = wanted.get(name) ?? parked.get(name);
        unrepeated.delete(name);

        // A request of the application that is not answered yet is newer than the decision.
        const isJoining = topic && !topic._confirmations && !covered.has(topic);
        if (type === 'subscribed' ? registrations._isLeaving(name) : isJoining) continue;

        const isNews = decisions.get(name) !== type;
        if (type === 'unsubscribed') revoke(topic, name);
        decisions.set(name, type);
        if (isNews) owner._emit(type, { topic: name });
      }
    },
    _saved: () =>
      all()
        .filter((topic) => topic._isConfirmed || held.has(topic._name))
        .map((topic) => {
          const unstored = topic._backlog.map((delivery) => delivery._frame).filter((frame) => !isStored(frame));
          return [topic._name, topic._hasGap || !topic._isConfirmed, unstored];
        }),
    _reset() {
      forget();
      held.clear();
      for (const topic of all()) topic._end('reset called');
    },
  };
}
