/** Scripts about who gets an emit, and with which data. */
import assert from 'node:assert/strict';
import { PREFIXES, SERVERS, Stage } from './stage.js';

/** @import { Script } from '../engine/framework.js' */

/**
 * Proof that a step without a message means something: a message that nobody expects is in the
 * step that caused it, although it is large, and although another server sends it in reaction.
 * @type {Script}
 */
export async function barrier(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.join({ c1: ['t:stray'] });
  for (let round = 0; round < 5; round++) {
    await stage.at('b', ({ io }) => void io.once('cue', () => io.to('t:stray').emit('stray', 'x'.repeat(300_000))));
    assert.deepEqual(Object.keys(await stage.step('a', ({ io }) => io.serverSideEmit('cue'))), ['c1']);
    const got = await stage.step('a', ({ emitter }) => emitter.to('t:stray').emit('stray', 'x'.repeat(300_000)));
    assert.deepEqual(Object.keys(got), ['c1']);
    assert.deepEqual(await stage.step('a', () => {}), {});
  }
}

/** @type {Script} */
export async function rooms(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.step('a', ({ io }) => io.emit('all', 1, 'two'));
  await stage.step('b', ({ socket }) => socket('b1').broadcast.emit('others'));
  await stage.step('a', ({ io, id }) => io.to(id('b1')).to(id('c2')).emit('by-id'));
  await stage.step('a', ({ io, id }) => io.except([id('a1'), id('c2')]).emit('except-id'));
  await stage.step('a', ({ io }) => io.to([]).emit('empty-list'));
  for (const prefix of PREFIXES) {
    const [x, y, z] = [`${prefix}x`, `${prefix}y`, `${prefix}z`];
    await stage.join({ a1: [x], b1: [x, y], b2: [y], c1: [z], c2: [x, z] });
    for (const server of SERVERS) await stage.step(server, ({ io }, y) => io.to(y).emit('room'), y);
    await stage.step('a', ({ io }, rooms) => io.to(rooms).emit('union'), [x, y, z]);
    await stage.step('a', ({ socket }, x) => socket('a1').to(x).emit('without-sender'), x);
    await stage.step('a', ({ io }, x, z) => io.to(x).except(z).emit('except'), x, z);
    await stage.step('c', ({ io }, y) => io.except(y).emit('all-except'), y);
    await stage.step('a', ({ io }, x) => io.to(x).except(x).emit('nobody'), x);
    await stage.step('a', ({ io }, room) => io.to(room).emit('nobody'), `${prefix}empty`);
    await stage.step('b', ({ socket }, y) => socket('b1').leave(y), y);
    await stage.step('a', ({ io }, y) => io.to(y).emit('after-leave'), y);
    await stage.step('b', ({ socket }, y) => socket('b2').leave(y), y);
    await stage.step('a', ({ io }, y) => io.to(y).emit('after-last-leave'), y);
    await stage.join({ b2: [y, y] });
    await stage.step('a', ({ io }, y) => io.to(y).emit('after-return'), y);
  }
  await stage.step('c', ({ io }) => io.to(['y', 't:z']).except('t:x').emit('targeted-and-not'));
  await stage.step('c', ({ socket, id }) => socket('c1').join(id('b1')));
  await stage.step('a', ({ io, id }) => io.to(id('b1')).emit('room-of-another-socket'));
  await stage.disconnect('b1');
  await stage.step('c', ({ io }) => io.to(['x', 't:x']).emit('after-disconnect'));
}

/** @type {Script} */
export async function roomNames(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  const long = `t:${'long'.repeat(200)}`;
  /** Names that an adapter might confuse. @type {any[][]} */
  const pairs = [
    [7, '7'],
    [0, ''],
    [-1.5, 2 ** 53],
    [`${long}1`, `${long}2`],
    [`t:${'é'.repeat(63)}`, `t:${'é'.repeat(64)}`],
    ['t:line\nbreak', 't:nul\0'],
    ['t:Case', 't:case'],
    ['t:*', 't:a/b?c#d %20'],
    ['$socket.io', '$socket.io/chat'],
    ['/chat#x', '#'],
    ['__proto__', 't:😀'],
  ];
  await stage.connect('c3', { namespace: '/chat' });
  await stage.join({ b1: pairs.map(([first]) => first), c2: pairs.map(([, second]) => second), c3: ['x'] });
  for (const room of pairs.flat()) await stage.step('a', ({ io }, room) => io.to(room).emit('room', room), room);
  await stage.step('a', ({ io }) => io.of('/chat').to('x').emit('other-namespace'));
  await stage.step('a', ({ io }, room) => io.except(room).emit('except-number'), /** @type {any} */ (7));
  // One push names at most 256 topics.
  const many = Array.from({ length: 600 }, (_, number) => `t:many-${number}`);
  await stage.join({ b2: many, c1: many.slice(-1) });
  await stage.step('a', ({ io }, many) => io.to(many).emit('many'), many);
}

