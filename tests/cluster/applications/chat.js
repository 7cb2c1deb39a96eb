/** Chat of two browsers: presence, typing, unread marks, a private room, a kill, and a logout. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { eventually, inBrowser } from './browser.js';
import { followGuide } from './guide.js';

/** @import { BrowserContext, Page } from 'playwright-core' */

const [OWNER, GUEST, FORMER, NEXT] = ['<i>owner</i> ü', '*/{user}?', 'former', 'next'];
const MARKUP = '<img src=x onerror="throw 1"> &amp; 你好 🙂';
/** Time after which the back end repeats a removal. */
const EVICTION_MS = 17_000;

const { url, urls, network, kill, lookUp } = await followGuide('chat');
let killed = '';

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
    const items = await page.locator(`[aria-label="${name}"] li`).evaluateAll((all) =>
      all.map((item) => [...item.querySelectorAll('b, p')].map((part) => part.textContent).join(' ') || item.textContent),
    );
    // This user's plain sockets come and go with the lifetime of a token.
    assert.deepEqual(items.filter((item) => !item.startsWith(FORMER)), expected);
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

/** @param {BrowserContext} profile @param {string} path */
const get = async (profile, path) => (await profile.request.get(`${url}api/${path}`)).json();

/** @param {Page} page @param {string} text */
const showsTyping = (page, text) => eventually(async () => assert.equal(await page.locator('.typing').textContent(), text));

/**
 * Types in a page until another one shows it. A single volatile signal may be dropped.
 * @param {Page} page @param {Page} watcher @param {string} user
 */
const typeUntilSeen = (page, watcher, user) =>
  eventually(async () => {
    await page.getByRole('textbox', { name: 'Message' }).press('a');
    assert.equal(await watcher.locator('.typing').textContent(), `${user} is typing…`);
  });

/** @param {Page} page @param {string[]} expected texts of the buttons of the rooms */
const showsRooms = (page, expected) =>
  eventually(async () => {
    const buttons = await page.locator('nav > button').allTextContents();
    assert.deepEqual(buttons.map((text) => text.trim()), expected);
  });

/**
 * Sets whether a tab is hidden. In a headless browser every tab is in view.
 * @param {Page} page
 * @param {boolean} value
 */
const setHidden = (page, value) =>
  page.evaluate((value) => {
    Object.defineProperty(document, 'hidden', { value, configurable: true });
    document.dispatchEvent(new Event('visibilitychange'));
  }, value);

/**
 * Connects a plain socket, and sends requests. The returned function reads the frames that have arrived.
 * @param {Page} page that holds the socket
 * @param {string} token
 * @param {object[]} requests
 */
async function sendByHand(page, token, requests) {
  const address = urls[killed === 'gw-1' ? 1 : 0] ?? '';
  const frames = [{ type: 'connect', token, topic_events: true }, ...requests].map((frame) => JSON.stringify(frame));
  const seen = await page.evaluateHandle(({ address, frames: [connect = '', ...rest] }) => {
    const [socket, seen] = [new WebSocket(address, 'switchboard.v1'), /** @type {string[]} */ ([])];
    socket.onopen = () => socket.send(connect);
    socket.onmessage = ({ data }) => {
      seen.push(data);
      if (JSON.parse(data).type === 'welcome') rest.forEach((frame) => socket.send(frame));
    };
    return seen;
  }, { address, frames });
  return async () => (await seen.jsonValue()).join('\n');
}

