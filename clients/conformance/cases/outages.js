/** Workers that are cut off from the directory, and a directory that returns without its data. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { GatewayClient } from '../harness/gateway-client.js';
import { APP } from '../harness/testbed.js';
import { eventually, show } from '../harness/time.js';
import { correspond } from './ledger.js';
import { CLOSE, assertClosed } from './control.js';
import { assertLost, assertRegained } from './monitoring.js';
import { offlineReason } from './workers.js';

/**
 * @import { Client, Identity } from '../harness/client.js'
 * @import { Target } from '../harness/pushes.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** Age from which the registration of a socket must displace nobody, with a margin. */
const LATE_MS = 2500;

/** Size that the request with a registration exceeds, and no other one on an idle stream. */
const REGISTRATION_BYTES = 200;

/** Time for which a balancer stays away after it has cost a hasty worker its session. */
const RESTART_MS = 750;

/** Restarts of an empty cluster. The numbers of its sessions may differ by chance. */
const RESTARTS = 3;

/** @param {Trial} trial */
export async function abandonedSocket(trial) {
  const { relay } = trial.testbed;
  // The session ends with its stream.
  await abandon(trial, () => relay.cut());
  // The session goes on, and the requests of the outage arrive after it.
  await abandon(trial, () => relay.hold());
  // The session goes on, and repeats a batch that was lost.
  await abandon(trial, () => relay.loseFrom(REGISTRATION_BYTES));
}

/**
 * Lets clients connect to a server that is cut off, and some of them to another one afterwards.
 * @param {Trial} trial
 * @param {() => void} cutOff
 */
async function abandon(trial, cutOff) {
  const exclusive = () => ({ user: trial.name('user'.repeat(50)), policy: 'newest_wins' });
  const [roamer, mover, returner] = [exclusive(), exclusive(), exclusive()];
  await trial.connect('single');
  const formerOfMover = await trial.connect('relayed', mover);
  const formerOfReturner = await trial.connect('relayed', returner);

  cutOff();
  const abandoned = [await arrive(trial, roamer)];
  await eventually('the relay passes nothing on', () => trial.testbed.relay.isDown);
  abandoned.push(await arrive(trial, mover));
  const impatient = await arrive(trial, returner);
  const winners = [await arrive(trial, returner), await arrive(trial, exclusive())];
  const isLate = sleep(LATE_MS);

  // The first heir waits for the former socket of its user, which is at the server that is cut off.
  const refuge = await trial.testbed.server('single');
  const heirs = [trial.open(refuge, mover), await trial.connect('single', roamer)];
  await isLate;
  trial.testbed.relay.mend();

  for (const client of abandoned) {
    await assertClosed(client, [CLOSE.tryAgain]);
    assert(!client.find('welcome'), `${client.name} gets welcome, although a newer socket has its place`);
  }
  for (const client of [formerOfMover, formerOfReturner, impatient]) await client.closed();
  for (const client of [...heirs, ...winners]) {
    await client.registered();
    await trial.service.lists(client.user, [client]);
    await trial.pushes.deliver(trial.service, { user: client.user }, [client]);
  }

  // A client that follows its close code is the newest.
  await trial.connect('relayed', roamer);
  await assertClosed(/** @type {Client} */ (heirs[1]), [CLOSE.superseded]);
}

/**
 * Opens a socket at the server behind the relay, and waits until the library has it.
 * @param {Trial} trial
 * @param {Partial<Identity>} identity
 */
async function arrive(trial, identity) {
  const client = trial.open(await trial.testbed.server('relayed'), identity);
  await client.opened();
  await client.command('leave', { topic: 'none' });
  return client;
}

