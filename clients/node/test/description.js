/** Name of the application, and the adapter as operators see it. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { descriptionHeader } from '../src/registry/description.js';
import { adapterOf, connect, openReadyServer } from './socket-io-testbed.js';
import { LIMIT, apis, eventually } from './testbed.js';

/**
 * Description of a process with this script and these variables.
 * @param {string} script
 * @param {Record<string, string>} [variables]
 * @param {unknown} [application]
 */
function described(script, variables = {}, application = undefined) {
  const { argv, env } = process;
  Object.assign(process, { argv: ['node', script], env: variables });
  const header = descriptionHeader(application)['Switchboard-Server'];
  Object.assign(process, { argv, env });
  return Object.fromEntries(new URLSearchParams(header));
}

test('the default name is that of the package or the script', (t) => {
  const root = mkdtempSync(join(tmpdir(), 'switchboard-description-'));
  t.after(() => rmSync(root, { recursive: true }));
  const manifests = { '': '{"name":"shop"}', dist: '{}', broken: '{', 'node_modules/next': '{"name":"next"}' };

  for (const [folder, text] of Object.entries(manifests)) {
    mkdirSync(join(root, folder), { recursive: true });
    writeFileSync(join(root, folder, 'package.json'), text);
    assert.equal(described(join(root, folder, 'start.js')).application, 'shop');
  }

  assert.equal(described('/absent/chat/dist/index.js').application, 'chat');
  assert.equal(described('/absent/release-17/server.js').application, 'server');
  assert.equal(described('/$bunfs/root/chat').application, 'chat');
});

test('the setting precedes the variables, and these precede the guess', () => {
  const pm2 = { pm_id: '0', name: 'managed' };
  const traced = { ...pm2, OTEL_SERVICE_NAME: 'traced' };

  assert.equal(described('/chat.js', { name: 'other' }).application, 'chat');
  assert.equal(described('/chat.js', pm2).application, 'managed');
  assert.equal(described('/chat.js', traced, {}).application, 'traced');
  assert.equal(described('/chat.js', traced, 'a&\n\ud800').application, 'a&\n\ufffd');
});

test('the version is that of the package', () => {
  const { version } = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8'));
  assert.equal(described('/chat.js').version, version);
});

test('an adapter has its name, takes any room, and ends as closed', LIMIT, async (t) => {
  const application = randomUUID();
  const { io, url, log } = await openReadyServer(t, { application });
  await connect(t, url, { user: randomUUID(), rooms: ['t:*'] });
  assert.doesNotMatch(log.join(), /no pattern/);

  const epoch = adapterOf(io).status().session?.slice('s-'.length);
  await io.close();
  await eventually(async () => {
    const response = await fetch(`${apis[0]}/v1/servers?epoch=${epoch}`);
    const [end] = /** @type {any} */ (await response.json()).ended;
    assert.deepEqual([end?.application, end?.cause], [application, 'closed']);
  });
});
