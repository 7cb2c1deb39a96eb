/** Run of the planned steps, on one fleet at a time. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { report } from '../../harness/report.js';
import { LEASE_MS, becomes } from '../../harness/time.js';
import { Fleet, REFERENCE } from './fleet.js';
import { Shortfall } from './shortfall.js';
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
      const isCompared = hasTranscript(step) && step.variant !== REFERENCE;
      const lacksReference = isCompared && !this.#references.has(scriptOf(step));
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
    await fleet.begin(createHash('sha256').update(scriptOf(step)).digest('hex').slice(0, 8), step.fault);

    const began = performance.now();
    const earlierReports = fleet.reports();
    const reports = () => (step.fault ? fleet.reports() - earlierReports : 0);
    const transcript = new Transcript(reports);
    try {
      await step
        .run(fleet, transcript)
        .then(() => step.fault && this.#judgeUnderFault(step, transcript, fleet, reports))
        .finally(() => fleet.end());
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
      if (this.#showsTranscripts && hasTranscript(step)) console.log(String(transcript));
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

  /**
   * Runs while the clients are connected, because a notice of missed messages can come late.
   * @param {Step} step
   * @param {Transcript} transcript
   * @param {Fleet} fleet
   * @param {() => number} reports
   */
  async #judgeUnderFault(step, transcript, fleet, reports) {
    for (const server of fleet.servers) server.process.assertRuns();
    const reference = /** @type {Transcript} */ (this.#references.get(scriptOf(step)));
    const { gaps, failures } = new Shortfall(transcript, reference);
    assert(failures === 0 || step.fault?.failsQuestions, `${failures} questions have failed`);

    const unreported = () => gaps.filter((gap) => gap.reports >= reports());
    await becomes('the list of what is missing without a report', unreported, []);
    fleet.notes.push(`${transcript.steps.length} steps, ${gaps.length} reported as lost, ${failures} questions failed`);
  }

  async #retire() {
    await this.#fleet?.stop();
    this.#fleet = undefined;
  }
}

/** @param {Step} step */
function hasTranscript({ kind, fault }) {
  return kind === 'script' || fault !== undefined;
}

/**
 * Title of the step on Redis that has the same script.
 * @param {Step} step
 */
function scriptOf(step) {
  return title(step.fault ? { ...step, name: 'random' } : step);
}

/**
 * Arguments that repeat a step.
 * @param {Step} step
 */
function title({ name, seed }) {
  return seed === undefined ? name : `${name} --seed ${seed}`;
}
