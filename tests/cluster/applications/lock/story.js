/** Lock of the guide through a reload, a link, a closed tab, a logout, a restart and a freeze. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Service } from 'switchboard-service';
import { eventually, inBrowser } from '../browser.js';
import { checkout, commandsOf, lineOf, processOf, settings, startCluster, terminal } from '../guide.js';
import { startSite } from './site.js';

/** @import { BrowserContext, Page } from 'playwright-core' */

/** Time that is far beyond the departure of a page, and well within the resume window. */
const SOON_MS = 20_000;

const secret = randomBytes(32).toString('hex');
writeFileSync(join(checkout, 'secret'), secret);
const site = await startSite(secret);
const { dev, ready } = await startCluster('prices', commandsOf('docs/guides/members.md')[0] ?? '', {
  SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE: 'secret',
});
const [steady = assert.fail('no gateway'), freezing = assert.fail('no second gateway')] = ready.gateways;
const service = new Service({ apis: `http://${steady.api}` });

async function startBackEnd() {
  const shell = terminal('exec node "$SCRIPT"', {
    SCRIPT: fileURLToPath(new URL('back-end.js', import.meta.url)),
    GUIDE: join(settings.project, 'docs/guides/members.md'),
    DATABASE: join(checkout, 'locks.json'),
    SWITCHBOARD_API: `http://${steady.api}`,
  });
  return { shell, url: await lineOf(shell, /^http:/) };
}

let backEnd = await startBackEnd();

/** @param {string} name of a function of the back end @param {unknown[]} values */
async function call(name, ...values) {
  const answer = await fetch(`${backEnd.url}/${name}`, { method: 'POST', body: JSON.stringify(values) });
  return answer.json();
}

/** Waits for a report, and removes it. @param {string} report */
async function reported(report) {
  await eventually(() => assert.ok(site.reports.includes(report), `${report}: ${site.reports.join()}`));
  site.reports = site.reports.filter((other) => other !== report);
}

/** @param {string} doc @param {string} cause */
async function released(doc, cause) {
  const since = performance.now();
  await eventually(async () => assert.equal(await call('holder', doc), null));

  const waitMs = Math.round(performance.now() - since);
  console.log(`The lock was free ${waitMs} ms after ${cause}.`);
  assert.ok(waitMs < SOON_MS + settings.leaseMs);
}

/** User with a browser profile and a transport. */
class User {
  /** @param {BrowserContext} profile @param {string} name @param {string} transport */
  constructor(profile, name, transport) {
    this.profile = profile;
    this.name = name;
    this.transport = transport;
  }

  async signIn() {
    site.signedIn.add(this.name);
    await this.profile.addCookies([{ name: 'user', value: this.name, url: site.url }]);
  }

  /** @param {string} doc @param {{ clients: string }} gateway */
  urlOf(doc, { clients }) {
    const { name, transport } = this;
    return `${site.url}/?${new URLSearchParams({ name, transport, doc, gateway: `ws://${clients}/ws` })}`;
  }

  /** Opens a document in a new tab, and takes its lock. @param {string} doc */
  async edit(doc, gateway = steady) {
    const page = await this.profile.newPage();
    await page.goto(this.urlOf(doc, gateway));
    await reported(`${this.name} has subscribed`);
    return { page, fence: await call('acquire', doc, this.name) };
  }

  /** Follows a link to another page of the document. @param {Page} page @param {string} doc */
  async followLink(page, doc) {
    await page.evaluate((url) => location.assign(url), this.urlOf(doc, freezing));
    await reported(`${this.name} has subscribed`);
  }
}

/** @param {Page} page @param {string} type */
const click = (page, type) => page.evaluate((type) => dispatchEvent(new Event(type)), type);

/** @param {User} holder @param {User} other */
async function reloadLinkAndClose(holder, other) {
  const doc = `doc:${holder.name}`;
  const { page, fence } = await holder.edit(doc);
  const waiting = await other.edit(doc);
  assert.equal(waiting.fence, null);

  // The browser keeps the old page until the new one begins, so the script is what loads slowly.
  site.loadMs = 2000;
  await page.reload();
  await reported(`${holder.name} has subscribed`);
  site.loadMs = 0;
  await holder.followLink(page, doc);
  assert.equal(await call('maySave', doc, fence), true);

  await click(page, 'close-document');
  await released(doc, `a release after a link, by ${holder.transport}`);
  assert.ok(Number(await call('acquire', doc, other.name)) > Number(fence));

  await waiting.page.close({ runBeforeUnload: true });
  await released(doc, `a closed tab, by ${other.transport}`);
  await page.close();
}

/** @param {User} user */
async function logOutAndGoBack(user) {
  const doc = `doc:secret-${user.name}`;
  const { page } = await user.edit(doc);
  await user.followLink(page, doc);

  site.signedIn.delete(user.name);
  await click(page, 'log-out');
  await released(doc, `a logout, by ${user.transport}`);

  await page.evaluate(() => history.back());
  await reported(`${user.name} is back from the cache`);
  await reported(`${user.name} has no token`);
  assert.equal((await service.user(user.name)).online, false);
  assert.deepEqual(site.reports, []);

  await page.close();
  await user.signIn();
}

/** @param {User} staying @param {User} leaving */
async function restartBackEnd(staying, leaving) {
  const kept = await staying.edit('doc:kept');
  const left = await leaving.edit('doc:left');
  backEnd.shell.kill('SIGKILL');
  await once(backEnd.shell, 'exit');

  await left.page.close({ runBeforeUnload: true });
  await eventually(async () => assert.deepEqual((await service.ruleTopics('docs')).topics, ['doc:kept']));
  backEnd = await startBackEnd();
  await released('doc:left', 'the restart of the back end');
  assert.equal(await call('maySave', 'doc:kept', kept.fence), true);
}

/** @param {User} frozen @param {User} next */
async function freezeGateway(frozen, next) {
  const stale = await frozen.edit('doc:frozen', freezing);
  process.kill(processOf(dev.pid, freezing), 'SIGSTOP');
  await released('doc:frozen', 'the freeze of a gateway');

  const { fence } = await next.edit('doc:frozen');
  assert.equal(await call('maySave', 'doc:frozen', stale.fence), false);
  assert.equal(await call('maySave', 'doc:frozen', fence), true);
}

await inBrowser(
  async (newProfile) => {
    const alice = new User(await newProfile(), 'alice', 'websocket');
    const bob = new User(await newProfile(), 'bob', 'sse');
    await Promise.all([alice.signIn(), bob.signIn()]);
    await eventually(async () => void (await service.ruleTopics('docs')));

    await reloadLinkAndClose(alice, bob);
    await reloadLinkAndClose(bob, alice);
    await logOutAndGoBack(alice);
    await logOutAndGoBack(bob);
    await restartBackEnd(alice, bob);
    await freezeGateway(alice, bob);
  },
  { withCache: true },
);
