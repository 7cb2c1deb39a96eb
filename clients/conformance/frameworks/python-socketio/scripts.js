/** Fixed scripts, whose transcripts must be those of the managers for Redis. */
import { python } from '../engine/commands.js';
import { command } from './peer.js';
import { PREFIXES, SERVERS, Stage } from './stage.js';

/**
 * @import { Script } from '../engine/framework.js'
 * @import { Command } from './peer.js'
 */

/** Each server, and its write-only manager. */
const SENDERS = SERVERS.flatMap((server) => /** @type {const} */ (['server', 'writer']).map((by) => ({ server, by })));

/**
 * @param {string} event
 * @param {object} [options]
 * @returns {Command}
 */
export function emit(event, options) {
  return { method: 'emit', event, ...options };
}

/** @type {Script} */
export async function rooms(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.connect('b3', '/chat');
  await stage.connect('c3', '/chat', {}, 'polling');
  await stage.join({ a1: ['t:x', 'y'], a2: ['t:z'], b1: ['t:x', 't:z'], c2: ['y'], b3: ['t:x', 'y'], c3: ['t:x'] });
  for (const { server, by } of SENDERS) {
    const targets = [
      {},
      { room: 't:x' },
      { to: 'y' },
      { room: 't:empty' },
      { room: ['t:x', 't:z'] },
      { room: ['t:z', 'y', stage.sid('c1')] },
      { room: stage.sid('a1') },
      { room: stage.sid('b3') },
      { room: 't:x', skip_sid: stage.sid('b1') },
      { skip_sid: [stage.sid('a2'), stage.sid('c1')] },
      { namespace: '/chat' },
      { namespace: '/chat', room: 't:x' },
      { namespace: '/chat', room: stage.sid('b3') },
      { namespace: '/nobody' },
      { ignore_queue: true },
    ];
    await stage.step(server, ...targets.map((target, data) => emit('rooms', { by, data, ...target })));
  }
}

/** @type {Script} */
export async function roomNames(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  const names = [7, '7', '$python-socketio', 't:\n\0', `t:${'ü'.repeat(200)}`, 't:\ud800', '/chat#t:x', '#'];
  await stage.connect('b3', '/chat');
  await stage.join({ b3: ['t:x'], b1: names.filter((_, index) => index % 2 === 0), c2: names.slice(1), c1: [7, '7'] });
  await stage.step('c', { method: 'leave_room', sid: stage.sid('c1'), room: '7' });
  await stage.step('a', ...names.map((room, data) => emit('named', { room, data })));
  const many = Array.from({ length: 300 }, (_, number) => `t:${number}`);
  await stage.join({ b2: ['t:299'] });
  await stage.step('a', emit('many', { room: many }), emit('last', { room: many.slice(44) }));
}

/**
 * The sid of a host names the room of its guests, and sockets leave their own rooms.
 * @type {Script}
 */
export async function sidRooms(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  for (const [index, server] of SERVERS.entries()) {
    const room = stage.sid(`${server}1`);
    await stage.join({ [`${SERVERS[(index + 1) % 3]}2`]: [room] });
    await stage.step(server, emit('with the host', { room }));
    await stage.step(server, { method: 'leave_room', sid: room, room }, emit('without the host', { room }));
  }
}

/** @type {Script} */
export async function payloads(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  const bytes = (/** @type {number} */ length) => Buffer.from(Array.from({ length }, (_, index) => index * 7));
  const payloads = [
    {},
    { values: [] },
    { values: [1, 'two', null] },
    { data: [1, 2] },
    { data: [[]] },
    { data: { text: 'ü😀\u2028\0\ud800', numbers: [0.1, -1e21, 2 ** 53], no: false } },
    // Older releases of Engine.IO take an empty frame of a client for its end.
    { hex: '' },
    { values: [bytes(3), { nested: [bytes(300)] }] },
    { data: 'x'.repeat(44_900) },
    { data: bytes(100_000) },
  ];
  await stage.join({ a1: ['t:x'], b2: ['t:x'], c2: ['t:x'] });
  for (const { server, by } of SENDERS)
    await stage.step(server, ...payloads.map((payload) => emit('payload', { by, room: 't:x', ...payload })));
  await stage.step('b', emit('huge', { room: stage.sid('c2'), data: 'x'.repeat(3_000_000) }), emit('after'));
}

