/** Real Prometheus with the shipped files and the targets and key of `init`, on a faster clock. */
import assert from 'node:assert/strict';
import { eventually } from '../browser.js';
import { Daemon, ip, run, shipped, write } from './shell.js';

/** Stand-in for a minute in the rules. Their shortest range must hold a worker's next attempt. */
const MINUTE_MS = 3000;

const ADDRESS = `${ip(40)}:9090`;

export async function start() {
  const rules = shipped('deploy/monitoring/alerts.yaml');
  write('alerts.yaml', rules.replace(/(?<=for: |\[|offset )\d+m\b/g, (time) => `${parseInt(time) * MINUTE_MS}ms`));
  write('prometheus.yaml', shipped('deploy/monitoring/prometheus.yaml').replaceAll('15s', '1s'));
  await run('install -D cluster/targets.yaml targets/chat.yaml && install -m 600 cluster/metrics.key .');

  const daemon = new Daemon('prometheus', [
    'prometheus',
    '--config.file=prometheus.yaml',
    '--storage.tsdb.path=tsdb',
    `--web.listen-address=${ADDRESS}`,
  ]);
  await eventually(async () => assert.equal((await query('up == 1')).length, 5, daemon.log));
}

/** Alerts that fire now. */
export const firing = () => alerts('ALERTS{alertstate="firing"}');

/** Alerts that have fired since a time. @param {number} sinceMs */
export const fired = (sinceMs) => alerts(`max_over_time(ALERTS{alertstate="firing"}[${Date.now() - sinceMs}ms])`);

/** Sorted names without their common prefix. @param {string} expression */
async function alerts(expression) {
  const series = await query(`group by (alertname) (${expression})`);
  return series.map(({ metric }) => metric.alertname.replace('Switchboard', '')).sort();
}

/** @param {string} expression */
async function query(expression) {
  const response = await fetch(`http://${ADDRESS}/api/v1/query?query=${encodeURIComponent(expression)}`);
  const body = await response.text();
  assert(response.ok, body);
  return /** @type {{ metric: { alertname: string } }[]} */ (JSON.parse(body).data.result);
}
