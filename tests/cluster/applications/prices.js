/** Price feed through arrivals, a restart of the feed, a departure, and the death of a gateway. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { commandsOf, lineOf, processOf, startCluster, terminal } from './guide.js';

const [cluster = '', start = '', view = ''] = commandsOf('docs/guides/members.md');
const { dev, ready } = await startCluster('prices', cluster);
const [first = assert.fail('no gateway'), second = assert.fail('no second gateway')] = ready.gateways;
const SWITCHBOARD_API = ready.gateways.map(({ api }) => `http://${api}`).join();

/** @param {string} commands @param {Record<string, string>} variables */
const program = (commands, variables) => terminal(commands.replace(/^node /m, 'exec $&'), variables);

/** @param {import('./guide.js').Gateway} gateway */
async function viewerAt({ clients }) {
  const viewer = program(view, { SWITCHBOARD_WS: `ws://${clients}/ws` });
  await lineOf(viewer, /^gold: \d+\.\d\d$/);
  return viewer;
}

const earlier = program(start, { SWITCHBOARD_API });
await lineOf(earlier, /^Waiting for members$/);
const viewer = await viewerAt(second);
earlier.kill();
await once(earlier, 'exit');

// The next feed finds the member in the list.
const feed = program(start.replace(' && npm install', ''), { SWITCHBOARD_API });
const lines = /** @type {string[]} */ ([]);
createInterface(feed.stdout).on('line', (line) => lines.push(line));
await lineOf(feed, /started$/);
viewer.kill('SIGINT');
await lineOf(feed, /stopped$/);

// This gateway also has the feed's watch.
await viewerAt(first);
const killedAt = performance.now();
process.kill(processOf(dev.pid, first), 'SIGKILL');
await lineOf(feed, /stopped$/);
console.log(`The feed has stopped ${Math.round(performance.now() - killedAt)} ms after the kill.`);

const round = ['price:gold started', 'price:gold stopped'];
const changes = lines.filter((line) => line.startsWith('price:'));
assert.deepEqual(changes, [...round, ...round]);
process.exit();