/** @type {Script} */
export async function order(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.join({ a1: ['t:x', 'y'], b1: ['t:x', 'y'], c1: ['t:x', 'y'] });
  for (const server of SERVERS) {
    const mixed = Array.from({ length: 100 }, (_, data) => emit('mixed', { data, room: data % 3 ? 't:x' : 'y' }));
    await stage.step(server, ...mixed, { method: 'burst', count: 300, event: 'burst', room: 't:x' });
  }
}

/** @type {Script} */
export async function calls(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.connect('b3', '/chat');
  for (const server of SERVERS) {
    const call = (/** @type {string} */ name, /** @type {object} */ payload) => {
      return { method: 'call', event: 'ask', ...stage.socketOf(name), ...payload };
    };
    await stage.step(server, call('a1', {}), call('b2', { values: [1, { a: null }] }), call('b3', { data: 'x' }));
    await stage.step(server, call('c1', { data: [] }), { method: 'call', event: 'ask', to: 'nobody', timeout: 0.05 });
  }
}

/** @type {Script} */
export async function remoteChanges(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  for (const [index, { server, by }] of SENDERS.entries()) {
    for (const prefix of PREFIXES) {
      const room = fleet.name(`${prefix}room`);
      const change = (/** @type {string} */ method, /** @type {string} */ name) => {
        return { method, by, sid: stage.sid(name), room };
      };
      const probe = (/** @type {string} */ event) => emit(event, { by, room });
      const entries = ['a1', 'b2', 'c1'].map((name) => change('enter_room', name));
      await stage.step(server, ...entries, probe('entered'), change('leave_room', 'b2'), probe('left'));
      await stage.step('c', { method: 'rooms', sid: stage.sid('c1') });
      await stage.step(server, { method: 'close_room', by, room }, probe('closed'));
    }
    const name = `${SERVERS[(index + 1) % 3]}${index + 3}`;
    await stage.connect(name, '/chat');
    await stage.join({ [name]: ['t:last'] });
    const farewell = emit('farewell', { namespace: '/chat', room: 't:last' });
    await stage.step(server, farewell, { method: 'disconnect', ...stage.socketOf(name) }, farewell);
  }
}

/**
 * A client learns of a join that nobody has awaited, and at once makes another server emit.
 * @type {Script}
 */
export async function races(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  for (const [index, server] of SERVERS.entries()) {
    const [name, other, third] = [`${server}${1 + (index % 2)}`, ...[1, 2].map((n) => SERVERS[(index + n) % 3])];
    const { socket, sid, inbox } = stage.client(String(name));
    /** @type {Record<string, (room: string) => Promise<unknown>>} */
    const joins = {
      acknowledgement: (room) => command(socket, { method: 'enter_unawaited', sid, room }),
      cue(room) {
        stage.at(server, { method: 'enter_unawaited', sid, room }, emit('cue', { to: sid }));
        return inbox.until('gets its cue', (messages) => messages.length > 0);
      },
      async greeting(room) {
        await stage.join({ [`${other}2`]: [room] });
        stage.at(server, { method: 'enter_unawaited', sid, room }, emit('hello', { room, skip_sid: sid }));
        return stage.client(`${other}2`).inbox.until('is greeted', (messages) => messages.length > 0);
      },
      connection: (room) => stage.connect(`${server}3`, '/chat', { rooms: [room] }),
      remote: (room) => stage.at(String(third), { method: 'enter_room', sid, room }),
      writer: (room) => stage.at(String(third), { method: 'enter_room', by: 'writer', sid, room }),
    };
    for (const [kind, join] of Object.entries(joins)) {
      const room = fleet.name(`t:${kind}`);
      await join(room);
      await stage.step(String(other), emit('reply', { room, namespace: kind === 'connection' ? '/chat' : '/' }));
    }
  }
  const refused = stage.connect('b9', '/', { rooms: ['t:refused'], isUnwanted: true });
  transcript.note('refusal', await refused.catch(({ message, data }) => [message, data]));
}

/** @type {Script} */
export async function job(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.join({ a1: ['t:job'], b2: ['t:job'], c1: ['t:job'] });
  await fleet.run(python(new URL('job.py', import.meta.url)), { ROOM: 't:job' });
  await stage.settle('emits of a job', 'a', 'writer');
}
