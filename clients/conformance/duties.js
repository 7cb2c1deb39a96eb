/** Command line that checks the duties of an example. README.md has its contract. */
import { parseArgs } from 'node:util';
import { DUTIES } from './cases/duties.js';
import { Example } from './harness/example.js';
import { reserveNetwork } from './harness/network.js';
import { temporaryFolder } from './harness/process.js';
import { cause } from './harness/report.js';

const USAGE = `Usage: SWITCHBOARD_APIS=URL,URL node duties.js --server COMMAND [--path PATH] [--ocpp] [DUTY...]
Duties: ${[...DUTIES.keys()].join(' ')}`;

const { values, positionals } = parseArgs({
  options: { server: { type: 'string' }, path: { type: 'string' }, ocpp: { type: 'boolean' } },
  allowPositionals: true,
});
const apis = process.env.SWITCHBOARD_APIS?.split(',');
if (!apis || !values.server || !positionals.every((name) => DUTIES.has(name))) {
  console.error(USAGE);
  process.exit(1);
}

const settings = { apis, command: values.server, path: values.path ?? '/', isOcpp: values.ocpp ?? false };
const example = new Example(settings, await reserveNetwork(), temporaryFolder());

for (const name of positionals.length > 0 ? positionals : DUTIES.keys()) {
  const began = performance.now();
  try {
    await DUTIES.get(name)?.(example);
    console.log(`ok      ${name} (${((performance.now() - began) / 1000).toFixed(1)} s)`);
  } catch (error) {
    console.log(`FAILED  ${name}`);
    console.error(`${name}: ${cause(error)}\n${example.process.log.slice(-4000)}`);
    process.exitCode = 1;
    break;
  }
}

await example.stop();
process.exit();
