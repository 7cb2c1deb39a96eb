/** Sources of the adapters under test: those of this checkout, and those of the latest release. */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** Commit of 0.6.0. Its adapters have to work with today's cluster, and in one fleet with ours. */
const RELEASE = '2bae44e4';

/** Folder with `node` and `python`, and with their packages. */
export const CURRENT = fileURLToPath(new URL('../../..', import.meta.url));

/**
 * Variants of every framework, with their processes of the release. A `job` has no sockets.
 * @type {Record<string, string[]>}
 */
export const RELEASED_VARIANTS = { upgrading: ['b', 'c'], released: ['a', 'b', 'c', 'job'] };

/** Whether the history of the checkout has the release. */
export function hasRelease() {
  return spawnSync('git', ['cat-file', '-e', RELEASE], { cwd: process.env.PROJECT_ROOT }).status === 0;
}

/**
 * Variables that give a process its adapter.
 * @param {string} variant
 * @param {string} name of a server, or `job`
 * @param {string} folder for the released sources
 */
export function libraryVariables(variant, name, folder) {
  const isReleased = RELEASED_VARIANTS[variant]?.includes(name);
  const libraries = isReleased ? unpackRelease(join(folder, RELEASE)) : CURRENT;
  return { NODE_LIBRARY: join(libraries, 'node'), PYTHONPATH: join(libraries, 'python/src') };
}

/** @param {string} folder */
function unpackRelease(folder) {
  if (existsSync(folder)) return folder;

  const archive = `${folder}.tar`;
  const cwd = process.env.PROJECT_ROOT;
  execFileSync('git', ['archive', '--output', archive, `${RELEASE}:clients`, 'node', 'python'], { cwd });
  mkdirSync(folder);
  execFileSync('tar', ['-xf', archive], { cwd: folder });
  symlinkSync(join(CURRENT, '../node_modules'), join(folder, 'node/node_modules'));
  return folder;
}
