/** Secured cluster from `switchboard init`: three nodes, two gateways, and HAProxy before them. */
import assert from 'node:assert/strict';
import { eventually } from '../browser.js';
import { settings } from '../guide.js';
import * as manual from './manual.js';
import { Daemon, ip, read, run, write } from './shell.js';

const NODES = [ip(11), ip(12), ip(13)];
const GATEWAYS = { 'gw-1': ip(21), 'gw-2': ip(22) };

export const NODE_APIS = NODES.map((host) => `http://${host}:7100`);
export const CARRIER_APIS = Object.values(GATEWAYS).map((host) => `http://${host}:8100`);
export const BALANCER_API = `http://${ip(30)}:8080`;

/** @type {Map<string, Daemon>} */
const daemons = new Map();

export async function start() {
  const hosts = `--nodes ${NODES.join()} --gateways ${Object.values(GATEWAYS).join()}`;
  await run(`switchboard init --dir cluster ${hosts} --config-dir "$PWD/cluster" --state-dir "$PWD" > init.log`);

  const election = `--election=${settings.leaseMs / 10}ms-${settings.leaseMs / 5}ms`;
  for (const host of NODES) {
    const files = [`--config=cluster/${host}/directory.toml`, `--data-dir=data-${host}`];
    await replace(host, [settings.program, 'directory', ...files, election]);
  }
  await restartCarrier('gw-1');
  await restartCarrier('gw-2');
  await Promise.all([...NODE_APIS, ...CARRIER_APIS].map((api) => answers(`${api}/readyz`)));
}

/**
 * Returns as soon as the new process runs, as `systemctl restart` may.
 * @param {keyof typeof GATEWAYS} id
 */
export async function restartCarrier(id) {
  const flags = [`--config=cluster/${GATEWAYS[id]}/gateway.toml`, `--id=${id}`, `--lease=${settings.leaseMs}ms`];
  await replace(id, [settings.program, 'gateway', ...flags]);
}

export async function restartBalancer() {
  const configuration = manual.haproxy.replace('bind :80\n', 'bind :8000\n').replaceAll('bind :', `bind ${ip(30)}:`);
  write('haproxy.cfg', configuration);

  await replace('haproxy', ['haproxy', '-db', '-f', 'haproxy.cfg']);
  await answers(`${BALANCER_API}/readyz`);
}

/** Lines in the logs of both carriers. */
export const carrierLog = () => Object.keys(GATEWAYS).flatMap((id) => daemons.get(id)?.log.split('\n') ?? []);

/** Sum of each series over all processes, by its name with labels and without `switchboard_`. */
export async function metrics(apis = [...NODE_APIS, ...CARRIER_APIS]) {
  /** @type {Record<string, number>} */
  const sums = {};
  const headers = { Authorization: `Bearer ${read('cluster/metrics.key')}` };
  for (const api of apis) {
    const text = await (await fetch(`${api}/metrics`, { headers })).text();
    for (const [, series = '', value] of text.matchAll(/^switchboard_(.+) (\S+)$/gm)) {
      sums[series] = (sums[series] ?? 0) + Number(value);
    }
  }
  return sums;
}

/** @param {string} name @param {string[]} command */
async function replace(name, command) {
  await daemons.get(name)?.stop();
  daemons.set(name, new Daemon(name, command));
}

/** @param {string} url */
function answers(url) {
  return eventually(async () => {
    const response = await fetch(url);
    assert(response.ok, await response.text());
  });
}
