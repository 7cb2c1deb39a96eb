/** Choice of the cases of a run, and of the fleets that they run on. */
import { Dice } from './dice.js';
import { CLUSTER_FAULTS } from './disturbance.js';
import { FAULTS } from './faults.js';
import { REFERENCE, SHIPPED } from './fleet.js';
import { RELEASED_VARIANTS, hasRelease } from './libraries.js';

/**
 * @import { ClusterFault } from './disturbance.js'
 * @import { Framework, Script } from './framework.js'
 * @typedef {object} Case
 * @property {string} name
 * @property {'script' | 'check' | 'fault'} kind a script has a transcript, as has a fault with a seed
 * @property {Script} run
 * @property {number} [seed]
 * @property {ClusterFault} [fault] during a random script
 * @typedef {Case & { variant: string }} Step
 */

/** Only case under faults for a fleet in an upgrade. Its answers then have the most receivers. */
const FAULT_OF_UPGRADE = 'random-lost-majority';

/**
 * Lists the steps by their fleets, with those on Redis first.
 * @param {Framework} framework
 * @param {string[]} names cases or groups; none means all
 * @param {number[]} seeds
 * @param {string} [only] variant
 * @returns {Step[]}
 */
export function plan(framework, names, seeds, only) {
  const all = casesOf(framework, seeds);
  const chosen = choose(all, names, seeds[0]);

  const released = hasRelease() ? Object.keys(RELEASED_VARIANTS) : [];
  if (released.length === 0) console.log('SKIPPED the released adapters: the history lacks their commit');
  const ours = [...Object.keys(framework.variants), SHIPPED, ...released];
  if (only && ![REFERENCE, ...ours].includes(only)) throw new Error(`there is no variant ${only}, only ${ours}`);

  const isReference = (/** @type {Case} */ one) =>
    one.kind === 'script' && chosen.some((other) => other === one || (other.fault && other.seed === one.seed));
  const runsOn = (/** @type {Case} */ one, /** @type {string} */ variant) => {
    const isQuick = names.length > 0 && !names.includes(one.name);
    return only ? variant === only : variantsOf(framework, one, isQuick, seeds[0]).includes(variant);
  };

  const steps = [
    ...all.filter(isReference).map((one) => ({ ...one, variant: REFERENCE })),
    ...ours.flatMap((variant) => chosen.filter((one) => runsOn(one, variant)).map((one) => ({ ...one, variant }))),
  ];
  if (steps.length === 0) throw new Error(`none of these cases runs on ${only}`);
  return steps;
}

/**
 * Cases with these names or in these groups. A random script under a fault is slow, so it gets only
 * the first seed, unless it is named.
 * @param {Case[]} all
 * @param {string[]} names
 * @param {number | undefined} firstSeed
 */
function choose(all, names, firstSeed) {
  const groupOf = (/** @type {Case} */ { kind }) => (kind === 'fault' ? 'faults' : 'transcripts');
  const known = new Set(all.flatMap((one) => [one.name, groupOf(one)]));
  const unknown = names.find((name) => !known.has(name));
  if (unknown !== undefined) throw new Error(`there is no case ${unknown}, only ${[...known].join(' ')}`);

  const isInGroup = (/** @type {Case} */ one) => names.length === 0 || names.includes(groupOf(one));
  return all.filter((one) => names.includes(one.name) || (isInGroup(one) && (!one.fault || one.seed === firstSeed)));
}

/**
 * Variants of our adapter for a case, unless the command line names one.
 * @param {Framework} framework
 * @param {Case} one
 * @param {boolean} isQuick whether only its group is named
 * @param {number | undefined} firstSeed
 */
function variantsOf(framework, { name, kind, seed, fault }, isQuick, firstSeed) {
  const { variants, quickVariants, faultVariants } = framework;
  const own = Object.keys(variants);
  if (fault) return name === FAULT_OF_UPGRADE ? [own[0], 'upgrading'] : [own[0]];
  if (kind === 'fault') return faultVariants ?? [own[0]];

  // Each stage of the second tier has the time for one of these.
  const further = isQuick ? ['upgrading'] : [SHIPPED, 'released'];
  const isFurtherRound = seed !== undefined && seed !== firstSeed;
  return [...((isQuick && quickVariants) || own), ...(isFurtherRound ? [] : further)];
}

/**
 * The random scripts precede the other faults. Their servers have then done the same work since
 * their start, so that counters which should differ between processes are most likely to collide.
 * @param {Framework} framework
 * @param {number[]} seeds
 * @returns {Case[]}
 */
function casesOf({ scripts, random, checks, faults }, seeds) {
  /** @type {(kind: Case['kind'], cases?: Record<string, Script>) => Case[]} */
  const listed = (kind, cases = {}) => Object.entries(cases).map(([name, run]) => ({ name, kind, run }));
  /** @type {(seed: number) => Case} */
  const round = (seed) => ({
    name: 'random',
    kind: 'script',
    seed,
    run: (fleet, transcript) => random(fleet, transcript, new Dice(seed)),
  });
  /** @type {(entry: [string, ClusterFault]) => Case[]} */
  const roundsUnder = ([name, fault]) =>
    seeds.map((seed) => ({ ...round(seed), name: `random-${name}`, kind: 'fault', fault }));

  return [
    ...listed('script', scripts),
    ...seeds.map(round),
    ...listed('check', checks),
    ...Object.entries(CLUSTER_FAULTS).flatMap(roundsUnder),
    ...listed('fault', { ...FAULTS, ...faults }),
  ];
}
