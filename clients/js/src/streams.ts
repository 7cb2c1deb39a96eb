/**
 * Positions of one user in the inbox and in stored topics.
 *
 * Positions are opaque, so repeats can't be found by comparing them. Instead a stream has one
 * source at a time. From the moment that the client sends a position, it ignores the stream until
 * the gateway has confirmed that request. All that it ignores comes again after the confirmation.
 */

import { bytesOf } from './channel.js';
import { POSITIONS_BYTES_MAX, STREAMS_MAX } from './limits.js';
import type { Link } from './link.js';
import type { PositionStore } from './positions.js';
import type { GapFrame, StreamFrame } from './protocol.js';
import type { ResumeState } from './storage.js';
import type { StartOptions } from './types.js';

/** Name of the inbox. No topic is empty. */
const INBOX = '';

interface StoredStream {
  /** Position after the last frame that the listeners have had. */
  _position?: string | undefined;
  /** Start that the application has asked for, until the first frame after it. */
  _start?: (StartOptions & { _isConfirmed?: boolean }) | undefined;
  _isRemembered?: boolean | undefined;
  /** Whether the position is that of the page before the reload. */
  _isInherited?: boolean;
  /** Whether the current connection continues the stream at the right place. */
  _isFlowing?: boolean;
  /** Request whose confirmation ends the time in which frames are ignored. */
  _pause?: object | undefined;
}

/** Start of the stored messages in a `subscribe` frame. */
interface StartRequest {
  _fields: object;
  /** Function to call at the `ok` of the frame. */
  _confirmed: () => void;
}

export interface StoredStreams {
  /** Applies the options of a subscription. Returns whether its stream starts anew. */
  _open(name: string, options: StartOptions, isInUse: boolean): boolean;
  _forget(name: string): void;
  /** Leaves the remembered position where it is, because no handle reads the stream any more. */
  _stopRemembering(name: string): void;
  /** Forgets the positions of the page before the reload that this page has no use for. */
  _dropInherited(isWanted: (name: string) => boolean): void;
  /** Whether a topic needs a `subscribe` frame with `since` or `last`. */
  _hasStart(name: string): boolean;
  _last(name: string): number | undefined;
  /** `topics` tell which subscriptions a gateway has confirmed before. */
  _ask(names: string[], topics?: ReadonlyMap<string, { _isConfirmed?: boolean }>): StartRequest;
  /** Returns fields of the `connect` frame. The user is a guess until `welcome`. */
  _greeting(subject: unknown, saved: ResumeState | undefined, isResuming: boolean): object;
  /** Returns `false` if the greeting had positions of another user, or lacked those of this one. */
  _welcomed(link: Link, user: string): boolean;
  /** Returns whether a frame continues its stream. */
  _accepts(link: Link, frame: StreamFrame): boolean;
  /** Calls `deliver`, and then moves the position. */
  _pass(frame: StreamFrame, deliver: () => void): void;
  /** With `isBehind`, the next page needs the unconfirmed messages of the inbox again. */
  _saved(isBehind?: boolean): NonNullable<ResumeState['positions']>;
  /** Forgets the user. */
  _reset(): void;
}

/** Whether options ask for stored messages from before now. */
export function asksForStart({ since, last, remember }: StartOptions): boolean {
  return since !== undefined || last !== undefined || !!remember;
}

