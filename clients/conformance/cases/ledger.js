/** Pushes that nobody awaits, to mixed targets, during faults. The audit judges their order. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually, later, scaled } from '../harness/time.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Push, Target } from '../harness/pushes.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** Bursts of a sender during one fault: their size, their distance, and their largest number. */
const BURSTS = { size: 20, pauseMs: 75, countMax: 50 };

/** Pause of a carrier after which no session has moved. */
const SHORT_PAUSE_MS = 500;

/** Pushes to a room with a stalled member, and as many to another user. */
const PAIRS = 800;

/** Time for these pushes: several times what they need, and too short for a wait of 50 ms each. */
const PAIRS_WITHIN_MS = scaled(8000);

/** Payload that fills the buffers of a socket, and the most pushes with it. */
const FILL = { data: 'x'.repeat(60_000), pushesMax: 200 };

/** @param {Trial} trial */
export async function stalledClient(trial) {
  const { pushes } = trial;
  const sender = await trial.connect('pool');
  const healthy = await trial.connect('single');
  const phone = await trial.connect('single');
  const topic = trial.name('room');
  await phone.join(topic);
  await pushes.deliver(sender, { user: healthy.user }, [healthy]);
  await stall(trial, phone);

  const toHealthy = Array.from({ length: PAIRS }, () => {
    pushes.send(sender, { topic }, [phone]);
    return pushes.send(sender, { user: healthy.user }, [healthy]);
  });
  const settled = later(Promise.all(toHealthy.map((push) => push.settle())).then(() => true));
  const isInTime = await Promise.race([settled, sleep(PAIRS_WITHIN_MS, false, { signal: trial.signal })]);

  const count = healthy.all('push').length - 1;
  assert(isInTime, `beside a stalled client, ${healthy.name} gets ${count} of ${PAIRS} pushes in ${PAIRS_WITHIN_MS} ms`);
  phone.drop();
}

/** @param {Trial} trial */
export async function pausedCarrier(trial) {
  const { cluster, service } = trial;
  const clients = [await trial.connect('single'), await trial.connect('pool')];
  const topic = trial.name('room');
  for (const client of clients) await client.join(topic);

  for (const client of clients) {
    const { process } = cluster.gateway(await service.carrier(client));
    await correspond(trial, clients, topic, async () => {
      await process.freeze();
      await sleep(SHORT_PAUSE_MS);
      await cluster.heal();
    });
  }

  const mover = /** @type {Client} */ (clients[0]);
  const { process } = cluster.gateway(await service.carrier(mover));
  await correspond(trial, clients, topic, async () => {
    await process.freeze();
    await eventually(`${mover.session} has moved`, async () => (await service.carrier(mover)) !== process.name);
    await sleep(SHORT_PAUSE_MS);
    await cluster.heal();
  });
}

/**
 * Lets clients push to each other during a fault, and checks that no push is lost in silence.
 * @param {Trial} trial
 * @param {Client[]} clients members of the topic
 * @param {string} topic
 * @param {() => Promise<void>} fault
 */
export async function correspond(trial, clients, topic, fault) {
  /** @type {Push[]} */
  const sent = [];
  let isOver = false;

  const send = async (/** @type {Client} */ sender, /** @type {number} */ index) => {
    const receiver = /** @type {Client} */ (clients[(index + 1) % clients.length]);
    /** @type {Target[]} */
    const targets = [{ user: receiver.user }, { topic }, { connection: receiver.connection }, { topics: ['none', topic] }];

    for (let turn = 0; turn < BURSTS.countMax && !isOver; turn++) {
      const target = /** @type {Target} */ (targets[turn % targets.length]);
      const receivers = target.topic || target.topics ? clients : [receiver];
      for (let n = 0; n < BURSTS.size; n++) sent.push(trial.pushes.send(sender, target, receivers));
      await sleep(BURSTS.pauseMs);
    }
  };
  const sending = Promise.all(clients.map(send));
  await fault().finally(() => (isOver = true));
  await sending;

  for (const push of sent) await push.settle();
  for (const sender of clients) await trial.pushes.deliver(sender, { topic }, clients);
}

/**
 * Stops the reading of a client, and pushes to it until a write blocks.
 * @param {Trial} trial
 * @param {Client} client
 */
async function stall(trial, client) {
  client.stopReading();
  for (let count = 0; count < FILL.pushesMax; count++) {
    const push = trial.pushes.send(trial.service, { user: client.user }, [client], { data: FILL.data });
    if ((await push.outcome) !== 'delivered') return;
  }
  trial.notes.push('no write of this server blocks');
}
