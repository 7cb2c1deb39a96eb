/** Duties of the examples in production, as `clients/conformance` checks them. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { promisify } from 'node:util';

const project = join(import.meta.dirname, '../../..');

/**
 * @param {string} server
 * @param {string[]} options
 */
async function check(server, ...options) {
  await promisify(execFile)('node', ['clients/conformance/duties.js', '--server', server, ...options], { cwd: project });
}

// The checks mostly wait, so two run side by side.
describe('an example does its duties', { concurrency: 2 }, () => {
  test('chat', () => check('node examples/own-servers/node/server.js'));

  test('OCPP', () => check('node examples/own-servers/ocpp/server.js', '--ocpp'));

  test('echo', () => check('node examples/node/server.js', '--path', '/ws'));
});
