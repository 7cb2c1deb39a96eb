/** Playground of `switchboard dev`. */

import { Chat } from './chat.js';
import { drawDirectory, drawRemoval } from './directory.js';
import { byId, setText } from './element.js';
import { follow } from './live.js';
import { Cards } from './processes.js';
import { areCrowded, areSettled } from './spread.js';
import { Story } from './story.js';
import { Traffic } from './traffic.js';

/** @import { ChatEvents } from './chat.js' */
/** @import { Contents, Item, Processes } from './live.js' */

/** Interval between two drawings of the story and the counters, in milliseconds. */
const DRAW_EVERY = 150;

const ADVICE = 'Start it with: switchboard dev --gateways 2';
const SILENT = 'switchboard dev does not answer. This page continues when it runs again.';

/** First messages, which Alice and Bob send in turn. */
const GREETINGS = ['Hi Bob, will we survive a crash?', 'Kill a gateway and see.'];

const notice = byId('notice');
const cards = new Cards(tell);
const story = new Story();
const traffic = new Traffic();

/** @type {Chat[]} */
let chats = [];

/** @type {Processes | undefined} */
let processes;

/** Contents of the directory; `null` while they are unknown. @type {Contents | null} */
let contents = null;

let isSpreading = false;
let isTalking = false;
let hasGreeted = false;

/** Shows a problem, or none. @param {string} text */
function tell(text) {
  notice.hidden = !text;
  setText(notice, text);
}

/** Opens the chats. @param {Processes} processes */
function open({ gateways }) {
  const urls = gateways.map(({ clients }) => `ws://${clients ?? ''}/ws`);
  if (!urls.length) {
    tell(`This cluster has no gateway, so nobody can connect. ${ADVICE}`);
    return;
  }
  if (urls.length === 1) tell(`This cluster has one gateway, so its clients can go nowhere else. ${ADVICE}`);

  /** @type {ChatEvents} */
  const events = {
    connected(arrival) {
      story.arrived(arrival);
      if (isTalking || !chats.every((chat) => chat.connection)) return;
      isTalking = true;
      traffic.start(['alice', 'bob']);
    },
    received(number) {
      traffic.received(number);
    },
  };
  chats = [new Chat('alice', 'bob', urls, events), new Chat('bob', 'alice', urls, events)];
}

/** Reconnects Bob while both chats share a gateway without need. */
async function spread() {
  const isDue = () => contents && areCrowded(chats, contents);
  if (isSpreading || !isDue()) return;

  isSpreading = true;
  await traffic.holdFor(async () => {
    if (isDue()) await chats[1]?.reconnect();
  });
  isSpreading = false;
}

/** Opens the conversation, once the page has no more reason to reconnect Bob. */
async function greet() {
  if (hasGreeted || isSpreading || !contents || !areSettled(chats, contents)) return;
  hasGreeted = true;
  for (const [turn, text] of GREETINGS.entries()) await chats[turn % 2]?.say(text);
}

/** Points the links to a process that runs. @param {Processes} processes */
function link({ nodes, gateways }) {
  const api = [...nodes, ...gateways].find(({ state }) => state === 'running')?.api;
  if (!api) return;
  byId('console').setAttribute('href', `http://${api}/`);
  byId('openapi').setAttribute('href', `http://${api}/v1/openapi.json`);
}

/** @param {Item} item */
function show(item) {
  if (notice.textContent === SILENT) tell('');
  story.note(item);

  if (item.type === 'processes') {
    processes = item;
    link(item);
    if (!chats.length) open(item);
  } else if (item.type === 'directory') {
    contents = item.contents;
    drawDirectory(item);
    void spread();
    void greet();
  }

  if (processes) cards.draw(processes, contents);
}

follow(show, () => {
  tell(SILENT);
});
setInterval(() => {
  traffic.draw();
  for (const chat of chats) chat.drawNumbered(traffic.sentTo(chat.user));
  story.draw(traffic.messages);
  drawRemoval(story.removal, story.now);
}, DRAW_EVERY);
