/** Scripts that change sockets from afar, and emits that follow a join which nobody has awaited. */
import { PATIENCE_MS, eventually } from '../../harness/time.js';
import { PREFIXES, Stage } from './stage.js';

/**
 * @import { Fleet } from '../engine/fleet.js'
 * @import { Script } from '../engine/framework.js'
 */

/** Repetitions of a race for each prefix. Each has a new room, whose join needs the directory. */
const ROUNDS = 4;

/** @type {Script} */
export async function socketsJoin(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  for (const prefix of PREFIXES) {
    const [x, y, z] = [`${prefix}x`, `${prefix}y`, `${prefix}z`];
    const probe = () => stage.step('c', ({ io }, rooms) => rooms.forEach((room) => io.to(room).emit(room)), [x, y, z]);
    await stage.join({ a1: [x], b1: [x], b2: [x] });
    await stage.step('a', ({ io, id }, x, y) => io.in(x).except(id('b2')).socketsJoin(y), x, y);
    await probe();
    await stage.step('b', ({ io }, z) => io.socketsJoin([z, z]), z);
    await probe();
    await stage.step('c', ({ io }, y, rooms) => io.in(y).socketsLeave(rooms), y, [x, z]);
    await probe();
    await stage.step('a', ({ io }, rooms) => io.socketsLeave(rooms), [x, y, z]);
    await probe();
  }
}

/** @type {Script} */
export async function disconnectSockets(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  await stage.connect('b3', { namespace: '/chat' });
  await stage.join({ a1: ['t:x'], b1: ['t:x'], b2: ['t:x', 'y'], c1: ['y'] });
  await stage.step('c', ({ io }) => {
    io.to('t:x').emit('farewell');
    io.in('t:x').except('y').disconnectSockets();
  });
  await stage.step('a', ({ io }) => io.in('y').disconnectSockets(true));
  await stage.step('a', async ({ io, names }) => names(await io.fetchSockets()));
  await stage.step('b', ({ io }) => io.disconnectSockets());
}

/**
 * The server of the client emits, or the client learns of its join and makes another server emit.
 * @type {Script}
 */
export async function joinAndCue(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  for (const [room, name] of races(fleet)) {
    await stage.step(
      'a',
      ({ io, socket }, name, room) => {
        socket(name).join(room);
        io.to(room).emit('same-server');
      },
      name,
      `${room}-same`,
    );

    await stage.client(name).socket.timeout(PATIENCE_MS).emitWithAck('join-unawaited', `${room}-ack`);
    await send(stage, `${room}-ack`);
    await stage.settle(`emit at the acknowledgement of a join to ${room}`, 'b');

    const joined = stage.at(
      'a',
      ({ socket }, name, room) => {
        socket(name).join(room);
        socket(name).emit('cue');
      },
      name,
      room,
    );
    await stage.client(name).inbox.until('gets its cue', (messages) => messages.length > 0);
    await Promise.all([send(stage, room), joined]);
    await stage.settle(`emit at the cue of a join to ${room}`, 'b');
  }
}

/**
 * The new member greets the room, and an old member or another server replies at once.
 * @type {Script}
 */
export async function joinAndReply(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  for (const [room, name] of races(fleet)) {
    await stage.join({ b1: [room] });
    const greeted = stage.at(
      'a',
      ({ socket }, name, room) => {
        socket(name).join(room);
        socket(name).to(room).emit('hello');
      },
      name,
      room,
    );
    await stage.client('b1').inbox.until('is greeted', (messages) => messages.length > 0);
    await Promise.all([send(stage, room), greeted]);
    await stage.settle(`reply of a member of ${room}`, 'b');

    await stage.at('c', ({ io }) => void io.once('joined', (room) => io.to(room).emit('reply')));
    await stage.step(
      'a',
      ({ io, socket }, name, room) => {
        socket(name).join(room);
        io.serverSideEmit('joined', room);
      },
      name,
      `${room}-server`,
    );
  }
}

/**
 * A middleware or the handler of `connection` joins, and the client acts on its first event.
 * @type {Script}
 */
