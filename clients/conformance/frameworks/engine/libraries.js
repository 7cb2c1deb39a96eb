/** Sources of the adapters under test: those of this checkout, and those of the releases. */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** Commits of the releases that have adapters. */
const RELEASES = { '0.4.0': 'bd4421c0', '0.5.0': 'ce1cc71b' };

/** Folder with `node` and `python`, and with their packages. */
export const CURRENT = fileURLToPath(new URL('../../..', import.meta.url));

/** Processes with the released adapter in each kind of fleet. A `job` has no sockets. */
const FLEETS = { upgrading: ['b', 'c'], released: ['a', 'b', 'c', 'job'] };

/** Variants of every framework: each kind of fleet with each release. */
export const RELEASED_VARIANTS = Object.entries(RELEASES).flatMap(([release, commit]) =>
  Object.entries(FLEETS).map(([kind, processes]) => ({ name: `${kind}-${release}`, kind, release, commit, processes })),
);

/** Whether the history of the checkout has the releases. */
export function hasReleases() {
  const options = { cwd: process.env.PROJECT_ROOT };
  return Object.values(RELEASES).every((commit) => spawnSync('git', ['cat-file', '-e', commit], options).status === 0);
}

/**
 * Variables that give a process its adapter.
 * @param {string} variant
 * @param {string} name of a server, or `job`
 * @param {string} folder for the released sources
 */
export function libraryVariables(variant, name, folder) {
  const released = RELEASED_VARIANTS.find((one) => one.name === variant && one.processes.includes(name));
  const libraries = released ? unpackRelease(released.commit, join(folder, released.commit)) : CURRENT;
  return { NODE_LIBRARY: join(libraries, 'node'), PYTHONPATH: join(libraries, 'python/src') };
}

/**
 * @param {string} commit
 * @param {string} folder
 */
function unpackRelease(commit, folder) {
  if (existsSync(folder)) return folder;

  const archive = `${folder}.tar`;
  const cwd = process.env.PROJECT_ROOT;
  execFileSync('git', ['archive', '--output', archive, `${commit}:clients`, 'node', 'python'], { cwd });
  mkdirSync(folder);
  execFileSync('tar', ['-xf', archive], { cwd: folder });
  symlinkSync(join(CURRENT, '../node_modules'), join(folder, 'node/node_modules'));
  return folder;
}
