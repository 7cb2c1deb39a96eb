/** Command line of the suite. README.md has its options and the contract of the server. */
import { parseArgs } from 'node:util';
import { CASES, FAULTS, MINORITY, STEADY } from './cases/index.js';
import { cause, report } from './harness/report.js';
import { Testbed } from './harness/testbed.js';
import { LEASE_MS, STEADY_LEASE_MS } from './harness/time.js';
import { Trial } from './harness/trial.js';

const GROUPS = new Map([
  ['steady', [...STEADY.keys()]],
  ['minority', [...MINORITY.keys()]],
  ['faults', [...FAULTS.keys()]],
]);

const USAGE = `Usage: node run.js --program PATH --server COMMAND [--beside COMMAND] [GROUP|CASE...]
Groups: ${[...GROUPS.keys()].join(' ')}
Cases: ${[...CASES.keys()].join(' ')}`;

/** Failed cases after which the run ends, because each may wait for a whole deadline. */
const FAILURES_MAX = 3;

const { program, server, beside, names } = readArguments();
const stopsNodes = names.some((name) => MINORITY.has(name));
const cluster = { limitsMembers: names.includes('member-limit') };
const testbed = await Testbed.create(program, server, { poolCommand: beside, stopsNodes, cluster });
const hasPassed = await runAll(testbed, names).catch((error) => report('the cluster', error, testbed));
await testbed.close();
// Writes to a pipe are synchronous on Linux, so no output is lost.
process.exit(hasPassed ? 0 : 1);

function readArguments() {
  try {
    const { values, positionals } = parseArgs({
      options: {
        program: { type: 'string' },
        server: { type: 'string' },
        beside: { type: 'string' },
        help: { type: 'boolean' },
      },
      allowPositionals: true,
    });
    if (values.help) {
      console.log(USAGE);
      process.exit(0);
    }
    if (!values.program || !values.server) throw new Error('--program and --server are required');

    const chosen = positionals.flatMap((name) => GROUPS.get(name) ?? name);
    const unknown = chosen.find((name) => !CASES.has(name));
    if (unknown !== undefined) throw new Error(`there is no case ${unknown}`);

    const names = chosen.length > 0 ? chosen : [...GROUPS.values()].flat();
    return { program: values.program, server: values.server, beside: values.beside, names };
  } catch (error) {
    console.error(`${cause(error)}\n${USAGE}`);
    process.exit(1);
  }
}

/**
 * @param {Testbed} testbed
 * @param {string[]} names
 */
async function runAll(testbed, names) {
  await testbed.ready();
  let [passed, failed] = [0, 0];
  for (const name of names) {
    if (failed === FAILURES_MAX) console.log(`not run ${name}`);
    else if (await runCase(testbed, name)) passed++;
    else failed++;
  }
  console.log(`${passed} of ${names.length} cases passed in ${Math.round(performance.now() / 1000)} s`);
  return failed === 0;
}

/**
 * @param {Testbed} testbed
 * @param {string} name
 */
async function runCase(testbed, name) {
  const began = performance.now();
  await testbed.useLease(STEADY.has(name) ? STEADY_LEASE_MS : LEASE_MS);
  await testbed.reset();
  const trial = new Trial(testbed);
  try {
    await CASES.get(name)?.(trial);
    await trial.audit();
    const time = `${((performance.now() - began) / 1000).toFixed(1)} s`;
    console.log(`ok      ${name} (${[time, ...trial.notes].join('; ')})`);
    return true;
  } catch (error) {
    trial.end();
    const stall = await trial.stallBehind(error);
    console.log(`FAILED  ${name}${stall ? ` (the machine may be too busy: ${stall.message})` : ''}`);
    report(name, error, testbed);
    await testbed.retire();
    return false;
  } finally {
    trial.end();
    await trial.cleanUp();
  }
}
