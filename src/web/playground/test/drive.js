/**
 * Uses the playground like a visitor, in a headless browser.
 *
 * `node drive.js PAGE BROWSER TIMEOUT_MS [FOLDER]` ends with status 0 if everything works, and
 * prints the text of the page otherwise. With a folder it saves screenshots there.
 *
 * The machine may pause anywhere. So each step waits for a state that lasts, and takes the places
 * of users and leader from the page.
 */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { setTimeout } from 'node:timers/promises';

import { chromium } from 'playwright-core';

const [url = '', browserPath = '', timeoutText = '', screenshots] = process.argv.slice(2);
const timeout = Number(timeoutText);

const browser = await chromium.launch({
  executablePath: browserPath,
  args: [
    '--no-sandbox',
    '--disable-background-networking',
    '--disable-component-update',
    '--disable-sync',
    '--no-first-run',
    '--disable-quic',
  ],
});
const page = await browser.newPage({ viewport: { width: 1366, height: 768 } });
page.setDefaultTimeout(timeout);

/** Errors and violations of the security policy. @type {string[]} */
const errors = [];
page.on('pageerror', (error) => errors.push(String(error)));
page.on('console', (message) => {
  // A browser reports each refused WebSocket. The client then tries the next gateway.
  if (message.type() === 'error' && !message.text().startsWith('WebSocket connection to')) errors.push(message.text());
});

/** Latest experiment of the story. */
const LATEST = '#story section:last-child';

/** @param {string} name */
async function picture(name) {
  if (!screenshots) return;
  for (const colorScheme of /** @type {const} */ (['dark', 'light'])) {
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${screenshots}/${name}-${colorScheme}.png`, fullPage: true });
  }
}

/**
 * Waits until an element shows this text.
 * @param {string} selector
 * @param {string | RegExp} text
 */
async function shows(selector, text) {
  await page.locator(selector, { hasText: text }).first().waitFor();
}

/** Presses a button as soon as it works, in one step with that check. @param {string} name */
async function press(name) {
  await page.waitForFunction((label) => {
    const button = document.querySelector(`button[aria-label="${label}"][aria-disabled=false]`);
    return button?.dispatchEvent(new MouseEvent('click'));
  }, name);
}

/**
 * Waits until the table lists both chats where they are, and returns the gateway of Alice.
 * @param {string} [shunned] gateway that neither uses; without one, they use different gateways
 */
async function settled(shunned) {
  const found = await page.waitForFunction((without) => {
    const table = [...document.querySelectorAll('#connections tr')];
    const [alice, bob] = ['alice', 'bob'].map((user) => {
      const gateway = /^on (.*)/.exec(document.querySelector(`#${user} .pill`)?.textContent ?? '')?.[1];
      const rows = table.filter((row) => row.firstChild?.textContent === user);
      return rows.length && rows.every((row) => row.lastChild?.textContent === gateway) ? gateway : undefined;
    });
    return alice && bob && (without ? alice !== without && bob !== without : alice !== bob) ? alice : '';
  }, shunned);
  return found.jsonValue();
}

/**
 * Writes a message, and waits for its arrival.
 * @param {string} from
 * @param {string} to
 * @param {string} text
 */
async function write(from, to, text) {
  await page.getByLabel(`Message from ${from}`).fill(text);
  await page.keyboard.press('Enter');
  await shows(`#${to} .theirs`, text);
}

/** Asserts that these elements are in the window. @param {string[]} selectors */
async function assertOnScreen(...selectors) {
  const outside = await page.evaluate((all) => {
    const fits = (/** @type {Element} */ element) => {
      const { top, bottom, right } = element.getBoundingClientRect();
      return top >= 0 && bottom <= innerHeight && right <= innerWidth;
    };
    scrollTo(0, 0);
    return all.filter((selector) => ![document.querySelector(selector)].every((found) => found && fits(found)));
  }, selectors);
  assert.deepEqual(outside, []);
}

/** Asserts that the chats show the messages that the counter adds up. */
async function assertChatsShowTheCounter() {
  const { total, counts, squares } = await page.evaluate(() => ({
    total: Number(document.querySelector('#arrived')?.textContent),
    counts: [...document.querySelectorAll('.chat .count')].map(({ textContent }) => Number(/\d+/.exec(textContent))),
    squares: [...document.querySelectorAll('.strip')].map((strip) => strip.querySelectorAll('.arrived').length),
  }));
  assert.equal(
    counts.reduce((sum, count) => sum + count, 0),
    total,
  );
  assert.deepEqual(
    squares.map((shown, i) => shown >= Math.min(counts[i] ?? Infinity, 100)),
    [true, true],
  );
}

async function chat() {
  await page.goto(url);
  await settled();
  await shows('#alice .presence', 'Bob is online');
  assert.match(await page.locator('#alice header').innerText(), /^Alice’s chat\s+on gw-\d$/);
  await shows('#bob .theirs', 'Hi Bob');
  await shows('#alice .theirs', 'Kill a gateway and see.');
  await write('Alice', 'bob', screenshots ? 'Here goes mine.' : '<img src=x onerror=alert(1)> & "héllo"');
  await shows('#alice .ours', /delivered through gw-\d|did not confirm|waits for Bob/);
  await shows('#arrived', /\d\d/);
  await shows('#undelivered', /^0$/);
  await assertChatsShowTheCounter();
  await picture('healthy');
}