/** `lost` gets the gap of a topic that could not be rewound. */
export function createStoredStreams(
  inbox: StartOptions,
  store: PositionStore,
  timeoutMs: number,
  lost: (gap: GapFrame) => void,
): StoredStreams {
  /** The streams that have flowed last are at the end. */
  const all = new Map<string, StoredStream>();
  let source: Link | undefined;
  /** User as the gateway names it, and as the options or the token do. */
  let user: unknown;
  let subject: unknown;
  let isKnown = false;
  /** Whether a connection of this user has begun the streams. */
  let returning: true | undefined;
  /** Positions in the last `connect` frame. */
  let greeted = '';

  const touch = (name: string): StoredStream => {
    const stream = all.get(name) ?? {};
    all.delete(name);

    for (const [idle, { _isFlowing: isFlowing, _start: start }] of all) {
      if (all.size < STREAMS_MAX) break;
      if (idle && !isFlowing && !start) all.delete(idle);
    }

    all.set(name, stream);
    return stream;
  };

  const since = (name: string): string | undefined => {
    const { _position: position, _start: start, _isInherited: isInherited } = all.get(name) ?? {};
    // Another tab may have remembered a later position than this one had before its reload.
    const remembered = start?.remember ? ((isInherited ? position : undefined) ?? store._read(user, name)) : undefined;
    return start?.since ?? remembered ?? (start?.last === undefined ? position : undefined);
  };

  const fields = (): object => {
    let bytes = 0;
    const topics: [name: string, position: string][] = [];
    for (const entry of streams._saved().reverse()) {
      if (entry[0] === INBOX) continue;
      bytes += bytesOf(JSON.stringify(entry));
      // A topic that does not fit is rewound after `welcome`.
      if (bytes < POSITIONS_BYTES_MAX) topics.push(entry);
    }

    const named = topics.length ? Object.fromEntries(topics) : undefined;
    const last = streams._last(INBOX);
    // At the gateway, `confirmed` wins over `inbox_last`.
    const start = since(INBOX) ?? (last === undefined ? 'confirmed' : undefined);
    return { recover: true, inbox_since: start, inbox_last: last, since: named };
  };

  /** Drops the positions of the former user, also those of `since`. Subscriptions continue. */
  const changeUser = (next: unknown): void => {
    for (const [name, { _start: start, _isRemembered: remember }] of all) {
      const last = (name ? start : inbox)?.last;
      const again = last !== undefined || remember ? { last, remember } : undefined;
      all.set(name, { _start: isKnown ? again : start, _isRemembered: remember });
    }

    user = next;
    returning = undefined;
  };

  /** Asks for the messages before a start from now, as that of a subscription by a service. */
  const rewind = (link: Link, stream: StoredStream, { topic = INBOX }: StreamFrame): void => {
    const { _fields: start, _confirmed: confirmed } = streams._ask([topic]);
    const { _pause: pause } = stream;

    link._request({ type: 'subscribe', topics: [topic], ...start }, timeoutMs, confirmed).catch((error: unknown) => {
      if (link !== source || all.get(topic)?._pause !== pause || (error as { code: string }).code === 'connection_lost') return;
      confirmed();
      lost({ type: 'gap', topic, reason: 'no_position' });
    });
  };

  const streams: StoredStreams = {
    _open(name, options, isInUse) {
      if (!asksForStart(options)) return false;

      const { since: position, last, remember } = options;
      const stream = touch(name);
      if (remember) stream._isRemembered = true;
      if (isInUse) return false;

      stream._start = { since: position, last, remember };
      stream._pause = {};
      stream._isFlowing = false;
      return true;
    },
    _forget(name) {
      if (name) all.delete(name);
    },
    _stopRemembering(name) {
      const stream = name ? all.get(name) : undefined;
      if (stream) stream._isRemembered = false;
    },
    _dropInherited(isWanted) {
      for (const [name, stream] of all) {
        if (stream._isInherited && !stream._isFlowing && !isWanted(name)) streams._forget(name);
      }
    },
    _hasStart: (name) => !!name && !!(all.get(name)?._start ?? all.get(name)?._position),
    _last: (name) => all.get(name)?._start?.last,
    _ask(names, topics) {
      const pause = {};
      const asked = names.filter((name) => streams._hasStart(name) && !all.get(name)?._isFlowing);
      const positions = asked.map((name) => [name, since(name)] as const).filter(([, position]) => position !== undefined);

      const paused = asked.map(touch);
      for (const stream of paused) stream._pause = pause;
      const confirmed = (): void => {
        for (const stream of paused) {
          if (stream._pause !== pause) continue;
          stream._pause = undefined;
          stream._isFlowing = true;
          if (stream._start) stream._start._isConfirmed = true;
        }
      };

      // A stream that has begun before and has got no position since then needs a gap.
      const needsGap = (name: string): unknown => !since(name) && (all.get(name)?._start ?? topics?.get(name))?._isConfirmed;
      const last = asked[0] ? streams._last(asked[0]) : undefined;
      const named = positions.length ? Object.fromEntries(positions) : undefined;
      return { _fields: { since: named, last, returning: names.some(needsGap) }, _confirmed: confirmed };
    },
    _greeting(claimed, saved, isResuming) {
      if (!isKnown) {
        changeUser(saved?.user ?? claimed);
        for (const [name, position] of saved?.positions ?? []) {
          const stream = touch(name);
          stream._position = position;
          stream._isInherited = true;
        }
      } else if (claimed !== subject) {
        changeUser(claimed);
      }

      subject = claimed;
      source = undefined;
      const greeting = fields();
      greeted = JSON.stringify(greeting);
      // A resume token says the same, except about `last`, which a reloaded page asks for, too.
      return isResuming && streams._last(INBOX) === undefined ? greeting : { ...greeting, returning };
    },
    _welcomed(link, welcomed) {
      const isGuessed = user === welcomed;
      if (!isGuessed) changeUser(welcomed);
      isKnown = true;

      for (const [name, stream] of all) {
        stream._isFlowing = false;
        stream._pause = name ? stream._start : undefined;
      }

      if (isGuessed || JSON.stringify(fields()) === greeted) {
        source = link;
        returning = true;
      }
      return !!source;
    },
    _accepts(link, frame) {
      const { topic = INBOX } = frame;
      if (link !== source || all.get(topic)?._pause) return false;
      if (all.get(topic)?._isFlowing) return true;

      const stream = touch(topic);
      const isFromNow = frame.type === 'synced' ? !frame.recovered : frame.type === 'gap' && frame.reason === 'no_position';
      if (topic && isFromNow && stream._position && stream._position !== frame.position) rewind(link, stream, frame);
      else stream._isFlowing = true;
      return !!stream._isFlowing;
    },
    _pass({ topic = INBOX, position }, deliver) {
      const stream = all.get(topic) ?? touch(topic);
      const { _start: start } = stream;
      const reader = user;
      deliver();

      // A listener may have left the topic, started it anew, or logged out.
      if (stream._isRemembered) store._write(reader, topic, position);
      if (stream._start !== start) return;
      stream._position = position;
      stream._start = undefined;
      stream._isInherited = false;
    },
    _saved: (isBehind) =>
      [...all].flatMap(([name, { _position: position, _isRemembered: isRemembered }]) => {
        const startsAnew = isBehind && name === INBOX && !isRemembered;
        return position && !startsAnew ? [[name, position]] : [];
      }),
    _reset() {
      source = undefined;
      for (const name of all.keys()) streams._forget(name);
      isKnown = true;
      changeUser(undefined);
      isKnown = false;
    },
  };

  streams._open(INBOX, inbox, false);
  return streams;
}