/** @type {Script} */
export async function namespaces(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  const [team, other] = [`/${fleet.name('team')}`, `/${fleet.name('team')}-${'long'.repeat(40)}`];
  const homes = { a3: '/chat', b4: '/chat', a5: team, b5: team, b6: other, c6: other };
  for (const [name, namespace] of Object.entries(homes)) await stage.connect(name, { namespace });
  await stage.join(Object.fromEntries(['c1', ...Object.keys(homes)].map((name) => [name, ['x', 't:x']])));
  for (const name of ['/', '/chat', team, other]) {
    await stage.step('b', ({ io }, name) => io.of(name).emit('all'), name);
    for (const room of ['x', 't:x'])
      await stage.step('b', ({ io }, name, room) => io.of(name).to(room).emit('room'), name, room);
    await stage.step('b', async ({ io, names }, name) => names(await io.of(name).fetchSockets()), name);
  }
  await stage.step('b', ({ io }) => [...io['parentNsps'].values()].forEach((parent) => parent.emit('children')));
  // The namespace closes at a with its last socket. The other namespaces of a go on.
  await stage.disconnect('a5');
  await stage.step('a', ({ io }, name) => io._nsps.has(name), team);
  await stage.step('b', async ({ io, names }, name) => names(await io.of(name).fetchSockets()), team);
  await stage.connect('a7', { namespace: team });
  await stage.step('b', ({ io }, name) => io.of(name).emit('opened-again'), team);
  await stage.step('c', ({ io }, name) => io.of(name).to('t:x').emit('from-a-server-without-sockets'), team);
  // Only the end of a socket closes a namespace.
  await stage.connect('c7', { namespace: team });
}

/** @type {Script} */
export async function payloads(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.connect('c3', { transport: 'polling' });
  await stage.join({ a1: ['t:x'], b1: ['t:x'], c3: ['t:x'] });
  const bytes = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
  const lists = [
    // Whole numbers above 2 ** 64 are left out, because the Redis adapter turns them into 0.
    [],
    [null, true, 0, -1, 1.5, 2 ** 53, 1e-300, '', 'é😀\0\n"\\', [], {}],
    [undefined, NaN, Infinity, [undefined]],
    [bytes, Buffer.alloc(0), { deep: [{ bytes }, bytes.subarray(3, 5)] }],
    [new Uint8Array([1, 2, 3]), new Uint8Array([4, 5]).buffer],
    [new Date(1e12), { at: [new Date(0)] }],
    [{ type: 'Buffer', data: [1] }, { $: 0 }, { data_b64: 'AA==' }, { length: 1 }],
    [Array.from({ length: 40 }).reduce((inner) => ({ inner }), bytes)],
    // These are around the size of a part, and above the limit of a push.
    ...[44_900, 45_000, 65_536].map((length) => ['x'.repeat(length)]),
    ['😀é'.repeat(100_000), Buffer.alloc(3_000_000, bytes)],
  ];
  for (const list of lists) await stage.step('a', ({ io }, list) => io.to('t:x').emit('data', ...list), list);
  await stage.step('a', ({ io }) => io.emit(/** @type {any} */ (5), 'numeric event'));
  await stage.step('a', ({ io }) => void io.send('message'));
  await stage.step('a', ({ io }) => io.emit('data', { secret: 1, toJSON: () => ({ shown: 2 }) }, new URL('ws://h/')));
  await stage.step('a', ({ io }) =>
    io.emit(
      'data',
      new (class Point {
        x = 1;
      })(),
      new Map([[1, 2]]),
    ),
  );
  await stage.step('a', ({ io }) => {
    const state = { count: 1, bytes: Buffer.from([1]) };
    io.to('t:x')
      .except([...io.sockets.sockets.keys()])
      .emit('changed-after-the-call', state);
    state.bytes[0] = ++state.count;
  });
}

/** @type {Script} */
export async function order(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.join({ b1: ['x', 't:x', 't:y'], c2: ['t:y'] });
  await stage.step('a', ({ io, id }) => {
    const targets = [io.to('x'), io.to('t:x'), io.to('t:y'), io.to(['t:x', 't:y']), io.to(id('b1')), io.to([])];
    for (let number = 0; number < 600; number++)
      targets[(number % 7) % 6]?.emit('numbered', number, number % 100 === 1 ? 'x'.repeat(100_000) : '');
  });
}

