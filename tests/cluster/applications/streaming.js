/** Streamed answer over both transports: a reload, a long outage, a drain, a killed gateway. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually, inBrowser } from './browser.js';
import { followGuide, settings } from './guide.js';

/** @import { Page } from 'playwright-core' */

const TRANSPORTS = ['websocket', 'sse'];
/** Characters of about 25 pieces. */
const STRETCH = 150;
/** The long form has the default resume window. */
const [OUTAGE_MS, WINDOW] = settings.isLong ? [120_000, '30s'] : [3000, '1s'];

const { url, apis, network, more, run, kill } = await followGuide('streaming', { SWITCHBOARD_RESUME_WINDOW: WINDOW });

const shown = async (/** @type {Page} */ page) => (await page.locator('#answer').textContent()) ?? '';
const note = async (/** @type {Page} */ page) => (await page.locator('#notes li').last().textContent()) ?? '';
const gateway = async (/** @type {Page} */ page) => /gw-\d/.exec(await note(page))?.[0] ?? assert.fail('not connected');

/** Latest answer in the inbox of a user. */
class StoredAnswer {
  user = '';
  #query = 'last=1000';
  answer = 0;
  #text = '';

  async read() {
    const path = `v1/users/${this.user}/messages?${this.#query}`;
    const responses = apis.map((api) => fetch(`${api}/${path}`).then((response) => (response.ok ? response.json() : Promise.reject(response))));
    const { messages, position, more: hasMore } = await Promise.any(responses);
    for (const { data } of messages) {
      if (data.answer > this.answer) [this.answer, this.#text] = [data.answer, ''];
      if (data.answer === this.answer) this.#text += data.text;
    }
    this.#query = `since=${position}`;
    if (hasMore) await this.read();
    return this.#text;
  }
}

await inBrowser(async (newProfile) => {
  const [profile, stored] = [await newProfile(), new StoredAnswer()];
  const token = await (await profile.request.get(`${url}api/token`)).json();
  stored.user = JSON.parse(Buffer.from(token.split('.')[1], 'base64url').toString()).sub;
  const pages = await Promise.all(TRANSPORTS.map(() => profile.newPage()));
  const [first = assert.fail()] = pages;
  const each = (/** @type {(page: Page, index: number) => Promise<unknown>} */ act) => Promise.all(pages.map(act));
  const noted = (/** @type {string} */ words) =>
    each((page, index) => eventually(async () => assert.match(await note(page), RegExp(`^${words} gw-. by ${TRANSPORTS[index]}$`))));

  /**
   * Starts an answer, and waits until it has replaced the former one.
   * @param {number} sentences
   */
  async function start(sentences) {
    const former = stored.answer;
    await first.getByLabel('Sentences').fill(String(sentences));
    await Promise.all([first.waitForResponse(`${url}api/answer`), first.getByRole('button').click()]);
    await eventually(async () => {
      const [texts, text] = [await Promise.all(pages.map(shown)), await stored.read()];
      assert(stored.answer > former && texts.every((begun) => begun && text.startsWith(begun)), 'no new answer');
    });
  }

  /** Waits until the pages have the stored text and more, each word once and in order. */
  async function pagesGoOn() {
    const { length } = await stored.read();
    for (const page of pages) {
      await eventually(async () => assert((await shown(page)).length > length + STRETCH, 'the page has stopped'));
      const text = await shown(page);
      assert.equal(text, (await stored.read()).slice(0, text.length));
      const numbers = text.match(/\d+/g)?.map(Number) ?? [];
      assert.deepEqual(numbers, numbers.map((_, index) => index + 1));
      assert.doesNotMatch(await page.locator('#notes').innerText(), /missing/);
    }
  }

  await each((page, index) => page.goto(`${url}?transport=${TRANSPORTS[index]}`));
  await noted('Connected to');
  await start(1000);
  await pagesGoOn();

  console.log('A reload');
  await each((page) => page.reload());
  await pagesGoOn();

  console.log('An outage beyond the resume window');
  await network.outage(async () => {
    await each((page) => eventually(async () => assert.match(await note(page), /^Connecting/)));
    const { length } = await stored.read();
    await sleep(OUTAGE_MS);
    await eventually(async () => assert((await stored.read()).length > length + STRETCH, 'the back end has stopped'));
  });
  await pagesGoOn();
  await noted('Connected to');

  console.log('A new answer, a drain, and the kill of the gateway that both pages then have');
  await start(1000);
  await run(more.join(''));
  await each((page) => eventually(async () => assert.equal(await gateway(page), 'gw-2')));
  await pagesGoOn();
  kill('gw-2');
  await pagesGoOn();
  await noted('Connected to');

  console.log('An answer that ends');
  await start(3);
  await each((page) => page.locator('#answer[aria-busy=false]').waitFor());
  const text = await stored.read();
  assert.deepEqual([await each(shown), text.match(/\d+/g)], [[text, text], ['1', '2', '3']]);

  const stranger = await (await newProfile()).newPage();
  await stranger.goto(url);
  await eventually(async () => assert.match(await note(stranger), /by websocket$/));
  assert.equal(await shown(stranger), '');
});
