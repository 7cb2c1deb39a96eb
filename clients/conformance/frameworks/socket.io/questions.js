/** Scripts in which clients or other servers answer. Answers have no order, so they become sets. */
import { PREFIXES, SERVERS, Stage } from './stage.js';

/** @import { Script } from '../engine/framework.js' */

/** @type {Script} */
export async function acknowledgements(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.connect('c3', { namespace: '/chat' });
  /** @type {import('./stage.js').Action<[string, string[], string[], unknown]>} */
  const ask = async ({ io, patience }, namespace, rooms, except, data) =>
    new Set(await io.of(namespace).to(rooms).except(except).timeout(patience).emitWithAck('question', data));
  await stage.step('a', ask, '/', [], [], 'all');
  await stage.step('a', ask, '/chat', [], [], 'namespace');
  for (const prefix of PREFIXES) {
    const [x, y] = [`${prefix}x`, `${prefix}y`];
    await stage.join({ a1: [x], b1: [x, y], b2: [y] });
    for (const server of SERVERS) await stage.step(server, ask, '/', [y], [], { bytes: Buffer.from([0, 255]) });
    await stage.step('c', ask, '/', [x, y], [], 'x'.repeat(200_000));
    await stage.step('a', ask, '/', [x], [y], 'only at the sender');
    await stage.step('a', ask, '/', [`${prefix}empty`], [], 'nobody');
  }
  await stage.step('a', async ({ socket, patience }) => {
    return new Set(await socket('a1').broadcast.timeout(patience).emitWithAck('question'));
  });
  // Each of these questions has other servers, so an adapter that shares one count fails.
  await stage.step('a', async ({ io, patience }) => {
    const rooms = Array.from({ length: 40 }, (_, number) => ['t:x', 't:empty', 'y', 't:y'][number % 4] ?? '');
    const asked = rooms.map((room, number) => io.to(room).timeout(patience).emitWithAck('question', number));
    return (await Promise.all(asked)).map((answers) => new Set(answers));
  });
  // The clients never answer this event.
  await stage.step('a', ({ io }) =>
    io
      .to('t:y')
      .timeout(50)
      .emitWithAck('ignored')
      .catch(({ message }) => message),
  );
}

/** @type {Script} */
export async function fetchSockets(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  /** @type {import('./stage.js').Action<[string[], string[]]>} */
  const list = async ({ io, names }, rooms, except) => names(await io.in(rooms).except(except).fetchSockets());
  await stage.step('a', list, [], []);
  for (const prefix of PREFIXES) {
    const [x, y] = [`${prefix}x`, `${prefix}y`];
    await stage.join({ a1: [x], b1: [x, y], b2: [y, 7] });
    for (const server of SERVERS) await stage.step(server, list, [y], []);
    await stage.step('c', list, [x, y], []);
    await stage.step('a', list, [x], [y]);
    await stage.step('a', list, [], [x]);
    await stage.step('a', list, [`${prefix}empty`], []);
  }
  await stage.at('b', ({ socket }) => void (socket('b2').data.more = { list: [1, null], text: 'x'.repeat(200_000) }));
  await stage.step('a', async ({ io, id }) =>
    (await io.in(id('b2')).fetchSockets()).map(({ id, rooms, data, handshake }) => {
      const { auth, query, headers, secure } = handshake;
      return [id, rooms, data, Object.keys(handshake).sort(), auth, query.transport, headers.upgrade, secure];
    }),
  );
  await stage.step('c', ({ io }) => /** @type {any} */ (io.of('/').adapter).allRooms());
  await stage.step('c', ({ io }) => /** @type {any} */ (io.of('/chat').adapter).allRooms());
  await stage.step('c', ({ io }) => io.of('/').adapter.serverCount());
  await stage.step('b', ({ io }) => new Set(io.of('/').adapter.rooms.keys()));
  await stage.disconnect('b1');
  await stage.step('c', list, ['t:x'], []);
}

/** @type {Script} */
export async function remoteSockets(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  const calls = [['emit', 'direct', Buffer.from([1])], ['join', ['x', 't:x']], ['leave', 't:x'], ['disconnect']];
  for (const name of ['b1', 'c2']) {
    await stage.step(
      'a',
      async ({ io, id, patience }, name) => {
        const [remote] = await io.in(id(name)).fetchSockets();
        return remote?.timeout(patience).emitWithAck('question', 1);
      },
      name,
    );
    for (const [method, ...values] of calls) {
      await stage.step(
        'a',
        async ({ io, id }, name, method, values) => {
          /** @type {any[]} */
          const [remote] = await io.in(id(name)).fetchSockets();
          remote[method](...values);
        },
        name,
        String(method),
        values,
      );
      await stage.step('c', ({ io }) => ['x', 't:x'].forEach((room) => io.to(room).emit('room', room)));
    }
  }
}

/** @type {Script} */
export async function serverSideEmit(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  for (const server of SERVERS) {
    await stage.at(
      server,
      ({ io }, server) => {
        for (const namespace of [io.of('/'), io.of('/chat')]) {
          namespace.on('news', (...values) => io.local.emit('heard', namespace.name, ...values));
          namespace.on('poll', (data, answer) => {
            answer([server, namespace.name, data]);
            answer('a second answer');
          });
        }
      },
      server,
    );
  }
  /** @type {import('./stage.js').Action<[]>} */
  const forget = ({ io }) =>
    ['/', '/chat'].forEach((name) => io.of(name).removeAllListeners('news').removeAllListeners('poll'));
  fleet.defer(() => Promise.all(SERVERS.map((server) => stage.at(server, forget))));
  for (const name of ['/', '/chat']) {
    await stage.step('a', ({ io }, name) => io.of(name).serverSideEmit('news', 1, { two: [null] }), name);
    await stage.step('b', ({ io }, name) => io.of(name).serverSideEmit('news'), name);
    for (const data of [5, 'x'.repeat(200_000)])
      await stage.step(
        'c',
        async ({ io }, name, data) => new Set(await io.of(name).serverSideEmitWithAck('poll', data)),
        name,
        data,
      );
  }
  await stage.step('a', ({ io }) => {
    for (let number = 0; number < 50; number++) io.serverSideEmit('news', number);
  });
  const namespace = `/${fleet.name('team')}`;
  await stage.connect('a3', { namespace });
  await stage.step('a', ({ io }, name) => io.of(name).serverSideEmitWithAck('poll', 'no other server'), namespace);
}
