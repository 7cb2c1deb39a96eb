/**
 * Uses the playground like a visitor, in a headless browser.
 *
 * `node drive.js PAGE BROWSER TIMEOUT_MS [FOLDER]` ends with status 0 if everything works. With a
 * folder it saves screenshots there.
 */

import assert from 'node:assert/strict';
import { createServer } from 'node:http';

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
const page = await browser.newPage({ viewport: { width: 1280, height: 860 } });
page.setDefaultTimeout(timeout);

/** Errors and violations of the security policy. @type {string[]} */
const errors = [];
page.on('pageerror', (error) => errors.push(String(error)));
page.on('console', (message) => {
  // A browser reports each refused WebSocket. The client then tries the next gateway.
  if (message.type() === 'error' && !message.text().startsWith('WebSocket connection to')) errors.push(message.text());
});

/** @param {string} name */
async function picture(name) {
  if (screenshots) await page.screenshot({ path: `${screenshots}/${name}.png`, fullPage: true });
}

/**
 * Presses a button of a gateway with the keyboard.
 * @param {string} gateway
 * @param {string} button
 */
async function press(gateway, button) {
  await page.getByRole('button', { name: `${button} ${gateway}` }).press('Enter');
}

/**
 * Waits until an element shows this text.
 * @param {string} selector
 * @param {string | RegExp} text
 */
async function shows(selector, text) {
  await page.locator(selector, { hasText: text }).first().waitFor();
}

/**
 * Waits until both users are on this gateway, and the directory lists nobody elsewhere.
 * @param {string} gateway
 */
async function bothOn(gateway) {
  await shows('#alice .pill', `on ${gateway}`);
  await shows('#bob .pill', `on ${gateway}`);
  await page.waitForFunction((expected) => {
    const rows = [...document.querySelectorAll('#directory tr:not(.dead, .note)')];
    return rows.length === 2 && rows.every((row) => row.lastElementChild?.textContent === expected);
  }, gateway);
}

/** Ends the action on a gateway, and waits until it takes clients. @param {string} gateway */
async function startAgain(gateway) {
  await press(gateway, 'Start');
  await shows(`#gateway-${gateway} .pill`, 'running');
}

await page.goto(url);
await shows('#alice .pill', 'on gw-1');
await shows('#bob .pill', 'on gw-2');
await shows('#alice .presence', 'Bob is online');

const text = '<img src=x onerror=alert(1)> & "hello"';
await page.getByLabel('Message from Alice').fill(text);
await page.keyboard.press('Enter');
await shows('#bob .theirs', text);
await shows('#alice .ours', 'delivered through gw-2');
await picture('healthy');

await press('gw-1', 'Kill');
await shows('#story', /The directory noticed: the entry of Alice left every lookup/);
await shows('#story', 'Alice is back, on gw-2.');
await bothOn('gw-2');
await shows('#directory .note', 'a registry with a timeout of 30 s lists it until');
await picture('killed');
await startAgain('gw-1');

const arrived = async () => Number.parseInt((await page.locator('#traffic').textContent()) ?? '', 10);
const before = await arrived();
await press('gw-2', 'Drain');
await bothOn('gw-1');
await shows('#story', /\d+ messages arrived during the move, none was lost/);
assert.ok((await arrived()) > before, 'messages flow');
await picture('drained');
await startAgain('gw-2');

await press('gw-1', 'Freeze');
await shows('#gateway-gw-1 .pill', 'frozen');
await shows('#story', /The lease ran out: the entries of Alice and Bob left every lookup/);
await bothOn('gw-2');
await picture('frozen');
await startAgain('gw-1');
await bothOn('gw-2');
await shows('#traffic', ', 0 lost');

if (screenshots) {
  await page.emulateMedia({ colorScheme: 'dark' });
  await picture('dark');
  await page.setViewportSize({ width: 390, height: 844 });
  await picture('phone');
}

// Another page tries to press a button.
const other = createServer((_, response) => {
  response.setHeader('Content-Type', 'text/html').end('<!doctype html><link rel="icon" href="data:,">');
});
await new Promise((resolve) => {
  other.listen(0, '127.0.0.1', () => {
    resolve(undefined);
  });
});
const address = other.address();
assert.ok(address && typeof address === 'object');
const foreign = await browser.newPage();
await foreign.goto(`http://127.0.0.1:${String(address.port)}/`);
const attempts = await foreign.evaluate(async (target) => {
  /** @param {RequestInit} options */
  const attempt = async (options) => {
    const response = await fetch(target, { method: 'POST', body: '{}', ...options }).catch(() => undefined);
    return response?.ok ?? false;
  };
  return [await attempt({}), await attempt({ headers: { 'Content-Type': 'application/json' } })];
}, `${url}gateways/gw-2/kill`);
assert.deepEqual(attempts, [false, false]);
await bothOn('gw-2');
other.close();

assert.deepEqual(errors, []);
await browser.close();
