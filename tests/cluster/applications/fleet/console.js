/** The console in Chromium. One tab stays on the overview, as on an operator's second screen. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { eventually } from '../browser.js';
import { API, read } from './shell.js';

/** @import { BrowserContext, Page } from 'playwright-core' */

const { SWITCHBOARD_TEST_SCREENSHOTS } = process.env;

export class Console {
  #overview;
  #details;
  #screenshots = 0;

  /** @param {Page} overview @param {Page} details */
  constructor(overview, details) {
    this.#overview = overview;
    this.#details = details;
  }

  /** @param {() => Promise<BrowserContext>} newProfile */
  static async open(newProfile) {
    return new Console(await signIn(await newProfile()), await signIn(await newProfile()));
  }

  /** Headline, and the titles of the findings about servers. */
  async verdict() {
    const [headline = '', ...titles] = await this.#overview.locator('.verdict, [data-kind] h2').allTextContents();
    return { headline: withoutSign(headline), titles: titles.map(withoutSign) };
  }

  /** Numbers on the tiles, and of the rows in the tables. */
  async totals() {
    const tiles = await this.#overview.locator('.totals:not(.rates) > div').allTextContents();
    const tile = (/** @type {string} */ title) =>
      Number(tiles.find((text) => text.startsWith(title))?.slice(title.length) ?? 0);
    const rows = (/** @type {string} */ name) =>
      this.#overview.getByRole('table', { name, exact: true }).locator('tbody tr');

    return {
      online: tile('Users online'),
      servers: tile('Your servers'),
      gateways: tile('Gateways'),
      gatewayRows: await rows('Gateways').count(),
      chatRows: await rows('Applications').filter({ hasText: 'chat' }).count(),
    };
  }

  /**
   * Opens a page in the second tab, and waits for texts.
   * @param {string} path @param {...RegExp} patterns
   */
  async shows(path, ...patterns) {
    await this.#details.goto(`${API}/#/${path}`);
    await eventually(async () => {
      const text = await this.#details.locator('main').innerText();
      for (const pattern of patterns) assert.match(text, pattern);
    });
    await this.screenshot(path, this.#details);

    // The next call must not find these texts.
    await this.#details.goto('about:blank');
  }

  /** @param {string} subject */
  async screenshot(subject, page = this.#overview) {
    if (!SWITCHBOARD_TEST_SCREENSHOTS) return;

    this.#screenshots += 1;
    const name = `fleet ${String(this.#screenshots).padStart(2, '0')} ${subject}`.replace(/\W+/g, '-');
    await page.screenshot({ path: join(SWITCHBOARD_TEST_SCREENSHOTS, `${name}.png`), fullPage: true });
  }
}

/** @param {string} text of a mark */
const withoutSign = (text) => text.replace(/^[✓!✕]/, '');

/** @param {BrowserContext} profile */
async function signIn(profile) {
  const page = await profile.newPage();
  await page.goto(API);
  await page.getByLabel('Key', { exact: true }).fill(read('cluster/first.key'));
  await page.getByRole('button', { name: 'Sign in' }).click();
  await page.locator('.verdict').waitFor();
  return page;
}
