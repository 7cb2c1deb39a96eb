/** Fixed scripts. A value in an operation is a literal of Python. */
import assert from 'node:assert/strict';
import { EMITTER, Stage } from './stage.js';

/** @import { Script } from '../engine/framework.js' */

/** @type {Script} */
export async function groups(fleet, transcript) {
  const stage = new Stage(fleet, transcript);
  const [group, other] = [fleet.name('group'), fleet.name('a.B_c').padEnd(99, '-')];
  const [a, b, c] = await stage.trio([group]);
  const outsider = await stage.open(0);
  for (const actor of [a, b, c, outsider]) await stage.act('to all members', actor, ['group_send', group, '1']);
  await stage.act('an empty group', a, ['group_send', other, '2'], ['group_discard', other, a.channel]);
  await stage.act('added twice', b, ['group_add', group, b.channel], ['group_send', group, '3']);
  await stage.act('discarded once', b, ['group_discard', group, b.channel], ['group_send', group, '4']);
  await c.perform('group_add', other, c.channel);
  await stage.act('right after a first member', a, ['group_send', other, '5'], ['group_send', group, '6']);
  await stage.close(c);
  await stage.act('a member has ended', b, ['group_send', group, '7'], ['send', c.channel, '8']);
  await assert.rejects(a.perform('crash'));
  await stage.close(a);
  await stage.act('a member has crashed', outsider, ['group_send', group, '9'], ['group_add', group, a.channel]);
}

/** @type {Script} */
export async function foreignChannels(fleet, transcript) {
  const stage = new Stage(fleet, transcript);
  const group = fleet.name('group');
  const [a, b, c] = await stage.trio();
  for (const actor of [a, b, c])
    await stage.act('to each', actor, ...[a, b, c].map(({ channel }, index) => ['send', channel, `${index}`]));
  await stage.act('add and send', a, ['group_add', group, b.channel], ['group_send', group, '1']);
  await b.perform('group_add', group, c.channel);
  await stage.act('a third server sends', a, ['group_send', group, '2']);
  await stage.act('send and discard', c, ['group_send', group, '3'], ['group_discard', group, b.channel]);
  await stage.act('after the discard', b, ['group_send', group, '4']);
  await stage.act('no such process', a, ['send', 'specific.gone!x', '5'], ['group_add', group, 'specific.gone!x']);
}

const VALUES = [
  [String.raw`b'\x00\xff'`],
  [String.raw`{'a': [1, 2.5, None, True, {b'b': b''}], '': '\u00e9\U0001f600\x00 '}`],
  ['(1, (2, 3))'],
  ['[18446744073709551615, -9223372036854775808, 1e999, -0.0]'],
  ['18446744073709551616'],
  ['{1, 2}'],
  [String.raw`'\ud800'`],
  [String.raw`b'\x01\x02\xfe'`, 700_000],
  ["['large', 1]", 20_000],
];

/** @type {Script} */
export async function payloads(fleet, transcript) {
  const stage = new Stage(fleet, transcript);
  const group = fleet.name('group');
  const [a, b] = await stage.trio([group]);
  for (const value of VALUES)
    await stage.act(`${value}`, a, ['group_send', group, ...value], ['send', b.channel, ...value]);
}

/** @type {Script} */
export async function refusals(fleet, transcript) {
  const stage = new Stage(fleet, transcript);
  const a = await stage.open(0);
  for (const name of ['', 'a b', '$channels', 'a!b!c', 'x'.repeat(100), 7]) {
    const asGroup = [
      ['group_send', name, '1'],
      ['group_add', name, a.channel],
      ['group_discard', name, a.channel],
    ];
    await stage.act(`${name}`, a, ...asGroup, ['send', name, '1'], ['receive', name], ['group_add', 'g', name]);
  }
  await stage.act('no dictionary', a, ['raw_send', a.channel, '[]']);
  await stage.act('of another process', a, ['receive', (await stage.open(1)).channel]);
}

/** @type {Script} */
export async function order(fleet, transcript) {
  const stage = new Stage(fleet, transcript);
  const group = fleet.name('group');
  const [a, b] = await stage.trio([group]);
  await stage.act('a burst', a, ['burst', group, b.channel, 150]);
}

/** @type {Script} */
export async function capacity(fleet, transcript) {
  const stage = new Stage(fleet, transcript);
  const [a, b] = await stage.trio();
  const [own, named] = [await a.perform('new_channel', fleet.name('tiny')), fleet.name('tiny')];
  for (const channel of [own, named])
    await stage.act('beyond the capacity', a, ...['1', '2', '3'].map((value) => ['send', channel, value]));
  await stage.act('read elsewhere', b, ['receive', named], ['receive', named]);
}

/**
 * The script has one worker, because channels_redis gives some jobs to both of two workers.
 * @type {Script}
 */
export async function worker(fleet, transcript) {
  const stage = new Stage(fleet, transcript);
  const [channel, jobs] = [fleet.name('jobs'), Array.from({ length: 20 }, (_, job) => `${job}`)];
  const [sender, reader] = [await stage.open(0), await stage.open(1)];
  for (const job of jobs.slice(0, 3)) await sender.perform('send', channel, job);
  await reader.perform('work', channel);
  for (const job of jobs.slice(3)) await sender.perform('send', channel, job);
  await reader.inbox.until('gets the last job', (messages) => messages.includes(jobs.at(-1)));
  await stage.act('jobs from before and after the start of the worker', sender);
}

/**
 * A command sends a job and adds its channel to a group, and ends before any worker reads.
 * @type {Script}
 */
export async function lateWorker(fleet, transcript) {
  const stage = new Stage(fleet, transcript);
  const channel = fleet.name('jobs');
  const group = fleet.name('group');
  const [a, b] = await stage.trio();

  const steps = [
    ['send', channel, '1'],
    ['group_add', group, channel],
  ];
  await fleet.run(EMITTER, { STEPS: JSON.stringify(steps), ENDS_IN_ORDER: 'yes' });
  await stage.act('its job', b, ['receive', channel]);
  await stage.act('to the group', a, ['group_send', group, '2']);
  await stage.act('the job of the group', b, ['receive', channel], ['group_discard', group, channel]);
}

/** @type {Script} */
export async function emitter(fleet, transcript) {
  const stage = new Stage(fleet, transcript);
  const [group, other] = [fleet.name('group'), fleet.name('group')];
  const [a, b, c] = await stage.trio([group]);
  await stage.emit(
    'a process without sockets',
    ['group_send', group, "b'1'"],
    ['send', b.channel, "'2'", 100_000],
    ['group_add', other, c.channel],
    ['group_send', other, '3'],
    ['group_discard', group, a.channel],
    ['group_send', group, '4'],
  );
  await stage.emit('flush', ['flush'], ['group_send', group, '5']);
  await stage.act('after the flush', b, ['group_send', other, '6'], ['group_add', group, a.channel]);
  await stage.act('a new member', c, ['group_send', group, '7']);
}
