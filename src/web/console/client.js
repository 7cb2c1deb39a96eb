/** Test client: connects through a gateway, shows the messages that arrive, answers calls. */
import { can, current, reachesAll } from './access.js';
import { app, cached } from './api.js';
import { failure, field, fill, h, name, plain } from './dom.js';
import { separated, time } from './format.js';
import { byKind } from './health.js';
import { mark } from './marks.js';
import { Switchboard } from './switchboard.js';

/** @typedef {import('./rows.js').Gateway} Gateway */

/** Messages that are shown. */
const MESSAGES = 20;

/** Event of the calls that the test client answers with their data. */
export const TEST_EVENT = 'test';

const TEXT = { autocomplete: 'off', spellcheck: 'false' };

// The client and its form outlast the pages that show them.
const known = h('datalist', { id: 'gateway-urls' });
const url = h('input', { id: 'client-url', type: 'url', list: known.id, required: true, ...TEXT });
const user = h('input', { id: 'client-user', value: 'console-test', ...TEXT });
const token = h('input', { id: 'client-token', type: 'password', autocomplete: 'off' });
const topics = h('input', { id: 'client-topics', onchange: subscribe, ...TEXT });
const go = h('button', { type: 'submit' }, 'Connect');
const leave = h('button', { type: 'button', hidden: true, onclick: disconnect }, 'Disconnect');
const state = h('p', { class: 'state', role: 'status' });
const messages = h('ol', { class: 'events', 'aria-live': 'polite' });

/**
 * @typedef {object} Session
 * @property {HTMLIFrameElement} frame
 * @property {Switchboard} [client]
 * @property {string} [user] known from the first welcome on
 * @property {Set<string>} topics
 * @property {string[]} fixedTopics those in the address
 */

/** @type {Session | null} */
let session = null;

/** Listener of the page that shows the client. @type {(user: string) => void} */
let offerUser = () => {};

/**
 * Section with the test client.
 *
 * @param {AbortSignal} signal
 * @param {(user: string) => void} onUser gets the user as which the client is connected
 */
export function testClient(signal, onUser) {
  offerUser = onUser;
  if (session?.user !== undefined) {
    onUser(session.user);
  }
  if (can('read') && reachesAll()) {
    void suggest(signal).catch(() => null);
  }

  const fields = [
    field('Gateway', url, 'Address for clients'),
    field('Test user', user),
    field('Token', token, 'If the gateway needs one'),
    field('Topics to join', topics, 'Separated by commas'),
  ];
  const form = h('form', { class: 'filters', onsubmit: submit }, fields, go, leave, known);
  const about =
    'This page can connect as a test user. If a push to that user arrives here, the whole path works. ' +
    `The client answers a call of the event “${TEST_EVENT}” with the data of that call.`;
  return h('section', {}, h('h2', {}, 'Test client'), h('p', { class: 'facts' }, about), form, state, messages);
}

/** Ends the client and forgets its token and messages, for another key or app. */
export function resetTestClient() {
  end();
  token.value = '';
  fill(state);
  fill(messages);
}

/** @param {Event} event */
function submit(event) {
  event.preventDefault();
  if (session) {
    subscribe();
    return;
  }

  const started = { frame: h('iframe', { hidden: true }), topics: new Set(), fixedTopics: [] };
  session = started;
  go.textContent = 'Join the topics';
  leave.hidden = false;
  fill(state, 'Connecting …');

  connect(started).catch((error) => {
    if (session === started) {
      end();
      fill(state, failure(error));
    }
  });
}

/** @param {Session} started */
async function connect(started) {
  const target = new URL(url.value.trim().replace(/^http/i, 'ws'));
  const identity = takeIdentity(target);
  started.fixedTopics = separated(take(target, 'topics') ?? '');

  const id = current()?.app ?? app.get();
  if (id !== '') {
    target.searchParams.set('app', id);
  }

  const WebSocket = await socketsFor(target, started.frame);
  if (session !== started) {
    return;
  }

  // The test user may be a real one, who has not seen the messages that arrive here.
  const inbox = { confirm: false };
  const client = new Switchboard(target.href, { ...identity, inbox, WebSocket, transports: ['websocket'] });
  started.client = client;
  listen(client, started);
  subscribe();
  await client.connect();
}

