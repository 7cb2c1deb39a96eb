/** Price feeds that run only while their rooms have members. */
import { Service } from 'switchboard-service';

const { SWITCHBOARD_API = 'http://127.0.0.1:8101,http://127.0.0.1:8102' } = process.env;

const ROOMS = ['price:gold', 'price:silver'];
const TICK_MS = 500;

const service = new Service({ apis: SWITCHBOARD_API });

/**
 * Timers of the running feeds, by room.
 * @type {Map<string, NodeJS.Timeout>}
 */
const feeds = new Map();

/** @param {string} room */
function start(room) {
  if (feeds.has(room)) return;

  // A random walk stands in for the subscription at an exchange.
  let price = 100;
  const tick = () => {
    price += Math.random() - 0.5;
    service.pushToTopic(room, { event: 'price', data: price.toFixed(2) }).catch(console.error);
  };
  feeds.set(room, setInterval(tick, TICK_MS));
  console.log(`${room} started`);
}

/** @param {string} room */
function stop(room) {
  clearInterval(feeds.get(room));
  if (feeds.delete(room)) console.log(`${room} stopped`);
}

/**
 * Reads the members of a room, and follows their changes. Returns if changes were missed.
 * @param {string} room
 */
async function follow(room) {
  const { users, revision } = await service.topicUsers(room);
  if (users.length > 0) start(room);
  else stop(room);

  const changes = await service.watch({ after: revision, topic: room, types: ['topic.occupied', 'topic.vacated'] });
  for await (const { type } of changes) {
    if (type === 'compacted') return;
    if (type === 'topic.occupied') start(room);
    else stop(room);
  }
}

/** @param {string} room */
async function serve(room) {
  for (;;) await follow(room);
}

await service.setMemberRule('prices', { topics: ['price:*'] });
console.log('Waiting for members');
await Promise.all(ROOMS.map(serve));
