/** Broadcasts that wait on their way, while further clients subscribe. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { SteadyCarrier } from '../harness/steady-carrier.js';
import { eventually } from '../harness/time.js';

/** @import { Trial } from '../harness/trial.js' */

/** Age of a broadcast at the later subscriptions. It exceeds the errors of a busy worker's clock. */
const AGE_MS = 3000;

/** @param {Trial} trial */
export async function lateBroadcast(trial) {
  const { service, pushes } = trial;
  const { carrier, server } = await startBehindProxy(trial);
  const [room, other] = [trial.name('room'), trial.name('room')];
  const connect = () => trial.open(server).registered();
  const [early, mover, returner] = await Promise.all([connect(), connect(), connect()]);
  for (const client of [early, returner]) await client.join(room);
  await mover.join(other);

  carrier.hold((frame) => frame.seq !== undefined);
  const toBoth = pushes.send(service, { topics: [room, other] }, [early, mover]);
  const late = [
    toBoth,
    pushes.send(service, { topic: room }, [early]),
    pushes.send(service, { all: true }, [early, mover, returner]),
  ];
  await holdUp(carrier, late);

  const newcomer = await connect();
  await returner.succeed('leave', { topic: room });
  const members = [early, mover, returner, newcomer];
  for (const client of members) await client.succeed('join', { topic: room });
  carrier.release();

  for (const push of late) {
    for (const client of push.receivers) await client.until(`gets ${push.name}`, () => push.frameAt(client));
  }
  assert.equal(toBoth.frameAt(mover)?.topic, other, `${mover.name} gets a push under a topic that came later`);
  await pushes.deliver(service, { topic: room }, members);
}

/** @param {Trial} trial */
export async function latePush(trial) {
  const { pushes } = trial;
  const { carrier, server } = await startBehindProxy(trial);
  const room = trial.name('room');
  const sender = await trial.open(server).registered();
  const early = await trial.connect('single');
  await early.join(room);

  // After the loss of a stream, the worker sends its open pushes again.
  const members = [early];
  for (const end of [() => carrier.release(), () => carrier.breakStream()]) {
    carrier.hold((frame) => frame.type === 'push');
    const late = [
      pushes.send(sender, { topic: room }, [...members]),
      pushes.send(sender, { topics: [room] }, [...members]),
      pushes.send(sender, { all: true }, [...members, sender]),
    ];
    await holdUp(carrier, late);

    const newcomer = await trial.connect('single');
    await newcomer.join(room);
    members.push(newcomer);
    end();

    for (const push of late) await push.settle();
    await pushes.deliver(sender, { topic: room }, [...members]);
  }
}

/** @param {Trial} trial */
async function startBehindProxy(trial) {
  const { cluster, testbed } = trial;
  const carrier = new SteadyCarrier(cluster.gateway('gw-1').api);
  const server = await testbed.startWith({}, { apis: [await carrier.listen(new URL(testbed.relay.url).hostname)] });
  trial.defer(() => server.process.terminate());
  trial.defer(() => carrier.release());
  return { carrier, server };
}

/**
 * Waits until the proxy holds these pushes, and lets them age there.
 * @param {SteadyCarrier} carrier
 * @param {{ event: string }[]} pushes
 */
async function holdUp(carrier, pushes) {
  const isHeld = (/** @type {{ event: string }} */ { event }) => carrier.held.some(({ body }) => body.event === event);
  await eventually('the broadcasts reach the stream of the worker', () => pushes.every(isHeld));
  await sleep(AGE_MS);
}