await inBrowser(async (newProfile) => {
  const began = Date.now();
  const [owner, guest] = [await open(await newProfile()), await open(await newProfile())];
  await type(owner, 'Your name', '  ');
  await owner.getByRole('alert').getByText('Type 1 to 40 characters.').waitFor();
  await type(owner, 'Your name', OWNER);
  await type(guest, 'Your name', GUEST);

  console.log('Two tabs are one user, and text stays text');
  const secondTab = await open(guest.context());
  for (const page of [secondTab, guest, owner]) await shows(page, 'Online', [GUEST, OWNER]);
  await type(owner, 'Message', MARKUP);
  const lobby = [`${OWNER} ${MARKUP}`];
  for (const page of [secondTab, guest, owner]) await shows(page, 'Messages', lobby);
  const at = Date.parse((await guest.locator('time').getAttribute('datetime')) ?? '');
  assert(at >= began && at <= Date.now(), `the time of the message is ${at}`);
  assert.match(await guest.locator('time').innerText(), /^\d+:\d\d/);
  const [{ gateway } = assert.fail()] = await connectionsOf(OWNER);
  assert.equal(await owner.getByRole('status').textContent(), `Connected to ${gateway}`);

  console.log('A removal also ends the subscription of a client that ignores it');
  await type(owner, 'New private room', 'plans');
  await owner.getByRole('button', { name: 'plans' }).waitFor();
  const { topic } = (await get(owner.context(), 'session')).rooms.at(-1);
  const room = `rooms/${topic}`;
  const former = await newProfile();
  await former.request.post(`${url}api/login`, { data: { text: FORMER } });
  assert.equal(await post(owner, `${room}/invite`, FORMER), 200);
  const [formerToken, token] = [await get(former, 'token'), await get(former, `${room}/token`)];
  const subscribeByHand = () => sendByHand(owner, formerToken, [{ type: 'subscribe', id: 1, topics: [topic], token }]);
  const byHand = await subscribeByHand();
  await eventually(async () => assert.match(await byHand(), /"type":"ok"/));
  assert.equal(await post(owner, `${room}/remove`, FORMER), 200);
  await eventually(async () => assert.match(await byHand(), /"type":"unsubscribed"/));
  // The following steps run while the token of this subscription expires.
  const again = await subscribeByHand();

  console.log('Typing shows to other users, and ends by itself');
  await typeUntilSeen(guest, owner, GUEST);
  assert.equal(await secondTab.locator('.typing').textContent(), '');
  await typeUntilSeen(owner, guest, OWNER);
  await type(owner, 'Message', 'hello');
  lobby.push(`${OWNER} hello`);
  await shows(guest, 'Messages', lobby);
  for (const page of [guest, owner]) await showsTyping(page, '');

  console.log('A user is away once all tabs are');
  await secondTab.getByLabel('Away').check();
  await owner.getByLabel('Away').check();
  await shows(guest, 'Online', [GUEST, `${OWNER} away`]);
  await owner.getByLabel('Away').uncheck();
  await setHidden(guest, true);
  await shows(owner, 'Online', [`${GUEST} away`, OWNER]);
  await secondTab.getByLabel('Away').uncheck();
  await shows(owner, 'Online', [GUEST, OWNER]);

  console.log('Unread marks survive a reload, and reading in one tab clears them in the other');
  await click(guest, 'help');
  for (const text of ['first', 'second']) assert.equal(await post(owner, 'rooms/public:help/messages', text), 200);
  await secondTab.reload();
  for (const page of [guest, secondTab]) await showsRooms(page, ['lobby', 'help 2']);
  await showsRooms(owner, ['lobby', 'help', 'plans private']);
  await setHidden(guest, false);
  for (const page of [guest, secondTab]) await showsRooms(page, ['lobby', 'help']);
  await click(guest, 'lobby');
  assert.equal(await post(owner, 'rooms/public:help/messages', 'third'), 200);
  for (const page of [guest, secondTab]) await showsRooms(page, ['lobby', 'help 1']);
  await click(guest, 'help');
  assert.equal(await guest.locator('.first-unread p').textContent(), 'third');
  await showsRooms(secondTab, ['lobby', 'help']);
  await click(guest, 'lobby');
  const [, help] = (await get(guest.context(), 'session')).rooms;
  assert.equal(help.read, (await get(guest.context(), 'rooms/public:help/messages')).at(-1).id);
  assert.equal(await post(guest, 'rooms/public:help/read', 'no number'), 400);

  console.log('Pages ignore a message that a client publishes, and the typing of a non-member');
  const forged = { id: 1e6, user: OWNER, text: 'forged', at: new Date().toISOString() };
  await sendByHand(owner, formerToken, [
    { type: 'publish', topic: 'public:lobby', event: 'message', data: forged },
    { type: 'publish', topic, event: 'typing', data: true },
    { type: 'publish', topic: 'public:lobby', event: 'typing', data: true },
  ]);
  await showsTyping(owner, `${FORMER} is typing…`);
  await shows(owner, 'Messages', lobby);
  await click(owner, 'plans');
  assert.equal(await owner.locator('.typing').textContent(), '');

  console.log('A private room refuses others, until an invitation');
  await type(owner, 'Message', 'secret 1');
  await shows(owner, 'Messages', [`${OWNER} secret 1`]);
  const isRefused = async () => {
    assert.equal(await post(guest, `${room}/messages`, 'from outside'), 403);
    for (const what of ['messages', 'token'])
      assert.equal((await guest.request.get(`${url}api/${room}/${what}`)).status(), 403);
  };
  await isRefused();
  const before = await connectionsOf(GUEST);
  await type(owner, 'Name of a guest', GUEST);
  await click(guest, 'plans');
  await shows(owner, 'Online', [GUEST, OWNER]);
  await type(guest, 'Message', 'secret 2');
  const secrets = [`${OWNER} secret 1`, `${GUEST} secret 2`];
  for (const page of [guest, owner]) await shows(page, 'Messages', secrets);
  assert.equal(await post(guest, `${room}/invite`, NEXT), 403);

  console.log('A removal and a new invitation, on the same connections');
  await click(owner, 'Remove');
  await shows(guest, 'Messages', lobby);
  await shows(owner, 'Online', [OWNER]);
  await isRefused();
  await type(owner, 'Name of a guest', GUEST);
  await click(guest, 'plans');
  await shows(guest, 'Messages', secrets);
  const ids = (/** @type {{ id: string }[]} */ connections) => connections.map(({ id }) => id).sort();
  assert.deepEqual(ids(await connectionsOf(GUEST)), ids(before));

  console.log('A page that learns of a removal and an invitation together subscribes again');
  const invitation = new EventTarget();
  const isInvited = once(invitation, 'done');
  await guest.route(`${url}api/session`, (route) => isInvited.then(() => route.continue()));
  for (const change of ['remove', 'invite']) assert.equal(await post(owner, `${room}/${change}`, GUEST), 200);
  invitation.dispatchEvent(new Event('done'));
  await guest.unrouteAll({ behavior: 'wait' });
  await type(owner, 'Message', 'welcome back');
  secrets.push(`${OWNER} welcome back`);
  await shows(guest, 'Messages', secrets);
  await typeUntilSeen(owner, guest, OWNER);

  console.log('The back end repeats a removal when the tokens for the room have expired');
  await eventually(async () => assert.match(await again(), /"type":"unsubscribed"|"code":"unauthorized"/), EVICTION_MS);
  assert.equal(await post(owner, `${room}/remove`, GUEST), 200);
  for (const page of [guest, secondTab]) await showsRooms(page, ['lobby', 'help']);

  console.log('A message and an invitation are lost with a gateway, and the pages load them');
  const [connection] = await connectionsOf(OWNER);
  await network.outage(async () => {
    killed = connection?.gateway ?? '';
    kill(killed);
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
  const otherBrowser = await open(await newProfile());
  await type(otherBrowser, 'Your name', GUEST);
  await click(otherBrowser, 'plans');
  await shows(otherBrowser, 'Messages', secrets);
  const revoked = await get(guest.context(), 'token');
  await click(guest, 'Log out');
  for (const page of [guest, secondTab]) await page.getByLabel('Your name').waitFor();
  const leaks = await guest.evaluateHandle(() => {
    const found = /** @type {string[]} */ ([]);
    const look = () => found.push(...(document.body.textContent.match(/secret \d|plans/g) ?? []));
    new MutationObserver(look).observe(document.body, { subtree: true, childList: true, characterData: true });
    return found;
  });
  await type(guest, 'Your name', NEXT);
  await shows(guest, 'Online', [GUEST, OWNER, NEXT]);
  assert.equal(await post(owner, `${room}/messages`, 'secret 4'), 200);
  assert.equal(await post(owner, 'rooms/public:lobby/messages', 'welcome'), 200);
  await shows(guest, 'Messages', [...lobby, `${OWNER} welcome`]);
  assert.deepEqual(await leaks.jsonValue(), []);

  console.log('The logout has revoked the token, and has left the session of another browser alone');
  const refusal = await sendByHand(owner, revoked, []);
  await eventually(async () => assert.match(await refusal(), /"code":4001/));
  await shows(otherBrowser, 'Messages', [...secrets, `${OWNER} secret 4`]);
});