/**
 * Presses a button of Alice's gateway, and waits until nobody is there. Returns that gateway.
 * @param {string} button
 * @param {string} condition
 */
async function breakGateway(button, condition) {
  const gateway = await settled();
  await press(`${button} ${gateway}`);
  await shows(`#gateway-${gateway} .pill`, condition);
  await shows(LATEST, `${gateway} is ${condition}`);
  await settled(gateway);
  return gateway;
}

/** Ends the action on a gateway, and waits until the chats are spread. @param {string} gateway */
async function repair(gateway) {
  // A frozen gateway may have woken up by itself, which disables the button.
  await page.getByRole('button', { name: `Start ${gateway}` }).press('Enter');
  await settled();
}

async function kill() {
  const gateway = await breakGateway('Kill', 'killed');
  await shows(LATEST, /Lookups no longer find \w+/);
  await shows('#removed', 'A registry with a 30 s timeout');
  await shows(LATEST, /is back, on gw-\d\. The library reports that pushes may be missing.*Messages meanwhile/);
  await shows('.chat .event', /Reconnected to gw-\d, with a possible gap/);
  if (screenshots) await write('Alice', 'bob', 'Still here.');
  await picture('killed');
  await repair(gateway);
  await shows(LATEST, /The page moves Bob|is back, on|has resumed on/);
}

async function drain() {
  const gateway = await breakGateway('Drain', 'drained');
  await shows(LATEST, /(has resumed|is back,) on gw-\d.*: [1-9]\d*\sarrived, 0\sundelivered, 0\slost/);
  await repair(gateway);
}

async function freeze() {
  const gateway = await breakGateway('Freeze', 'frozen');
  await shows(LATEST, 'The lease runs out');
  await shows(LATEST, /is back, on gw-\d/);
  await picture('frozen');
  await repair(gateway);
}

/** Kills the leader. Returns its name. */
async function killLeader() {
  const name = await page.locator('article:has([data-state=leader]) h3').innerText();
  await press(`Kill ${name}`);
  await shows(LATEST, new RegExp(`^${name}\\b.* is killed`, 'i'));
  await shows(`#${name.replace(' ', '-')} .pill`, 'killed');
  return name;
}

async function loseNodes() {
  const first = await killLeader();
  // A pause can cause an election just before the kill, which then hits a follower.
  await shows(LATEST, /(the leader.*The others elect node \d, in term|^Node \d is killed).*Lookups go on/);
  await picture('elected');
  await killLeader();
  await shows(LATEST, /, no majority.*Lookups answer 50\d/);
  await shows(LATEST, 'Their answers say "stale":true');
  await shows('#lookup', 'Unknown');
  await picture('no-majority');
  await press(`Start ${first}`);
  await shows(LATEST, 'Lookups are exact again');
  await shows(LATEST, 'has caught up');
  await shows('#lookup', /this page asks for Carol, a user without a chat: Offline\. The answer is exact/);
}

async function lookAround() {
  await settled();
  await shows('#lost', /^0$/);
  await assertOnScreen('#lost', '#connections', '#nodes', '#bob form');
  const target = (await page.getByRole('link', { name: 'Console' }).getAttribute('href')) ?? '';
  assert.match(await (await fetch(target)).text(), /console\/app\.js/);
  await page.setViewportSize({ width: 390, height: 844 });
  await assertOnScreen('#gateways', '#story');
  await picture('phone');
}

/** Lets another page try to press a button. */
async function pressFromElsewhere() {
  const other = createServer((_, response) => {
    response.setHeader('Content-Type', 'text/html').end('<!doctype html><link rel="icon" href="data:,">');
  });
  await once(other.listen(0, '127.0.0.1'), 'listening');
  const address = other.address();
  assert.ok(address && typeof address === 'object');
  const foreign = await browser.newPage();
  await foreign.goto(`http://127.0.0.1:${String(address.port)}/`, { timeout });
  const attempts = await foreign.evaluate(async (target) => {
    /** @param {RequestInit} options */
    const attempt = async (options) => {
      const response = await fetch(target, { method: 'POST', body: '{}', ...options }).catch(() => undefined);
      return response?.ok ?? false;
    };
    return [await attempt({}), await attempt({ headers: { 'Content-Type': 'application/json' } })];
  }, `${url}gateways/gw-2/kill`);
  assert.deepEqual(attempts, [false, false]);
  await settled();
  await shows('#gateway-gw-2 .pill', 'running');
}

async function visit() {
  for (const step of [chat, kill, drain, freeze, loseNodes, lookAround, pressFromElsewhere]) {
    console.log(`${(performance.now() / 1000).toFixed(1)} s: ${step.name}`);
    await step();
  }
  assert.deepEqual(errors, []);
}

try {
  await Promise.race([visit(), setTimeout(4 * timeout).then(() => assert.fail('the visit takes too long'))]);
} catch (error) {
  process.exitCode = 1;
  console.error(error, '\nErrors of the page:', errors);
  console.error(`Text of the page:\n${await page.locator('body').innerText()}`);
} finally {
  await browser.close();
  process.exit();
}
