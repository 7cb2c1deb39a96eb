/** Chat of two browsers: presence, a private room, a killed gateway, and a change of the user. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { eventually, inBrowser } from './browser.js';
import { followGuide } from './guide.js';

/** @import { BrowserContext, Page } from 'playwright-core' */

const [OWNER, GUEST, NEXT] = ['<i>owner</i> ü', '*/{user}?', 'next'];
const MARKUP = '<img src=x onerror="throw 1"> &amp; 你好 🙂';
/** Time after which the back end repeats a removal. */
const EVICTION_MS = 17_000;

const { url, urls, network, kill, lookUp } = await followGuide('chat');

/** @param {Page} page @param {string} label @param {string} text */
async function type(page, label, text) {
  const field = page.getByRole('textbox', { name: label });
  await field.fill(text);
  await field.press('Enter');
}

/** @param {Page} page @param {string} name */
const click = (page, name) => page.getByRole('button', { name }).click();

/** @param {Page} page @param {string} name of a list @param {string[]} expected */
function shows(page, name, expected) {
  return eventually(async () => {
    const items = await page.locator(`[aria-label="${name}"] li`).allTextContents();
    assert.deepEqual(name === 'Messages' ? items : items.sort(), expected);
  });
}

/** @param {BrowserContext} profile */
async function open(profile) {
  const page = await profile.newPage();
  await page.goto(url);
  return page;
}

/** @param {string} user */
const connectionsOf = async (user) => (await lookUp(`users/${encodeURIComponent(user)}`)).connections;

/** @param {Page} page @param {string} path @param {string} text */
const post = async (page, path, text) => (await page.request.post(`${url}api/${path}`, { data: { text } })).status();

/**
 * Subscribes a plain socket of the page's user with a token for the topic. The returned function
 * reads its frames so far.
 * @param {Page} page
 * @param {string} topic
 * @param {string} token
 */
async function subscribeByHand(page, topic, token) {
  const own = await (await page.request.get(`${url}api/token`)).json();
  const frames = [
    { type: 'connect', token: own, topic_events: true },
    { type: 'subscribe', id: 1, topics: [topic], token },
  ].map((frame) => JSON.stringify(frame));
  const seen = await page.evaluateHandle(({ address, frames }) => {
    const [socket, seen] = [new WebSocket(address, 'switchboard.v1'), /** @type {string[]} */ ([])];
    socket.onopen = () => frames.forEach((frame) => socket.send(frame));
    socket.onmessage = ({ data }) => seen.push(data);
    return seen;
  }, { address: urls[0] ?? '', frames });
  return async () => (await seen.jsonValue()).join('\n');
}

