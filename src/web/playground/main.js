/** Playground of `switchboard dev`. */

import { Chat, USERS } from './chat.js';
import { Directory } from './directory.js';
import { byId, setText } from './element.js';
import { Gateways } from './gateways.js';
import { follow } from './live.js';
import { Story } from './story.js';
import { Traffic } from './traffic.js';

/** @import { Item } from './live.js' */

const notice = byId('notice');
const directory = new Directory();
const traffic = new Traffic();
const story = new Story(directory, traffic);
const gateways = new Gateways(tell);

/** @type {Chat[]} */
let chats = [];

/** Address of each gateway. @type {Map<string, string>} */
let urls = new Map();

/** Addresses of the gateways that the directory knows, without drained ones. @type {Set<string>} */
let usable = new Set();

/** Whether the notice disappears when the cluster answers again. */
let isPassing = false;

/**
 * Shows a problem, or none.
 * @param {string} text
 */
function tell(text) {
  isPassing = false;
  notice.hidden = !text;
  setText(notice, text);
}

/** Shows a problem until the cluster answers again. @param {string} text */
function tellForNow(text) {
  if (!notice.hidden && !isPassing) return;
  tell(text);
  isPassing = true;
}

/**
 * Returns the choice of a gateway, as a service makes it that asks the directory: the preferred one
 * at first, and later any that the directory knows.
 * @param {string} preferred
 */
function choice(preferred) {
  let isFirst = true;
  return (/** @type {string} */ next) => {
    const wanted = isFirst ? preferred : next;
    isFirst = false;
    return usable.has(wanted) ? wanted : ([...usable][0] ?? next);
  };
}

/** Opens the chats. @param {string[]} urls */
function open(urls) {
  const [first, second = first] = urls;
  if (!first || !second) {
    tell('This cluster has no gateway, so nobody can connect. Start it with: switchboard dev --gateways 2');
    return;
  }
  if (first === second) {
    tell('This cluster has one gateway, so its clients can go nowhere else. Start it with: switchboard dev --gateways 2');
  }
  /** @param {string} user */
  const received = (user) => (/** @type {number} */ number) => {
    traffic.note(user, number);
  };
  const [alice, bob] = USERS;
  chats = [
    new Chat(alice, bob, urls, choice(first), received(alice)),
    new Chat(bob, alice, urls, choice(second), received(bob)),
  ];
}

/** @param {Item} item */
function show(item) {
  if (item.type === 'state') {
    if (isPassing) tell('');
    usable = new Set(item.gateways.filter(({ session }) => session && !session.draining).map(({ url }) => url));
    urls = new Map(item.gateways.map(({ id, url }) => [id, url]));
    if (!chats.length) open([...urls.values()]);
    gateways.show(item);
    directory.show(item);
  } else if (item.type === 'action') {
    story.began(item);
  } else if (item.type === 'trouble') {
    tellForNow(`The directory does not answer: ${item.why}`);
  } else {
    story.changed(item);
    if (item.type === 'gateway.down') {
      usable.delete(urls.get(item.gateway) ?? '');
      // The socket of a frozen gateway looks open. An application that watches the directory can
      // tell its clients; without that, they notice the missing heartbeats later.
      for (const chat of chats) if (chat.gateway === item.gateway) chat.reconnect();
    }
  }
}

follow(show, () => {
  tellForNow('switchboard dev does not answer. This page continues when it runs again.');
});
