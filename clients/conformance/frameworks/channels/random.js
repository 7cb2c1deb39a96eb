/** Random script: clients come and go, and any of them changes groups and sends. */
import { Stage } from './stage.js';

/** @import { Client } from './client.js' */

const STEPS = 30;

/** Steps from one volley to the next. */
const VOLLEY_EVERY = STEPS / 5;

/** Messages of each client in a volley. */
const VOLLEY_SENDS = 4;

/** @type {import('../engine/framework.js').Framework['random']} */
export async function random(fleet, transcript, dice) {
  const stage = new Stage(fleet, transcript);
  const groups = [fleet.name('group'), fleet.name('group'), fleet.name('group')];
  /** Channels of open and of closed clients. */
  const channels = (await stage.trio(groups.slice(0, 1))).map(({ channel }) => channel);
  let values = 0;
  const value = () => (dice.chance(0.1) ? [`b'${++values}'`, 50_000] : [`${++values}`]);
  const sends = [
    () => ['group_send', dice.pick(groups), ...value()],
    () => ['group_send', dice.pick(groups), ...value()],
    () => ['send', dice.pick(channels), ...value()],
  ];
  const operations = [
    () => ['group_add', dice.pick(groups), dice.pick(channels)],
    () => ['group_discard', dice.pick(groups), dice.pick(channels)],
    ...sends,
  ];
  /** @type {(actor: Client) => [Client, unknown[]][]} */
  const ordersOf = (actor) => Array.from({ length: VOLLEY_SENDS }, () => [actor, dice.pick(sends)()]);

  for (let step = 0; step < STEPS; step++) {
    if (step % VOLLEY_EVERY === VOLLEY_EVERY / 2) await stage.volley(stage.clients.flatMap(ordersOf));

    if (dice.chance(0.15)) {
      const kind = dice.pick(/** @type {const} */ (['plain', 'aware', 'blocking']));
      const user = dice.chance(0.5) ? fleet.name('user') : undefined;
      channels.push((await stage.open(dice.below(3), { kind, user, groups: dice.some(groups, 0, 3) })).channel);
    }
    if (dice.chance(0.1) && stage.clients.length > 2) await stage.close(dice.pick(stage.clients));
    const actor = dice.pick(stage.clients);
    const steps = Array.from({ length: 1 + dice.below(4) }, () => dice.pick(operations)());
    await stage.act(`${actor.name}: ${steps.map(([operation]) => operation).join(', ')}`, actor, ...steps);
  }
}