await inBrowser(async (newProfile) => {
  const [owner, guest] = [await open(await newProfile()), await open(await newProfile())];
  await type(owner, 'Your name', '  ');
  await owner.getByRole('alert').getByText('Type 1 to 40 characters.').waitFor();
  await type(owner, 'Your name', OWNER);
  await type(guest, 'Your name', GUEST);

  console.log('Two tabs are one user, and text stays text');
  const secondTab = await open(guest.context());
  for (const page of [secondTab, guest, owner]) await shows(page, 'Here now', [GUEST, OWNER]);
  await type(owner, 'Message', MARKUP);
  const lobby = [`${OWNER} ${MARKUP}`];
  for (const page of [secondTab, guest, owner]) await shows(page, 'Messages', lobby);

  console.log('A private room refuses others, until an invitation');
  await type(owner, 'New private room', 'plans');
  await click(owner, 'plans');
  await type(owner, 'Message', 'secret 1');
  await shows(owner, 'Messages', [`${OWNER} secret 1`]);
  const { topic } = (await (await owner.request.get(`${url}api/session`)).json()).rooms.at(-1);
  const room = `rooms/${topic}`;
  const isRefused = async () => {
    assert.equal(await post(guest, `${room}/messages`, 'from outside'), 403);
    for (const what of ['messages', 'token'])
      assert.equal((await guest.request.get(`${url}api/${room}/${what}`)).status(), 403);
  };
  await isRefused();
  const before = await connectionsOf(GUEST);
  await type(owner, 'Name of a guest', GUEST);
  await click(guest, 'plans');
  await shows(owner, 'Here now', [GUEST, OWNER]);
  await type(guest, 'Message', 'secret 2');
  const secrets = [`${OWNER} secret 1`, `${GUEST} secret 2`];
  for (const page of [guest, owner]) await shows(page, 'Messages', secrets);
  assert.equal(await post(guest, `${room}/invite`, NEXT), 403);

  console.log('A removal and a new invitation, on the same connections');
  await click(owner, 'Remove');
  await shows(guest, 'Messages', lobby);
  await shows(owner, 'Here now', [OWNER]);
  await isRefused();
  await type(owner, 'Name of a guest', GUEST);
  await click(guest, 'plans');
  await shows(guest, 'Messages', secrets);
  const ids = (/** @type {{ id: string }[]} */ connections) => connections.map(({ id }) => id).sort();
  assert.deepEqual(ids(await connectionsOf(GUEST)), ids(before));

  console.log('A page that learns of a removal and an invitation together closes the room');
  const invitation = new EventTarget();
  const isInvited = once(invitation, 'done');
  await guest.route(`${url}api/session`, (route) => isInvited.then(() => route.continue()));
  for (const change of ['remove', 'invite']) assert.equal(await post(owner, `${room}/${change}`, GUEST), 200);
  invitation.dispatchEvent(new Event('done'));
  await shows(guest, 'Messages', lobby);
  await guest.unrouteAll({ behavior: 'wait' });
  await click(guest, 'plans');
  await shows(guest, 'Messages', secrets);

  console.log('A removal also ends the subscription of a client that ignores it');
  const token = await (await guest.request.get(`${url}api/${room}/token`)).json();
  const byHand = await subscribeByHand(secondTab, topic, token);
  await eventually(async () => assert.match(await byHand(), /"type":"ok"/));
  assert.equal(await post(owner, `${room}/remove`, GUEST), 200);
  await eventually(async () => assert.match(await byHand(), /"type":"unsubscribed"/));
  const again = await subscribeByHand(secondTab, topic, token);
  await eventually(async () => assert.match(await again(), /"type":"unsubscribed"|"code":"unauthorized"/), EVICTION_MS);
  await shows(guest, 'Messages', lobby);
  await secondTab.reload();
  await shows(secondTab, 'Messages', lobby);

  console.log('A message and an invitation are lost with a gateway, and the pages load them');
  const [connection] = await connectionsOf(OWNER);
  await network.outage(async () => {
    kill(connection?.gateway ?? '');
    assert.equal(await post(owner, `${room}/messages`, 'secret 3'), 200);
    assert.equal(await post(owner, 'rooms', 'later'), 200);
    assert.equal(await post(owner, `${room}/invite`, GUEST), 200);
  });
  secrets.push(`${OWNER} secret 3`);
  await owner.getByRole('button', { name: 'later' }).waitFor();
  await click(guest, 'plans');
  for (const page of [guest, owner]) await shows(page, 'Messages', secrets);

  console.log('A logout ends all tabs, and the next user sees nothing of the former one');
  await secondTab.getByRole('button', { name: 'plans' }).waitFor();
  await click(guest, 'Log out');
  for (const page of [guest, secondTab]) await page.getByLabel('Your name').waitFor();
  const leaks = await guest.evaluateHandle(() => {
    const found = /** @type {string[]} */ ([]);
    const look = () => found.push(...(document.body.textContent.match(/secret \d|plans/g) ?? []));
    new MutationObserver(look).observe(document.body, { subtree: true, childList: true, characterData: true });
    return found;
  });
  await type(guest, 'Your name', NEXT);
  await shows(guest, 'Here now', [NEXT]);
  assert.equal(await post(owner, `${room}/messages`, 'secret 4'), 200);
  assert.equal(await post(owner, 'rooms/public:lobby/messages', 'welcome'), 200);
  await shows(guest, 'Messages', [...lobby, `${OWNER} welcome`]);
  assert.deepEqual(await leaks.jsonValue(), []);
});
