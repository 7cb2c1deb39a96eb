/** Pushes to users, connections, sessions and everybody. */
import assert from 'node:assert/strict';
import { eventually, show } from '../harness/time.js';

/**
 * @import { Target } from '../harness/pushes.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** @param {Trial} trial */
export async function severalWorkers(trial) {
  const { pushes, cluster } = trial;
  const clients = await trial.connectToEachWorker('pool');
  const sessions = clients.map(({ session }) => session);
  assert.equal(new Set(sessions).size, clients.length, `the workers have the sessions ${show(sessions)}`);
  for (const client of clients) {
    await trial.service.carrier(client);
    for (let turn = 0; turn < 20; turn++)
      await pushes.deliver(cluster.serviceAt(turn), { user: client.user }, [client]);
  }
  await pushes.deliver(trial.service, { all: true }, clients);
  for (const sender of clients) {
    await pushes.deliver(sender, { all: true }, clients);
    for (const receiver of clients) {
      await pushes.deliver(sender, { user: receiver.user }, [receiver]);
      await pushes.deliver(sender, { connection: receiver.connection }, [receiver]);
    }
    const toNobody = () => pushes.send(sender, { user: trial.name('nobody') }, []).outcome;
    await eventually('a push to an absent user has the outcome offline', async () => (await toNobody()) === 'offline');
  }
}

/** @param {Trial} trial */
export async function pushAfterWelcome(trial) {
  const server = await trial.testbed.server('pool');
  let rounds = 0;
  await eventually('20 clients have got a welcome with their connection', async () => {
    const client = trial.open(server);
    const { session, connection } = await client.welcome();
    // A welcome without a connection says that the cluster has decided nothing for 3 s.
    if (!connection) return void client.drop();
    await trial.pushes.deliver(trial.cluster.serviceAt(rounds), { user: client.user }, [client]);
    await client.registered();
    const [told, known] = [
      [session, connection],
      [client.session, client.connection],
    ];
    assert.deepEqual(told, known, `the welcome names ${show(told)}, and the directory ${show(known)}`);
    client.drop();
    return ++rounds === 20;
  });
}

/** @param {Trial} trial */
export async function pushToSession(trial) {
  const [sender, receiver] = [await trial.connect('pool'), await trial.connect('single')];
  for (const from of [trial.service, sender, receiver])
    await trial.pushes.deliver(from, { session: receiver.session }, [receiver], { data: { command: 'reload' } });
}

/** @param {Trial} trial */
export async function payloads(trial) {
  const [sender, receiver] = [
    await trial.connect('pool'),
    await trial.connect('single', { user: trial.name('zoë/李 +%') }),
  ];
  const topic = trial.name('räume/😀 +%');
  await receiver.join(topic);
  const values = [
    null,
    false,
    0,
    '',
    [],
    {},
    { text: 'é"\\\n\u2028😀<&>', list: [1.5, -2, null, 2 ** 53 - 1] },
    'x'.repeat(40_000),
  ];
  const binaries = [0, 1, 256, 40_000].map((length) =>
    Buffer.from(Array.from({ length }, (_, index) => 255 - (index % 256))),
  );
  const all = [
    ...values.map((data) => ({ data })),
    ...binaries.map((bytes) => ({ data_b64: bytes.toString('base64') })),
  ];
  for (const from of [trial.service, sender])
    for (const target of [{ user: receiver.user }, { topic }])
      for (const payload of all) await trial.pushes.deliver(from, target, [receiver], payload);
}

/** @param {Trial} trial */
export async function filters(trial) {
  const [user, topic] = [trial.name('user'), trial.name('room')];
  const phone = await trial.connect('single', { user, device: 'phone' });
  const laptop = await trial.connect('single', { user, device: 'laptop' });
  for (const client of [phone, laptop]) await client.join(topic);
  /** @type {Target[]} */
  const targets = [{ user }, { topic }, { all: true }];
  for (const target of targets) {
    await trial.pushes.deliver(trial.service, target, [phone, laptop]);
    await trial.pushes.deliver(trial.service, target, [phone], { devices: ['phone'] });
    await trial.pushes.deliver(trial.service, target, [laptop], { except: [phone.connection] });
  }
}

/** @param {Trial} trial */
export async function repeatedPushes(trial) {
  const [client, topic] = [await trial.connect('single'), trial.name('room')];
  await client.join(topic);
  for (const target of [{ user: client.user }, { topic }, { session: client.session }]) {
    const push = trial.pushes.send(trial.service, target, [client], { key: trial.name('key') });
    await push.settle();
    for (const { api } of trial.cluster.gateways) {
      const repeat = () => trial.service.at(api).push(target, { event: push.event, ...push.payload });
      await eventually(`a repetition of ${push.name} is delivered`, async () => (await repeat()) === 'delivered');
    }
    await client.until(`gets ${push.name}`, () => push.frameAt(client));
  }
}

/** @param {Trial} trial */
export async function order(trial) {
  const [sender, receiver, topic] = [await trial.connect('pool'), await trial.connect('single'), trial.name('room')];
  await receiver.join(topic);
  const toUser = { user: receiver.user };
  await trial.pushes.deliver(sender, toUser, [receiver]);

  // Long rows to one target, and then a change with each push. The audit judges the order.
  const targetOf = (/** @type {number} */ n) => (n < 500 || (n >= 1000 && n % 2 === 0) ? toUser : { topic });
  const pushes = Array.from({ length: 2000 }, (_, n) => trial.pushes.send(sender, targetOf(n), [receiver]));
  let failures = 0;
  for (const push of pushes) if (!(await push.settle())) failures++;
  await trial.pushes.deliver(sender, toUser, [receiver]);

  assert(failures < pushes.length, 'none of the pushes is delivered');
  if (failures > 0) trial.notes.push(`${failures} pushes failed`);
}
