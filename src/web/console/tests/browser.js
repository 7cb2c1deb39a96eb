/**
 * Remote control of a browser for tests: reads one command per line, such as `["sees", "alice"]`,
 * and answers each with `{"value": …}` or `{"error": …}`.
 */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { createInterface } from 'node:readline';
import { chromium } from 'playwright-core';

const FLAGS = [
  '--no-sandbox',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  '--no-first-run',
  '--disable-quic',
  // No name is resolved, so the browser reaches only the processes of the test.
  '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*',
];

const [executablePath = '', limit = ''] = process.argv.slice(2);
const timeout = Number(limit);
const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core'), 'utf8');
const browser = await chromium.launch({ executablePath, args: FLAGS });

let page = await browser.newPage();
/** @type {string[]} */
let problems = [];

/** Errors of pages, except for answers of the API that report one. */
const isProblem = (/** @type {string} */ text) => !text.startsWith('Failed to load resource');

/** @type {Record<string, (...values: any[]) => Promise<unknown>>} */
const commands = {
  /** Opens a page in a new session: `light` or `dark`, and its width. */
  async open(url, colorScheme, width) {
    await page.context().close();
    const context = await browser.newContext({ colorScheme, viewport: { width, height: 800 } });
    context.setDefaultTimeout(timeout);
    page = await context.newPage();
    page.on('pageerror', (error) => problems.push(error.message));
    page.on('dialog', (dialog) => problems.push(`a dialog: ${dialog.message()}`));
    page.on('console', (message) => {
      if (message.type() === 'error' && isProblem(message.text())) {
        problems.push(message.text());
      }
    });
    await page.goto(url);
  },
  /** Goes to another page of the console. */
  go: (hash) => page.evaluate((hash) => void (location.hash = hash), hash),
  /** Waits until a text is visible. */
  sees: (text) => page.getByText(text).filter({ visible: true }).first().waitFor(),
  /** Waits until a text is gone. */
  misses: (text) => page.getByText(text).first().waitFor({ state: 'hidden' }),
  click: (role, name) => page.getByRole(role, { name, exact: true }).first().click(),
  fill: (label, text) => page.getByLabel(label, { exact: true }).first().fill(text),
  select: (label, option) => page.getByLabel(label, { exact: true }).selectOption(option),
  /** Values of all inputs that a selector finds. */
  values: (selector) =>
    page.locator(selector).evaluateAll((all) => all.map((one) => /** @type {HTMLInputElement} */ (one).value)),
  /** Opens all collapsed parts. */
  expand: () => page.locator('details').evaluateAll((all) => all.forEach((one) => one.toggleAttribute('open', true))),
  back: () => page.goBack().then(() => null),
  press: (key) => page.keyboard.press(key),
  type: (text) => page.keyboard.type(text),
  /** Starts to note every text that an element has. */
  record: (selector) =>
    page.evaluate((selector) => {
      const note = () => (document.body.dataset.seen += `${document.querySelector(selector)?.textContent ?? ''}\n`);
      document.body.dataset.seen = '';
      new MutationObserver(note).observe(document.body, { subtree: true, childList: true });
    }, selector),
  /** Texts that were noted, each once. */
  recorded: () => page.evaluate(() => [...new Set(document.body.dataset.seen?.split('\n'))].filter(Boolean)),
  /** Values of an attribute in all elements that a selector finds. */
  attributes: (selector, name) =>
    page.locator(selector).evaluateAll((all, name) => all.map((one) => one.getAttribute(name)), name),
  /** Texts of all elements that a selector finds. */
  texts: (selector) => page.locator(selector).allInnerTexts(),
  focused: () => page.evaluate(() => document.activeElement?.textContent || document.activeElement?.id),
  /** Columns by which the page is wider than the screen. */
  excess: () => page.evaluate(() => document.documentElement.scrollWidth - innerWidth),
  /** Height of the first element that a selector finds, in pixels. */
  height: (selector) =>
    page
      .locator(selector)
      .first()
      .evaluate((element) => element.getBoundingClientRect().height),
  /** Place and size of the last element that a selector finds. */
  lastBox: (selector) => page.locator(selector).last().boundingBox(),
  /** Part of an element that its children leave empty, in whole tens of percent. */
  uncovered: (selector) =>
    page.locator(selector).evaluate((element) => {
      const area = (/** @type {Element} */ one) => one.clientWidth * one.clientHeight;
      const covered = [...element.children].reduce((sum, child) => sum + area(child), 0);
      return 10 * Math.trunc(10 * (1 - covered / area(element))) || 0;
    }),
  /** Problems that axe-core finds, with an element for each. */
  async violations() {
    await page.evaluate(axe);
    const run = 'axe.run(document, { resultTypes: ["violations"] })';
    const { violations } = /** @type {{ violations: { id: string, nodes: { html: string }[] }[] }} */ (
      await page.evaluate(run)
    );
    return violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`);
  },
  /** Errors since the last call. */
  async problems() {
    const found = problems;
    problems = [];
    return found;
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  /** @type {[string, ...unknown[]]} */
  const [name, ...values] = JSON.parse(line);
  try {
    console.log(JSON.stringify({ value: (await commands[name]?.(...values)) ?? null }));
  } catch (error) {
    const shown = await page
      .locator('body')
      .innerText({ timeout: 1000 })
      .catch(() => '');
    console.log(
      JSON.stringify({ error: `${error instanceof Error ? error.message : error}\nThe page shows:\n${shown}` }),
    );
  }
}
await browser.close();