/**
 * Removes a parameter from an address, and returns its value.
 *
 * @param {URL} target
 * @param {string} parameter
 */
function take(target, parameter) {
  const value = target.searchParams.get(parameter) || undefined;
  target.searchParams.delete(parameter);
  return value;
}

/**
 * Identity of the client. An address such as that of `switchboard dev` may bring its own.
 *
 * @param {URL} target
 */
function takeIdentity(target) {
  const named = take(target, 'user') ?? user.value;
  const proof = take(target, 'token') ?? token.value.trim();
  const device = take(target, 'device');
  return { ...(proof === '' ? { user: named } : { token: proof }), ...(device && { device }) };
}

/**
 * Constructor of WebSockets that may reach a gateway. The policy of the page allows none, so they
 * come from a frame whose policy allows this one.
 *
 * @param {URL} target
 * @param {HTMLIFrameElement} frame
 */
async function socketsFor(target, frame) {
  const loaded = new Promise((resolve) => frame.addEventListener('load', resolve, { once: true }));
  frame.src = `./?${new URLSearchParams({ client: `${target.protocol}//${target.host}` })}`;
  document.body.append(frame);
  await loaded;

  const refusal = frame.contentDocument?.body.textContent ?? 'The process behind this page does not answer.';
  if (refusal !== '') {
    throw new Error(refusal);
  }
  return /** @type {typeof globalThis} */ (/** @type {unknown} */ (frame.contentWindow)).WebSocket;
}

/**
 * @param {Switchboard} client
 * @param {Session} started
 */
function listen(client, started) {
  client.on('connected', (event) => {
    fill(state, mark('good', `connected to ${plain(event.gateway)} as ${plain(event.user)}`));
    if (started.user === undefined) {
      started.user = event.user;
      offerUser(event.user);
    }
  });
  client.on('connecting', ({ code, reason }) => {
    if (code !== 0) {
      fill(state, mark('warn', `connecting again: ${plain(reason)} (${code})`));
    }
  });
  client.on('disconnected', ({ code, reason }) => {
    if (session === started) {
      end();
      fill(state, mark('bad', `disconnected: ${plain(reason)} (${code})`));
    }
  });
  client.on('error', (error) => note('error', error.message));

  client.on('push', ({ event = 'without an event', topic, data }) =>
    note(topic === undefined ? event : `${event} in ${topic}`, data),
  );
  client.handle(TEST_EVENT, (data) => {
    note(`call ${TEST_EVENT}`, data);
    return data;
  });
}

/** Joins the topics of the form, and leaves the others. */
function subscribe() {
  if (!session?.client) {
    return;
  }

  const { client, topics: joined, fixedTopics } = session;
  const wanted = new Set([...fixedTopics, ...separated(topics.value)]);
  for (const topic of [...joined].filter((topic) => !wanted.has(topic))) {
    joined.delete(topic);
    client.unsubscribe(topic);
  }

  for (const topic of [...wanted].filter((topic) => !joined.has(topic))) {
    try {
      const subscription = client.subscribe(topic);
      subscription.on('subscribed', () => note('joined', topic));
      subscription.on('error', (error) => note(`not joined ${topic}`, error.message));
      joined.add(topic);
    } catch (error) {
      note(`not joined ${topic}`, error instanceof Error ? error.message : String(error));
    }
  }
}

/**
 * @param {string} event
 * @param {unknown} data
 */
function note(event, data) {
  const text = h('span', {}, name(event), ' ', h('code', {}, name(JSON.stringify(data) ?? 'bytes')));
  messages.prepend(h('li', {}, time(new Date().toISOString()), text));
  messages.children[MESSAGES]?.remove();
}

function disconnect() {
  end();
  fill(state, 'Disconnected.');
  go.focus();
}

function end() {
  const ended = session;
  session = null;
  ended?.client?.disconnect();
  ended?.frame.remove();

  go.textContent = 'Connect';
  leave.hidden = true;
}

/** @param {AbortSignal} signal */
async function suggest(signal) {
  const { body } = /** @type {{ body: { gateways: Gateway[] } }} */ (await cached('v1/gateways', signal));
  const urls = byKind(body.gateways).gateways.flatMap((gateway) => gateway.url ?? []);
  fill(
    known,
    urls.slice(0, MESSAGES).map((value) => h('option', { value })),
  );
  url.value ||= urls[0] ?? '';
}
