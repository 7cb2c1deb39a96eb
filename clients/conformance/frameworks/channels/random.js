/** Random script: clients come and go, and any of them changes groups and sends. */
import { Stage } from './stage.js';

const STEPS = 30;

/** @type {import('../engine/framework.js').Framework['random']} */
export async function random(fleet, transcript, dice) {
  const stage = new Stage(fleet, transcript);
  const groups = [fleet.name('group'), fleet.name('group'), fleet.name('group')];
  /** Channels of open and of closed clients. */
  const channels = (await stage.trio(groups.slice(0, 1))).map(({ channel }) => channel);
  let values = 0;
  const value = () => (dice.chance(0.1) ? [`b'${++values}'`, 50_000] : [`${++values}`]);
  const operations = [
    () => ['group_add', dice.pick(groups), dice.pick(channels)],
    () => ['group_discard', dice.pick(groups), dice.pick(channels)],
    () => ['group_send', dice.pick(groups), ...value()],
    () => ['group_send', dice.pick(groups), ...value()],
    () => ['send', dice.pick(channels), ...value()],
  ];
  for (let step = 0; step < STEPS; step++) {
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
