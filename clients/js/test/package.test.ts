/** Contents of the package: size, formats, and whether `dist/` is that of the source. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { gzipSync } from 'node:zlib';

import { createElement } from 'react';
import { renderToString } from 'react-dom/server';
import * as esModule from 'switchboard-client';
import * as esHooks from 'switchboard-client/react';

/** Largest size of the minified client. */
const BYTES_MAX = 36_864;
const GZIP_BYTES_MAX = 16_384;

/** Names and texts of all files in a folder. */
function files(folder: string): [string, string][] {
  const names = readdirSync(folder, { recursive: true, encoding: 'utf8' }).sort();
  const found = names.filter((name) => statSync(`${folder}/${name}`).isFile());
  return found.map((name) => [name, readFileSync(`${folder}/${name}`, 'utf8')]);
}

test('the client stays small', () => {
  for (const name of ['switchboard.js', 'switchboard.cjs']) {
    const { size } = statSync(`dist/${name}`);
    assert.ok(size <= BYTES_MAX, `${name} has ${String(size)} bytes`);
    assert.ok(gzipSync(readFileSync(`dist/${name}`)).length <= GZIP_BYTES_MAX);
  }
});

test('the committed build is that of the source', () => {
  execFileSync(process.execPath, ['build.js', 'target/dist'], { stdio: 'inherit' });
  assert.deepEqual(files('dist'), files('target/dist'), 'run npm run build, and commit dist/');
});

test('the package has its licence', () => {
  const report = execFileSync('npm', ['pack', '--dry-run', '--json', '--ignore-scripts'], { encoding: 'utf8' });
  assert.match(report, /"path": "LICENSE"/);
});

test('the package is an ES module and a CommonJS module', () => {
  const commonJs = createRequire(import.meta.url)('switchboard-client') as object;
  const names = ['HandlerError', 'Subscription', 'Switchboard', 'SwitchboardError'];
  assert.deepEqual([Object.keys(esModule), Object.keys(commonJs)], [names, names]);
});

test('the hooks of both formats render on a server, without a connection', () => {
  const commonJs = createRequire(import.meta.url)('switchboard-client/react') as typeof esHooks;
  for (const { SwitchboardProvider, useConnectionState, useSubscription } of [esHooks, commonJs]) {
    const client = new esModule.Switchboard('ws://one/ws');
    const Status = () => `${useConnectionState()} ${useSubscription('room').state}`;
    assert.equal(renderToString(createElement(SwitchboardProvider, { client }, createElement(Status))), 'disconnected subscribing');
    assert.throws(() => renderToString(createElement(Status)), /SwitchboardProvider/);
  }
});

test('a server renders with a relative URL, which only connect() needs to resolve', () => {
  const { SwitchboardProvider, useFollow, useStatus } = esHooks;
  const client = new esModule.Switchboard('/ws');
  const Friends = () => {
    useStatus('here');
    return `${String(useFollow(['bob']).size)} online`;
  };
  assert.equal(renderToString(createElement(SwitchboardProvider, { client }, createElement(Friends))), '0 online');
  assert.throws(() => { client.connect(); }, /relative gateway URL needs a web page/);
  assert.equal(client.state, 'disconnected');
});