export async function joinAtConnection(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  let number = 2;
  for (const [room] of races(fleet)) {
    for (const [field, cue] of [
      ['roomsBefore', 'connect'],
      ['rooms', 'welcome'],
      ['rooms', 'connect'],
    ]) {
      const name = `a${++number}`;
      await stage.connect(name, { cue, auth: { [String(field)]: [`${room}-${name}`] } });
      await send(stage, `${room}-${name}`);
      await stage.settle(`emit at ${cue} of ${name}, which has ${field}`, 'b');
      await stage.disconnect(name);
    }
  }
  const refusal = stage.connect('a99', { auth: { roomsBefore: ['t:refused'], isUnwanted: true } });
  transcript.note('refusal after a join', await refusal.catch(({ message }) => message));
  await stage.step('b', async ({ io, names }) => names(await io.in('t:refused').fetchSockets()));
}

/**
 * Only sockets of other servers join here: with Redis, the caller's own sockets join too late.
 * @type {Script}
 */
export async function remoteJoinAndEmit(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  for (const [room, name] of races(fleet)) {
    await stage.step(
      'b',
      async ({ io, id, names }, name, room) => {
        io.in(id(name)).socketsJoin(room);
        io.to(room).emit('after-sockets-join');
        io.in(room).socketsJoin(`${room}-next`);
        return names(await io.in(`${room}-next`).fetchSockets());
      },
      name,
      room,
    );
    await stage.step(
      'b',
      ({ emitter, id }, name, room) => {
        emitter.in(id(name)).socketsJoin(room);
        emitter.to(room).emit('after-sockets-join');
        emitter.socketsLeave(room);
        emitter.to(room).emit('after-sockets-leave');
      },
      name,
      `${room}-emitter`,
    );

    const joined = stage.at(
      'c',
      ({ io, id }, name, room) => {
        io.in(id(name)).socketsJoin(room);
        io.to(id(name)).emit('cue');
      },
      name,
      `${room}-cue`,
    );
    await stage.client(name).inbox.until('gets its cue', (messages) => messages.length > 0);
    await Promise.all([send(stage, `${room}-cue`), joined]);
    await stage.settle(`emit of a third server to ${room}`, 'b');
  }
}

/**
 * Two clients enter a new room at one signal. At least one hears of the other, and counts both.
 * @type {Script}
 */
export async function joinTogether(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  /** @type {import('./stage.js').Action<[string, string]>} */
  const prepare = ({ io, socket }, name, room) => {
    io.once('enter', async (answer) => {
      socket(name).join(room);
      socket(name).to(room).emit('peer', room);
      answer((await io.in(room).fetchSockets()).length);
    });
  };

  for (const [room, name] of races(fleet)) {
    await Promise.all([stage.at('a', prepare, name, room), stage.at('b', prepare, 'b1', room)]);
    const counts = await stage.at('c', ({ io }) => io.serverSideEmitWithAck('enter'));
    transcript.note(`most members that a server sees in ${room}`, Math.max(...counts));

    const hasHeard = (/** @type {string} */ client) => stage.client(client).inbox.take().flat().includes(room);
    await eventually(`a client hears of its peer in ${room}`, () => [name, 'b1'].some(hasHeard));
  }
}

/** @type {Script} */
export async function leaveAll(fleet, transcript) {
  const stage = await Stage.open(fleet, transcript);
  for (const prefix of PREFIXES) {
    const rooms = [fleet.name(`${prefix}old`), fleet.name(`${prefix}new`)];
    await stage.join({ a1: [rooms[0]], a2: [rooms[0]] });
    await stage.at('a', ({ socket }) => {
      for (const name of ['a1', 'a2']) /** @type {any} */ (socket(name)).leaveAll();
    });
    await stage.join({ a1: [rooms[1]], a2: [rooms[1]] });

    for (const room of rooms) {
      await stage.step('b', ({ io }, room) => io.to(room).emit(room), room);
      await stage.step('b', async ({ io, names }, room) => names(await io.in(room).fetchSockets()), room);
    }
  }
}

/**
 * New rooms, each with the client of `a` that joins it: in turn one with and one without a user.
 * @param {Fleet} fleet
 * @returns {[string, string][]}
 */
function races(fleet) {
  return PREFIXES.flatMap((prefix) =>
    Array.from(
      { length: ROUNDS },
      (_, round) => /** @type {[string, string]} */ ([fleet.name(`${prefix}race`), `a${1 + (round % 2)}`]),
    ),
  );
}

/**
 * Makes `b` emit to a room, by the quickest way that a client has.
 * @param {Stage} stage
 * @param {string} room
 */
function send(stage, room) {
  return stage.client('b1').socket.timeout(PATIENCE_MS).emitWithAck('send', room, room);
}
