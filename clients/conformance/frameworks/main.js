/** Command line of the suite for frameworks. README.md has its options. */
import { randomInt } from 'node:crypto';
import { existsSync, readdirSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { cause, report } from '../harness/report.js';
import { Testbed } from '../harness/testbed.js';
import { plan } from './engine/plan.js';
import { Runner } from './engine/runner.js';

const FRAMEWORKS = readdirSync(import.meta.dirname).filter((name) =>
  existsSync(`${import.meta.dirname}/${name}/index.js`),
);

const USAGE = `Usage: run --program PATH FRAMEWORK [transcripts|faults|CASE...]
           [--seed N] [--rounds N] [--only redis|VARIANT] [--show]
Frameworks: ${FRAMEWORKS.join(' ')}`;

const { program, framework, steps, show } = await readArguments().catch((error) => {
  console.error(`${cause(error)}\n${USAGE}`);
  process.exit(1);
});
const stopsNodes = steps.some(({ kind }) => kind === 'fault');
const testbed = await Testbed.create(program, framework.command, { stopsNodes });
const hasPassed = await new Runner(testbed, framework, show)
  .run(steps)
  .catch((error) => report('the cluster or a server', error, testbed));
await testbed.close();
// Writes to a pipe are synchronous on Linux, so no output is lost.
process.exit(hasPassed ? 0 : 1);

async function readArguments() {
  const { values, positionals } = parseArgs({
    options: {
      program: { type: 'string' },
      seed: { type: 'string', default: String(randomInt(1e9)) },
      rounds: { type: 'string', default: '3' },
      only: { type: 'string' },
      show: { type: 'boolean', default: false },
      help: { type: 'boolean' },
    },
    allowPositionals: true,
  });
  if (values.help) {
    console.log(USAGE);
    process.exit(0);
  }
  const [name, ...names] = positionals;
  if (!values.program || !name) throw new Error('--program and a framework are required');
  if (!FRAMEWORKS.includes(name)) throw new Error(`there is no framework ${name}`);
  if (!/^\d+$/.test(values.seed) || !/^[1-9]\d*$/.test(values.rounds))
    throw new Error('--seed takes a whole number, and --rounds one above 0');
  /** @type {import('./engine/framework.js').Framework} */
  const framework = (await import(`./${name}/index.js`)).default;
  const seeds = Array.from({ length: Number(values.rounds) }, (_, round) => Number(values.seed) + round);
  return { program: values.program, framework, steps: plan(framework, names, seeds, values.only), show: values.show };
}
