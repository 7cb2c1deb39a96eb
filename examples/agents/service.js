/** Service that gives each agent one job after the other until Ctrl-C, and then audits the runs. */
import { randomInt, randomUUID } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Service } from 'switchboard-service';
import { LEDGER, agents, apis } from './fleet.js';

/** `WAIT_MS` outlasts a reconnect. `TIMEOUT_MS` is the time for the job itself. */
const { WAIT_MS = '5000', TIMEOUT_MS = '10000' } = process.env;

/** Pause of an agent between two jobs. */
const REST_MS = 100;

const service = new Service({ apis });

/**
 * Jobs by what the service knows about them. `wrong` has those with an error or a foreign reply.
 * @type {Record<'answered' | 'notSent' | 'unknown' | 'wrong', string[]>}
 */
const jobs = { answered: [], notSent: [], unknown: [], wrong: [] };

/** Jobs without an answer, by reason. @type {Map<string, number>} */
const reasons = new Map();

let isStopping = false;
process.once('SIGINT', () => (isStopping = true));
const progress = setInterval(() => console.log(counts()), 1000);
await Promise.all(agents.map(keepBusy));
clearInterval(progress);
service.close();
audit();

/** @param {string} agent */
async function keepBusy(agent) {
  while (!isStopping) {
    const job = randomUUID();
    const workMs = randomInt(100, 500);
    const times = { waitMs: Number(WAIT_MS), timeoutMs: Number(TIMEOUT_MS) };
    const result = await service.call(agent, 'run', { job, workMs }, times);

    switch (result.outcome) {
      case 'reply':
        jobs[Object(result.reply).job === job ? 'answered' : 'wrong'].push(job);
        break;
      case 'error':
        console.error(`${agent}: ${result.error.code}: ${result.error.message}`);
        jobs.wrong.push(job);
        break;
      // A real service can give this job to another agent.
      case 'not_sent':
        jobs.notSent.push(job);
        break;
      // A real service asks the agent about this job before it repeats the job.
      case 'unknown':
        jobs.unknown.push(job);
    }

    if ('reason' in result) reasons.set(result.reason, (reasons.get(result.reason) ?? 0) + 1);
    await sleep(REST_MS);
  }
}

function counts() {
  const why = [...reasons].map(([reason, count]) => `${reason} ${count}`).join(', ');
  const line = `answered ${jobs.answered.length}, not sent ${jobs.notSent.length}, unknown ${jobs.unknown.length}`;
  return why ? `${line} (${why})` : line;
}

/** Compares the result of each call with what the agents have written down. */
function audit() {
  /** @type {Map<string, number>} */
  const runs = new Map();
  for (const job of existsSync(LEDGER) ? readFileSync(LEDGER, 'utf8').split('\n') : []) {
    runs.set(job, (runs.get(job) ?? 0) + 1);
  }

  const ran = (/** @type {string[]} */ some, times = 1) => some.filter((job) => (runs.get(job) ?? 0) >= times).length;
  const faults = {
    'answered, but never ran': jobs.answered.length - ran(jobs.answered),
    'not sent, but ran': ran(jobs.notSent),
    'wrong answer': jobs.wrong.length,
    'ran twice': ran(Object.values(jobs).flat(), 2),
  };

  console.log(`${counts()}\nunknown, and ran: ${ran(jobs.unknown)}`);
  for (const [fault, count] of Object.entries(faults)) console.log(`${fault}: ${count}`);
  process.exitCode = Object.values(faults).some(Boolean) ? 1 : 0;
}
