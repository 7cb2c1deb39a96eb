/** Description of this process for operators, in the handshake of a session stream. */
import { readFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { dirname, join, parse, resolve, sep } from 'node:path';

/** Written by `deploy/package/versions`, because a bundle has no manifest. */
const LIBRARY_VERSION = '0.7.0';

/** Characters of a name that are sent. A carrier keeps no more, and a proxy limits each header. */
const NAME_LENGTH_MAX = 128;

/** Names of scripts and folders that many programs have. */
const GENERIC = /^(app|bin|build|bundle|current|dist|index|lib|main|opt|out|root|server|src|srv|usr|var|www)$/;

/**
 * @param {unknown} application the setting
 * @returns {Record<string, string>}
 */
export function descriptionHeader(application) {
  const name = textOf(() => application) || textOf(configuredName) || textOf(programName);
  const fields = new URLSearchParams({
    application: name.slice(0, NAME_LENGTH_MAX),
    host: textOf(hostname),
    pid: `${process.pid}`,
    library: 'switchboard-node',
    version: LIBRARY_VERSION,
  });
  return { 'Switchboard-Server': `${fields}` };
}

/** Name for OpenTelemetry, or in pm2. */
function configuredName() {
  const { OTEL_SERVICE_NAME, pm_id: pm2Id, name } = process.env;
  return OTEL_SERVICE_NAME || (pm2Id && name);
}

function programName() {
  const script = resolve(process.argv[1] ?? 'index.js');
  // A launcher such as `next` belongs to the package that has installed it.
  const [outsideDependencies = script] = script.split(`${sep}node_modules${sep}`);
  return packageName(outsideDependencies) || scriptName(script);
}

/**
 * Name of the nearest package that has one.
 * @param {string} path
 * @returns {string}
 */
function packageName(path) {
  const name = textOf(() => JSON.parse(readFileSync(join(path, 'package.json'), 'utf8')).name);
  return name || dirname(path) === path ? name : packageName(dirname(path));
}

/**
 * Name of a script, or of its folder if that says more. A folder with digits may be one release's.
 * @param {string} script
 */
function scriptName(script) {
  const { dir, name } = parse(script);
  const folder = dir.split(sep).reverse().find((one) => !GENERIC.test(one)) ?? '';
  return GENERIC.test(name) && /^[\p{L}_ -]+$/u.test(folder) ? folder : name;
}

/**
 * Result of a function, or an empty text if it has none. A sandbox can refuse each of the sources.
 * @param {() => unknown} read
 */
function textOf(read) {
  try {
    const value = read();
    return typeof value === 'string' ? value : '';
  } catch {
    return '';
  }
}
