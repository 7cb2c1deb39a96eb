/** Topics: joining, leaving, and the questions of the cluster about subscribers. */
import assert from 'node:assert/strict';
import { GatewayClient } from '../harness/gateway-client.js';
import { becomes, eventually, show } from '../harness/time.js';

/**
 * @import { Client } from '../harness/client.js'
 * @import { Service } from '../harness/service.js'
 * @import { Trial } from '../harness/trial.js'
 */

/** @param {Trial} trial */
export async function pushAfterJoin(trial) {
  const clients = [await trial.connect('single'), await trial.connect('single')];
  let rounds = 0;
  await eventually('20 pushes right after a join have found the client', async () => {
    const topic = trial.name('room');
    // The second member has to wait for the same confirmation as the first one.
    const joins = clients.map((client) => client.succeed('join', { topic }).then(() => client));
    const first = await Promise.race(joins);
    const push = trial.pushes.send(trial.cluster.serviceAt(rounds), { topic }, clients);
    const outcome = await push.outcome;
    await Promise.all(joins);
    if (outcome === 'delivered') await first.until(`gets ${push.name}`, () => push.frameAt(first));
    // In an outage, a join returns before its confirmation.
    else if (outcome === 'offline')
      await first.until(`gets missed, as ${push.name} came after its join and found nobody`, () =>
        first.hasMissedSince(push.sentAt),
      );
    return outcome === 'delivered' && ++rounds === 20;
  });
}

/** @param {Trial} trial */
export async function leave(trial) {
  const { service, pushes } = trial;
  const [first, second, remote] = [
    await trial.connect('single'),
    await trial.connect('single'),
    await trial.connect('pool'),
  ];
  const topic = trial.name('room');
  // One leave undoes any number of joins.
  for (const client of [first, first, second, remote]) await client.join(topic);
  await pushes.deliver(remote, { topic }, [first, second, remote]);
  await first.succeed('leave', { topic });
  await first.succeed('leave', { topic });
  await pushes.deliver(service, { topic }, [second, remote]);
  await second.succeed('leave', { topic });
  await pushes.deliver(first, { topic }, [remote]);
  await isAt(service, topic, [remote]);
  remote.drop();
  await isAt(service, topic, []);
  await first.join(topic);
  await pushes.deliver(service, { topic }, [first]);
}

/** @param {Trial} trial */
export async function publishedByClient(trial) {
  const [client, topic] = [await trial.connect('single'), trial.name('room')];
  await client.join(topic);
  await trial.pushes.deliver(trial.service.at(trial.cluster.gateway('gw-1').api), { topic }, [client]);
  assert(!client.all('push').some(({ from }) => from), 'a push of a service has a sender');

  const publisher = await GatewayClient.connect(trial, { publish: [topic] });
  const { user, connection } = publisher;
  for (const volatile of [false, true]) {
    const event = trial.name('published');
    publisher.publish(topic, event, '7', { volatile });
    const frame = await client.until(`gets ${event}`, () => client.find('published', event) ?? client.find('push', event));
    assert.equal(frame.type, 'published', 'a message of a client reaches the handler for pushes of services');
    assert.deepEqual([frame.topic, frame.data, frame.from], [topic, 7, { user, connection }]);
  }
}

/** @param {Trial} trial */
export async function queries(trial) {
  const { service } = trial;
  const [first, second, remote] = [
    await trial.connect('single'),
    await trial.connect('single'),
    await trial.connect('pool'),
  ];
  const prefix = `${trial.name('game')}:`;
  const [large, small, other] = [`${prefix}large`, `${prefix}a-small`, trial.name('other')];
  for (const client of [second, first, remote]) await client.join(large);
  await first.join(small);
  await second.join(other);

  await becomes(`the count of ${large}`, () => count(service, large), { connections: 3, at_least: false });
  const everybody = [first, second, remote].map(({ user, connection }) => `${user} ${connection}`).sort();
  await becomes(`the list of members of ${large}`, () => members(service, large, 100), everybody);
  await becomes(`the list of members of ${large}, one on each page`, () => members(service, large, 1), everybody);
  await becomes(`the list of topics ${prefix}*`, () => counts(service, `/v1/topics?prefix=${prefix}`), {
    [large]: 3,
    [small]: 1,
  });
  await becomes(`the largest topic ${prefix}*`, () => counts(service, `/v1/topics?prefix=${prefix}&limit=1`), {
    [large]: 3,
  });
  await becomes(`the list of topics of ${second.user}`, () => counts(service, `/v1/users/${second.user}/topics`), {
    [large]: 1,
    [other]: 1,
  });

  second.drop();
  await becomes(`the count of ${large}`, () => count(service, large), { connections: 2, at_least: false });
}

