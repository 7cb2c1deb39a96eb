/** Fleets in the middle of a rolling deployment, whose servers have different settings. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { eventually } from '../../harness/time.js';
import { shareAtC } from './directory.js';
import { PREFIXES, SERVERS, Stage } from './stage.js';

/**
 * @import { Fleet } from '../engine/fleet.js'
 * @import { Check } from '../engine/framework.js'
 */

const PAGE = 'docs/migrate/socket-io.md';

/**
 * The three deployments of the migration page, with its code. Going back mixes the same servers.
 * @type {Check}
 */
export async function changeOfAdapter(fleet) {
  const page = readFileSync(`${process.env.PROJECT_ROOT}/${PAGE}`, 'utf8');
  const FORWARD = /^function forward\(.*?^}$/ms.exec(page)?.[0];
  assert(FORWARD, `${PAGE} has no function forward`);
  const redis = { ADAPTER: 'redis', REDIS_URL: await fleet.startRedis() };
  const [first, second] = [
    { ...redis, FORWARD },
    { ...redis, FORWARD, ADAPTER: 'switchboard' },
  ];
  await Promise.all([fleet.replace(0, redis), fleet.replace(1, first), fleet.replace(2, first)]);
  await assertOneFleet(fleet);
  for (const [index, variables] of /** @type {const} */ ([
    [0, second],
    [1, second],
    [2, {}],
  ])) {
    await fleet.replace(index, variables);
    await assertOneFleet(fleet);
  }
}

/**
 * The fleet goes from no patterns to its own. They take effect when the last server has them.
 * @type {Check}
 */
export async function changeOfPatterns(fleet) {
  const indexes = /** @type {const} */ ([0, 1, 2]);
  await Promise.all(indexes.map((index) => fleet.replace(index, { TARGETED: '' })));
  for (const index of indexes) {
    await assertOneFleet(fleet);
    await fleet.replace(index, {});
  }
  const stage = await Stage.open(fleet);
  await stage.join({ b1: ['t:y'], b2: ['t:y'] });
  await eventually('the pattern takes effect', async () => (await shareAtC(stage, ['t:y'])) < 0.02);
}

/**
 * Checks that the emits of each server reach the right clients once.
 * @param {Fleet} fleet
 */
async function assertOneFleet(fleet) {
  const stage = await Stage.open(fleet);
  const team = `/${fleet.name('team')}`;
  await Promise.all(
    SERVERS.flatMap((server) => [
      stage.connect(`${server}3`, { namespace: '/chat' }),
      stage.connect(`${server}4`, { namespace: team }),
    ]),
  );
  const rooms = PREFIXES.map((prefix) => `${prefix}x`);
  await stage.join(
    Object.fromEntries(stage.names.map((name) => [name, name.endsWith('2') ? [...rooms, 'not'] : rooms])),
  );
  const messages = rooms.map((room) => [room, Buffer.from([1])]);
  for (const server of SERVERS) {
    for (const [number, namespace] of Object.entries({ 1: '/', 3: '/chat', 4: team })) {
      const got = await stage.step(
        server,
        ({ io }, namespace, rooms) => {
          for (const room of rooms)
            io.of(namespace)
              .to(room)
              .except('not')
              .emit(room, Buffer.from([1]));
        },
        namespace,
        rooms,
      );
      assert.deepEqual(got, Object.fromEntries(SERVERS.map((other) => [other + number, messages])));
    }
    const got = await stage.step(server, ({ io }) => io.local.emit('local'));
    assert.deepEqual(Object.keys(got), [`${server}1`, `${server}2`]);
  }
  for (const name of stage.names) await stage.disconnect(name);
}
