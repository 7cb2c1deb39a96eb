/** Streamed answer through a reload, a lost connection, a drain and a killed gateway. */
import assert from 'node:assert/strict';
import { eventually, inBrowser } from './browser.js';
import { followGuide } from './guide.js';

/** Characters of about 25 pieces. */
const STRETCH = 150;

const { url, network, more, run, kill } = await followGuide('streaming');

await inBrowser(async (newProfile) => {
  const page = await (await newProfile()).newPage();
  let loads = 0;
  page.on('request', (request) => {
    if (request.method() === 'GET' && request.url().endsWith('/api/answer')) loads += 1;
  });
  const shown = async () => (await page.locator('#answer').textContent()) ?? '';
  const note = async () => (await page.locator('#notes li').last().textContent()) ?? '';
  const notes = () => page.locator('#notes').innerText();
  const gateway = async () => (await notes()).match(/gw-\d/g)?.at(-1) ?? assert.fail('never connected');
  const noted = (/** @type {RegExp} */ pattern) => eventually(async () => assert.match(await note(), pattern));
  /** @returns {Promise<{ text: string, done: boolean }>} */
  const stored = async () => (await page.request.get(`${url}api/answer`)).json();

  /** @param {number} sentences */
  async function start(sentences) {
    await page.getByLabel('Sentences').fill(String(sentences));
    await Promise.all([page.waitForResponse(`${url}api/answer`), page.getByRole('button').click()]);
  }

  async function backEndGoesOn() {
    const { length } = (await stored()).text;
    await eventually(async () => assert((await stored()).text.length > length + STRETCH, 'the back end has stopped'));
  }

  /** Waits until the page has the text so far and more, and compares both texts. */
  async function pageGoesOn() {
    const { length } = (await stored()).text;
    await eventually(async () => assert((await shown()).length > length + STRETCH, 'the page has stopped'));
    const text = await shown();
    assert.equal(text, (await stored()).text.slice(0, text.length));
  }

  await Promise.all([page.waitForResponse(`${url}api/answer`), page.goto(url)]);
  await start(5000);
  await pageGoesOn();

  console.log('A reload, in which pushes overtake the loaded text');
  await page.route(`${url}api/answer`, async (route) => {
    const response = await route.fetch();
    await backEndGoesOn();
    await route.fulfill({ response });
  });
  await page.reload();
  await pageGoesOn();
  await page.unrouteAll({ behavior: 'wait' });

  console.log('A lost connection and a drain, without help from the back end');
  loads = 0;
  await network.outage(async () => {
    await noted(/^Connecting/);
    await backEndGoesOn();
  });
  await pageGoesOn();
  await noted(/^Resumed at/);
  const drained = await gateway();
  await run(more.join('').replaceAll('gw-1', drained));
  await eventually(async () => assert.notEqual(await gateway(), drained));
  await pageGoesOn();
  await noted(/^Resumed at/);
  assert.equal(loads, 0);

  console.log('A killed gateway, and a first request for the text that fails');
  await page.route(`${url}api/answer`, (route) => route.fulfill({ status: 502 }), { times: 1 });
  await network.outage(async () => {
    kill(await gateway());
    await backEndGoesOn();
  });
  await pageGoesOn();
  assert.match(await notes(), /Missed pieces/);
  assert(loads >= 2, `${loads} requests`);

  console.log('A new answer replaces the old one, and ends');
  await start(3);
  await page.locator('#answer[aria-busy=false]').waitFor();
  assert.equal(await shown(), (await stored()).text);
  assert.deepEqual((await shown()).match(/\d+/g), ['1', '2', '3']);
  assert.equal(await (await (await newProfile()).request.get(`${url}api/answer`)).json(), null, 'another visitor');
});
