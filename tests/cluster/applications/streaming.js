/** Streamed answer over both transports: a real loss, a reload, an outage, a drain and a kill. */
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

const note = async (/** @type {Page} */ page) => (await page.locator('#connection').textContent()) ?? '';
const gateway = async (/** @type {Page} */ page) => /gw-\d/.exec(await note(page))?.[0] ?? assert.fail('not connected');

/**
 * Text of a page, its marks with the length of the text before each, and its counters.
 * @param {Page} page
 */
const stateOf = (page) =>
  page.locator('#answer').evaluate((answer) => {
    const marks = [];
    let text = '';
    for (const node of [...answer.children].flatMap((block) => [...block.childNodes])) {
      if (node instanceof Text) text += node.data;
      else marks.push({ at: text.length, label: node.textContent ?? '' });
    }
    const counts = Object.fromEntries([...document.querySelectorAll('dd')].map(({ id, textContent }) => [id, textContent]));
    return { text, marks, counts };
  });

const shown = async (/** @type {Page} */ page) => (await stateOf(page)).text;

/**
 * Checks that a page has marked exactly these failures, and lost nothing.
 * @param {Page} page
 * @param {RegExp[]} expected
 */
async function hasSurvived(page, expected) {
  const { marks, counts } = await stateOf(page);
  assert.deepEqual([counts.lost, counts.repeated, counts.survived], ['0', '0', String(expected.length)]);
  assert.deepEqual(await page.locator('#failures li').allTextContents(), marks.map(({ label }) => label));
  expected.forEach((label, index) => assert.match(marks[index]?.label ?? '', label));
  assert.equal(await page.locator('#problem').textContent(), '');
}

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
      if (data.answer === this.answer) this.#text += data.text.replace('## ', '');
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
   * @param {number} sections
   */
  async function start(sections) {
    const former = stored.answer;
    await first.getByLabel('Sections').fill(String(sections));
    await Promise.all([first.waitForResponse(`${url}api/answer`), first.getByRole('button', { name: 'Start' }).click()]);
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
    }
  }

  await each((page, index) => page.goto(`${url}?transport=${TRANSPORTS[index]}`));
  await noted('Connected to');

  // This comes first, while the inbox is small. Beside other tests, a store without optimization
  // needs longer than its time limit to delete the thousands of words that the later steps leave.
  console.log('Words that are deleted during an outage count as lost');
  await start(200);
  const inbox = `${apis[0]}/v1/users/${stored.user}/messages`;
  let firstKept = 0;
  await network.outage(async () => {
    await each((page) => eventually(async () => assert.match(await note(page), /^Connecting/)));
    const { length } = await stored.read();
    await eventually(async () => assert((await stored.read()).length > length + STRETCH, 'the back end has stopped'));
    assert.equal((await fetch(inbox, { method: 'DELETE' })).status, 200);
    await eventually(async () => void (firstKept = (await (await fetch(`${inbox}?last=12000`)).json()).messages[0].data.index));
  });
  await each(async (page) => {
    await page.locator('mark.loss').waitFor();
    const { text, marks, counts } = await stateOf(page);
    const { at, label } = marks.at(-1) ?? assert.fail();
    const wordsIn = (/** @type {string} */ part) => part.trim().split(/\s+/).length;
    const lost = firstKept - wordsIn(text.slice(0, at));
    assert.deepEqual([label, counts.lost, counts.repeated], [`${lost} words lost`, String(lost), '0']);
    assert.equal(counts.words, wordsIn(text).toLocaleString('en'));
  });

  console.log('A reload');
  await start(200);
  await pagesGoOn();
  const beforeReload = await Promise.all(pages.map(shown));
  await each((page) => page.reload());
  // A new page goes through the former answer first.
  await each((page, index) => eventually(async () => assert((await shown(page)).startsWith(beforeReload[index] ?? ''))));
  await pagesGoOn();
  await each((page) => hasSurvived(page, [/^Reload gw-\d/]));
  await each(async (page, index) => {
    const { text, marks: [{ at } = assert.fail()] } = await stateOf(page);
    assert(at >= (beforeReload[index] ?? '').length && at < text.length, `the mark is at ${at}`);
  });

  console.log('An outage beyond the resume window');
  await network.outage(async () => {
    await each((page) => eventually(async () => assert.match(await note(page), /^Connecting/)));
    const { length } = await stored.read();
    await sleep(OUTAGE_MS);
    await eventually(async () => assert((await stored.read()).length > length + STRETCH, 'the back end has stopped'));
    await each((page) => page.locator('mark').getByText('Lost network reconnecting…').waitFor());
  });
  await pagesGoOn();
  await noted('Connected to');
  await each((page) => hasSurvived(page, [/^Reload/, /^Lost network gw-\d.*, \d+\.\d s$/]));

  console.log('A browser that goes offline, which need not close its socket');
  await profile.setOffline(true);
  await each((page) => page.locator('mark').getByText('Lost network reconnecting…').waitFor());
  await profile.setOffline(false);
  await pagesGoOn();
  await each((page) => hasSurvived(page, [/^Reload/, /^Lost network/, /^Lost network gw-\d/]));

  console.log('A new answer, a drain, and the kill of the gateway that both pages then have');
  await start(200);
  const drains = await Promise.all(pages.map(async (page) => ((await gateway(page)) === 'gw-1' ? [/^Drain gw-1 → gw-2/] : [])));
  await run(more.join(''));
  await each((page) => eventually(async () => assert.equal(await gateway(page), 'gw-2')));
  await pagesGoOn();
  kill('gw-2');
  await pagesGoOn();
  await noted('Connected to');
  await each((page, index) => hasSurvived(page, [...(drains[index] ?? []), /^Lost gateway gw-2 → gw-1/]));

  console.log('An answer that ends');
  await start(3);
  await each((page) => page.locator('#answer[aria-busy=false]').waitFor());
  const text = await stored.read();
  assert.deepEqual([await each(shown), text.match(/\d+/g)], [[text, text], ['1', '2', '3']]);
  await each((page) => hasSurvived(page, []));

  const stranger = await (await newProfile()).newPage();
  await stranger.goto(url);
  await eventually(async () => assert.match(await note(stranger), /by websocket$/));
  assert.equal(await shown(stranger), '');
});