/** @param {Trial} trial */
export async function subscribeByService(trial) {
  const { service, pushes } = trial;
  const user = trial.name('user');
  const clients = [await trial.connect('single', { user }), await trial.connect('pool', { user })];
  const bystander = await trial.connect('single');
  const [kept, ended] = [trial.name('room'), trial.name('room')];
  const change = (/** @type {string} */ verb, /** @type {string[]} */ topics) => {
    const changed = async () => (await service.request('POST', `/v1/users/${user}/${verb}`, { topics })).connections;
    return becomes(`the number of connections that ${verb} changes`, changed, clients.length);
  };
  await change('subscribe', [kept, ended]);
  for (const topic of [kept, ended]) await pushes.deliver(service, { topic }, clients);
  await bystander.join(ended);
  await change('unsubscribe', [ended]);
  await pushes.deliver(service, { topic: ended }, [bystander]);
  await pushes.deliver(service, { topic: kept }, clients);
  await isAt(service, ended, [bystander]);
}

/** @param {Trial} trial */
export async function listsOfTopics(trial) {
  const [both, one, remote] = [
    await trial.connect('single'),
    await trial.connect('single'),
    await trial.connect('pool'),
  ];
  const [empty, first, second] = [trial.name('room'), trial.name('room'), trial.name('room')];
  for (const client of [both, one, remote]) await client.join(second);
  for (const client of [both, remote]) await client.join(first);
  for (const sender of [trial.service, remote]) {
    const push = await trial.pushes.deliver(sender, { topics: [empty, first, second] }, [both, one, remote]);
    const topics = push.receivers.map((client) => push.frameAt(client)?.topic);
    assert.deepEqual(topics, [first, second, first], `${push.name} arrives under the topics ${show(topics)}`);
  }
}

/** @param {Trial} trial */
export async function churn(trial) {
  const { service, pushes } = trial;
  const [stays, leaves] = [await trial.connect('single'), await trial.connect('single')];
  const prefix = `${trial.name('churn')}:`;
  const listed = async () => Object.keys(await counts(service, `/v1/topics?prefix=${prefix}&limit=1000`)).length;

  const topic = trial.name('room');
  // A join that a leave overtakes may report that it has failed.
  const commands = Array.from({ length: 300 }, () => [stays, leaves])
    .flat()
    .flatMap((client) => [client.command('join', { topic }), client.command('leave', { topic })]);
  await Promise.all([...commands, stays.join(topic)]);
  await becomes(`the count of ${topic}`, () => count(service, topic), { connections: 1, at_least: false });
  await pushes.deliver(service, { topic }, [stays]);

  // These are more topics than one operation takes.
  const topics = Array.from({ length: 300 }, (_, number) => `${prefix}${number}`);
  await Promise.all(topics.map((topic) => leaves.succeed('join', { topic })));
  await becomes(`the number of topics ${prefix}*`, listed, topics.length);
  await pushes.deliver(service, { topic: `${prefix}299` }, [leaves]);
  await Promise.all(topics.map((topic) => leaves.succeed('leave', { topic })));
  await becomes(`the number of topics ${prefix}*`, listed, 0);
  for (const topic of [`${prefix}0`, `${prefix}299`]) await isAt(service, topic, []);
}

/**
 * Waits until the directory has a topic only at the workers of these clients.
 * @param {Service} service
 * @param {string} topic
 * @param {Client[]} clients
 */
function isAt(service, topic, clients) {
  const gateways = async () => (await service.get(`/v1/topics/${topic}`)).gateways.sort();
  return becomes(`the list of workers with ${topic}`, gateways, clients.map(({ gateway }) => gateway).sort());
}

/**
 * @param {Service} service
 * @param {string} topic
 */
async function count(service, topic) {
  const { connections, at_least = false } = await service.get(`/v1/topics/${topic}`);
  return { connections, at_least };
}

/**
 * Subscribers of each topic in a list of topics.
 * @param {Service} service
 * @param {string} path
 */
async function counts(service, path) {
  /** @type {{ topic: string, connections: number }[]} */
  const topics = (await service.get(path)).topics;
  return Object.fromEntries(topics.map(({ topic, connections }) => [topic, connections]));
}

/**
 * Users and connections in the first ten pages of members.
 * @param {Service} service
 * @param {string} topic
 * @param {number} limit
 */
async function members(service, topic, limit) {
  const found = [];
  for (let pages = 0, cursor = ''; pages < 10; pages++) {
    const page = await service.get(`/v1/topics/${topic}/members?limit=${limit}${cursor}`);
    for (const { user, connection } of page.members) found.push(`${user} ${connection}`);
    if (!page.next_cursor) break;
    cursor = `&cursor=${encodeURIComponent(page.next_cursor)}`;
  }
  return found.sort();
}
