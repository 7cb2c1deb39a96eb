/** Run of the planned steps, on one fleet at a time. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { report } from '../../harness/report.js';
import { LEASE_MS } from '../../harness/time.js';
import { Fleet, REFERENCE } from './fleet.js';
import { Transcript } from './transcript.js';

/**
 * @import { Testbed } from '../../harness/testbed.js'
 * @import { Framework } from './framework.js'
 * @import { Step } from './plan.js'
 */

/** Failed steps after which the run ends, because each may wait for a whole deadline. */
const FAILURES_MAX = 3;

/** Lease of the servers without faults. It outlasts the stalls of a busy machine. */
const LEASE_MAX_MS = 60_000;

export class Runner {
  #testbed;
  #framework;
  #showsTranscripts;
  /** @type {Fleet | undefined} */
  #fleet;
  /** Transcripts on Redis by the titles of their cases. @type {Map<string, Transcript>} */
  #references = new Map();

  /**
   * @param {Testbed} testbed
   * @param {Framework} framework
   * @param {boolean} showsTranscripts
   */
  constructor(testbed, framework, showsTranscripts) {
    this.#testbed = testbed;
    this.#framework = framework;
    this.#showsTranscripts = showsTranscripts;
  }

  /**
   * @param {Step[]} steps
   * @returns {Promise<boolean>} whether all have passed
   */
  async run(steps) {
    await this.#testbed.ready();
    let [passed, failed] = [0, 0];
    for (const step of steps) {
      const lacksReference = step.kind === 'script' && step.variant !== REFERENCE && !this.#references.has(title(step));
      if (failed === FAILURES_MAX || lacksReference) console.log(`not run ${step.variant}: ${title(step)}`);
      else if (await this.#attempt(step)) passed++;
      else failed++;
    }
    console.log(`${passed} of ${steps.length} cases passed in ${Math.round(performance.now() / 1000)} s`);
    return failed === 0;
  }

  /**
   * @param {Step} step
   * @returns {Promise<boolean>}
   */
  async #attempt(step) {
    const name = `${step.variant}: ${title(step)}`;
    const leaseMs = step.kind === 'fault' ? LEASE_MS : LEASE_MAX_MS;
    if (this.#fleet?.variant !== step.variant || this.#fleet.variables.LEASE_MS !== String(leaseMs)) await this.#retire();
    await this.#testbed.reset();
    const fleet = (this.#fleet ??= await Fleet.start(this.#testbed, this.#framework, step.variant, leaseMs));
    await fleet.begin(createHash('sha256').update(title(step)).digest('hex').slice(0, 8));
    const [began, transcript] = [performance.now(), new Transcript()];
    try {
      await step.run(fleet, transcript).finally(() => fleet.end());
      if (step.kind === 'script') this.#judge(step, transcript, fleet);
      const time = `${((performance.now() - began) / 1000).toFixed(1)} s`;
      console.log(`ok      ${name} (${[time, ...fleet.notes].join('; ')})`);
      return true;
    } catch (error) {
      console.log(`FAILED  ${name}`);
      report(name, error, this.#testbed);
      await this.#retire();
      return false;
    } finally {
      if (this.#showsTranscripts && step.kind === 'script') console.log(String(transcript));
    }
  }

  /**
   * @param {Step} step
   * @param {Transcript} transcript
   * @param {Fleet} fleet
   */
  #judge(step, transcript, fleet) {
    assert(transcript.steps.length > 0, 'the transcript is empty');
    for (const server of fleet.servers) server.process.assertRuns();
    const reference = this.#references.get(title(step));
    if (reference) transcript.assertEquals(reference);
    else this.#references.set(title(step), transcript);
    fleet.notes.push(`${transcript.steps.length} steps ${reference ? 'as with Redis' : 'noted'}`);
  }

  async #retire() {
    await this.#fleet?.stop();
    this.#fleet = undefined;
  }
}

/**
 * Arguments that repeat a step.
 * @param {Step} step
 */
function title({ name, seed }) {
  return seed === undefined ? name : `${name} --seed ${seed}`;
}