/** @type {Script} */
export async function flags(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.join({ a1: ['t:x'], b1: ['t:x'], c1: ['t:x'] });
  await stage.step('a', ({ io }) => io.local.emit('local'));
  await stage.step('b', ({ io }) => io.local.to('t:x').emit('local'));
  await stage.step('a', ({ socket }) => socket('a1').local.emit('local'));
  await stage.step('a', ({ io }) => io.compress(false).emit('plain'));
  await stage.step('a', ({ io }) => io.volatile.to('t:x').emit('volatile'));
  await stage.at('b', ({ io, socket }) => {
    const { transport } = socket('b1').conn;
    transport.writable = false;
    io.once('drained', () => (transport.writable = true));
  });
  await stage.step('a', ({ io }) => {
    io.volatile.to('t:x').emit('dropped-at-b1');
    io.to('t:x').emit('buffered-at-b1');
    io.serverSideEmit('drained');
  });
  await stage.step('a', async ({ io, names }) => names(await io.local.fetchSockets()));
  await stage.step('a', ({ io }) => io.local.socketsJoin('t:y'));
  await stage.step('b', ({ io }) => io.local.socketsLeave('t:x'));
  await stage.step('c', ({ io }) => io.to(['t:x', 't:y']).emit('after-local-changes'));
  await stage.step('b', ({ io }) => io.local.disconnectSockets());
}

/** @type {Script} */
export async function emitter(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.connect('b3', { namespace: '/chat' });
  await stage.step('a', ({ emitter }) => emitter.emit('all', { bytes: Buffer.from([1, 2]), at: new Date(0) }));
  await stage.step('a', ({ emitter, id }) => emitter.to(id('c2')).compress(false).volatile.emit('by-id'));
  await stage.step('a', ({ emitter }) => emitter.of('chat').emit('namespace'));
  await stage.step('a', ({ emitter }) => emitter.of('/nowhere').emit('nobody'));
  for (const prefix of PREFIXES) {
    const [x, y] = [`${prefix}x`, `${prefix}y`];
    await stage.join({ a1: [x], b1: [x, y], c2: [y], b3: [x] });
    await stage.step('a', ({ emitter }, x, y) => emitter.to(x).in([y]).emit('union'), x, y);
    await stage.step('a', ({ emitter }, x, y) => emitter.to(x).except(y).emit('except'), x, y);
    await stage.step('a', ({ emitter }, x) => emitter.of('/chat').to(x).emit('large', 'x'.repeat(200_000)), x);
    await stage.step('a', ({ emitter }, x, y) => emitter.in(y).socketsLeave(x), x, y);
    await stage.step('c', ({ io }, x) => io.to(x).emit('after-leave'), x);
  }
  await stage.step('a', ({ emitter }) => {
    for (let number = 0; number < 100; number++) emitter.to(number % 3 ? 't:y' : 'y').emit('numbered', number);
  });
  for (const server of SERVERS)
    await stage.at(server, ({ io }) => void io.once('news', (...values) => io.local.emit('heard', ...values)));
  await stage.step('a', ({ emitter }) => emitter.serverSideEmit('news', 1, { two: 2 }));
  await stage.step('a', async ({ emitter }) => {
    const mistakes = [async () => emitter.emit('disconnect'), async () => emitter.serverSideEmit('news', () => {})];
    return (await Promise.allSettled(mistakes.map((mistake) => mistake()))).map(({ status }) => status);
  });
  await stage.step('a', ({ emitter }) => emitter.in('t:y').disconnectSockets());
  await stage.step('a', ({ emitter }) => emitter.of('/chat').disconnectSockets(true));
}

/**
 * Numbers that JSON lacks reach the parser of another server, which may have a form for them.
 * @type {Script}
 */
export async function oddNumbers(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.at('b', ({ socket }) => {
    const { data } = socket('b1');
    socket('b1').onAnyOutgoing((event, numbers) => {
      if (event === 'numbers') data.numbers = numbers.join();
    });
  });

  await stage.step('a', ({ io }) => io.emit('numbers', [NaN, Infinity, -Infinity, 1]));
  await stage.step('b', ({ socket }) => socket('b1').data.numbers);
}

/**
 * Applications pass on the rooms that clients name, and emit to variables without a value.
 * @type {Script}
 */
export async function oddRooms(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.join({ b1: [null], b2: [{ toString: 1 }] });
  for (const room of [undefined, NaN]) {
    await stage.step('a', ({ io }, room) => io.to(/** @type {any} */ (room)).emit('odd'), room);
  }
  await stage.step('b', ({ socket }) => socket('b2').rooms.forEach((room) => socket('b2').leave(room)));
}
