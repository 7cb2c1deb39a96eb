/** Unconfirmed messages through a silent network, a second tab, a reload and a killed leader. */
import assert from 'node:assert/strict';
import { eventually, inBrowser } from '../browser.js';
import { processOf, settings, startCluster } from '../guide.js';
import { Network } from '../network.js';
import { startSite } from './site.js';

/** @import { BrowserContext, Page } from 'playwright-core' */

const TRANSPORTS = ['websocket', 'sse'];

/** Time for a confirmation. The lease grows on a slow machine. */
const DELAY_S = Math.max(3, Math.ceil(settings.leaseMs / 1000));

const site = await startSite();
const start = `exec target/quick/switchboard dev --ports auto --directories 3 --lease ${settings.leaseMs}ms`;
const { dev, ready } = await startCluster('prices', start);
const [first = assert.fail('no gateway'), second = assert.fail('no second gateway')] = ready.gateways;

/** @param {string} method @param {string} path @param {object} [body] */
async function call(method, path, body) {
  const response = await fetch(`http://${first.api}/v1/${path}`, { method, body: JSON.stringify(body) });
  const answer = await response.json();
  assert.ok(response.ok, `${path}: ${JSON.stringify(answer)}`);
  return { ...answer, status: response.status };
}

/**
 * @param {string} user
 * @param {string} data
 * @returns {Promise<{ status: number, position: string }>}
 */
const notify = (user, data) => call('POST', `users/${user}/push`, { event: 'notice', data, store: true });

/** @param {string} user @param {number} count */
const hasUnconfirmed = (user, count) =>
  eventually(async () => assert.equal((await call('GET', `users/${user}/messages?last=0`)).unconfirmed, count));

/** Counts of the events about a user, by position. A webhook may repeat. @param {string} user */
function reportsOf(user) {
  const own = site.reports.filter((report) => report.user === user && report.type === 'inbox.unconfirmed');
  return Object.fromEntries(own.map(({ position, count }) => [position, count]));
}

/** @param {string} user @param {string} position @param {number} count */
const isReported = (user, position, count) => eventually(() => assert.equal(reportsOf(user)[position], count), DELAY_S * 1000);

/** @param {Page} page @param {string[]} notices */
const shows = (page, notices) => eventually(async () => assert.deepEqual(await page.locator('li').allTextContents(), notices));

/**
 * @param {BrowserContext} profile
 * @param {string} address of a gateway
 * @param {{ user: string, transport: string, manual?: string }} query
 */
async function openTab(profile, address, query) {
  const page = await profile.newPage();
  await page.goto(`${site.url}/?${new URLSearchParams({ ...query, gateway: `ws://${address}/ws` })}`);
  await page.getByText('connected', { exact: true }).waitFor();
  return page;
}

/** @param {BrowserContext} profile @param {string} transport */
async function loseNetwork(profile, transport) {
  const user = `alice-${transport}`;
  const network = new Network();
  const phone = await openTab(profile, await network.route(first.clients), { user, transport });
  await notify(user, 'received');
  await shows(phone, ['received']);
  await hasUnconfirmed(user, 0);

  network.fallSilent();
  const lost = await notify(user, 'lost');
  assert.equal(lost.status, 200, 'the gateway takes the message for delivered');
  await isReported(user, lost.position, 1);
  await shows(phone, ['received']);

  const tab = await openTab(profile, second.clients, { user, transport });
  await notify(user, 'live');
  await shows(tab, ['lost', 'live']);
  await hasUnconfirmed(user, 0);

  /** @type {{ messages: { at: string }[] }} */
  const { messages } = await call('GET', `users/${user}/messages?last=2`);
  const times = await tab.locator('li').evaluateAll((notices) => notices.map((notice) => notice.getAttribute('title')));
  assert.deepEqual(times, messages.map(({ at }) => at));

  // The event about a later message shows that the time of the received ones is over.
  const later = await notify(`absent-${transport}`, 'later');
  await isReported(`absent-${transport}`, later.position, 1);
  assert.deepEqual(reportsOf(user), { [lost.position]: 1 });
  await Promise.all([phone.close(), tab.close()]);
}

/** @param {BrowserContext} profile @param {string} transport */
async function confirmByClick(profile, transport) {
  const user = `bob-${transport}`;
  await notify(user, 'read');
  const unread = await notify(user, 'unread');
  const page = await openTab(profile, first.clients, { user, transport, manual: '' });
  await shows(page, ['read', 'unread']);
  await isReported(user, unread.position, 2);

  await page.getByText('read', { exact: true }).click();
  await hasUnconfirmed(user, 1);
  await page.reload();
  await shows(page, ['unread']);

  await page.getByText('unread').click();
  await hasUnconfirmed(user, 0);
  await page.close();
}

/** @param {BrowserContext} profile */
async function killLeader(profile) {
  const query = { user: 'carol', transport: 'websocket' };
  const network = new Network();
  await openTab(profile, await network.route(first.clients), query);
  const { leader } = await call('GET', 'cluster');
  const leaderProcess = processOf(dev.pid, ready.directories[leader - 1]);

  network.fallSilent();
  const lost = await notify(query.user, 'lost');
  process.kill(leaderProcess, 'SIGKILL');
  await isReported(query.user, lost.position, 1);

  await shows(await openTab(profile, second.clients, query), ['lost']);
  await hasUnconfirmed(query.user, 0);
}

await inBrowser(async (newProfile) => {
  await call('PUT', 'message-rules/notices', { users: ['*'], unconfirmed_after_s: DELAY_S });
  await call('POST', 'webhooks', { url: `${site.url}/webhook`, types: ['inbox.unconfirmed'] });
  await hasUnconfirmed('nobody', 0);

  const profile = await newProfile();
  for (const transport of TRANSPORTS) {
    await Promise.all([loseNetwork(profile, transport), confirmByClick(await newProfile(), transport)]);
  }
  await killLeader(profile);
});