/** @param {Trial} trial */
export async function restartedBalancer(trial) {
  const { service, pushes, testbed } = trial;
  const hasty = await trial.connect('relayed');
  const clients = await trial.connectToEachWorker('balanced');
  const topic = trial.name('room');
  for (const client of clients) await client.join(topic);

  await correspond(trial, clients, topic, async () => {
    testbed.relay.cut();
    const ofService = clients.map((client) => pushes.send(service, { user: client.user }, [client]));
    const reason = await offlineReason(trial, hasty);
    assert.equal(reason, 'died', `the users of a worker with REATTACH_MS go offline as ${reason}, not as died`);
    await sleep(RESTART_MS);
    testbed.relay.mend();
    for (const push of ofService) await push.settle();
  });

  for (const client of clients) {
    const history = await service.history(client.user);
    assert(!history.some(({ type }) => type === 'user.offline'), `${client.name} was offline: ${show(history)}`);
  }
  await trial.audit();
  await testbed.retire(['balanced']);
}

/** @param {Trial} trial */
export async function pausedSocket(trial) {
  const { cluster, pushes } = trial;
  const service = trial.service.at(cluster.gateway('gw-1').api);
  const topic = trial.name('room');
  const publisher = await GatewayClient.connect(trial, { publish: [topic] });
  const audience = await member(trial, topic);

  /** @type {((client: Client) => Target)[]} */
  const kinds = [
    ({ user }) => ({ user }),
    ({ connection }) => ({ connection }),
    ({ user }) => ({ topic: user }),
    ({ user }) => ({ topics: ['none', user] }),
  ];
  const receivers = [];
  for (const targetOf of kinds) {
    const client = await member(trial);
    receivers.push({ client, sender: service, target: targetOf(client) });
  }
  // In its app, this client is alone.
  const tenant = await trial.connect('tenant', { policy: 'newest_wins' });
  receivers.push({ client: tenant, sender: service.in(APP), target: { all: /** @type {const} */ (true) } });
  // The gateway has to know the clients before the directory stops.
  for (const { client, sender, target } of receivers) await pushes.deliver(sender, target, [client]);
  await pushes.deliver(service, { topic }, [audience]);

  const lostAt = performance.now();
  await Promise.all(cluster.nodes.slice(1).map(({ process }) => process.kill()));
  for (const { client, sender, target } of receivers) {
    await eventually(`${client.name} is paused`, async () => {
      const push = pushes.send(sender, target, [client]);
      const outcome = await push.outcome;
      await client.flush();
      return outcome === 'failed' && !push.frameAt(client);
    });
  }

  // This witness shares the worker and the topic, so the message has passed the paused client by.
  const witness = trial.open(await trial.testbed.server('single'));
  await witness.opened();
  await witness.succeed('join', { topic });
  const event = trial.name('published');
  publisher.publish(topic, event, '7', { volatile: true });
  await witness.until(`gets ${event}`, () => witness.find('published', event));
  await assertLost(witness);

  await cluster.heal();
  await assertRegained(witness);
  for (const client of [audience, ...receivers.map((receiver) => receiver.client)]) {
    await client.until('gets missed after its pause', () => client.hasMissedSince(lostAt));
  }
}

/**
 * Connects an exclusive client in a topic, by default one with the name of its user.
 * @param {Trial} trial
 * @param {string} [topic]
 */
async function member(trial, topic) {
  const client = await trial.connect('single', { policy: 'newest_wins' });
  await client.join(topic ?? client.user);
  return client;
}

/** @param {Trial} trial */
export async function emptyCluster(trial) {
  const { cluster, server } = await trial.testbed.startDevelopment();
  try {
    const topic = trial.name('room');
    const client = await trial.open(server, {}, cluster.service).registered();
    await client.join(topic);

    for (let count = 0; count < RESTARTS; count++) {
      const lostAt = performance.now();
      await cluster.restart();
      await trial.pushes.recover(cluster.service, client, [{ user: client.user }, { topic }], lostAt);
    }
    await trial.open(server, {}, cluster.service).registered();
    await trial.audit();
  } finally {
    await Promise.all([cluster.process.kill(), server.process.kill()]);
  }
}
