/** Blocks of code in the operator's manual, with the test's network in their addresses. */
import assert from 'node:assert/strict';
import { settings } from '../guide.js';
import { shipped } from './shell.js';

/**
 * Blocks of one section. Their number is checked, so that no new one goes untested.
 * @param {string} page @param {string} heading @param {string} language @param {number} count
 */
function blocks(page, heading, language, count) {
  const sections = shipped(`docs/operate/${page}.md`).split(/^##+ /m);
  const section = sections.find((text) => text.startsWith(`${heading}\n`)) ?? '';

  const found = [...section.matchAll(/^```(\w+)\n(.*?)^```$/gms)].filter((block) => block[1] === language);
  assert.equal(found.length, count, `blocks under "${heading}" in ${page}.md`);
  return found.map(([, , code = '']) => code.replaceAll('10.0.0.', `${settings.network}.`));
}

/** @param {string} heading @param {number} count */
const commands = (heading, count) => blocks('own-servers', heading, 'sh', count);

export const [lookAround = ''] = commands('What you see', 1);
export const [whereIsAlice = ''] = commands('Why a user gets no pushes', 1);
export const [checkDeploy = '', drainWorker = ''] = commands('Deploy', 2);
export const [createKey = '', revokeOldKey = ''] = commands('Rotate the key', 2);
export const [drainFirst = '', drainSecond = '', undrainSecond = ''] = commands('Restart the carriers', 3);
export const [haproxy = ''] = blocks('proxies', 'HAProxy', 'haproxy', 1);
