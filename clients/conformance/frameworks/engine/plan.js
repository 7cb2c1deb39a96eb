/** Choice of the cases of a run, and of the fleets that they run on. */
import { Dice } from './dice.js';
import { FAULTS } from './faults.js';
import { REFERENCE } from './fleet.js';

/**
 * @import { Framework, Script } from './framework.js'
 * @typedef {object} Case
 * @property {string} name
 * @property {'script' | 'check' | 'fault'} kind only a script has a transcript
 * @property {Script} run
 * @property {number} [seed]
 * @typedef {Case & { variant: string }} Step
 */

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
  const namesOf = (/** @type {Case} */ { name, kind }) => [name, kind === 'fault' ? 'faults' : 'transcripts'];
  const known = new Set(all.flatMap(namesOf));
  const unknown = names.find((name) => !known.has(name));
  if (unknown !== undefined) throw new Error(`there is no case ${unknown}, only ${[...known].join(' ')}`);
  const chosen = all.filter((one) => names.length === 0 || namesOf(one).some((name) => names.includes(name)));

  const ours = Object.keys(framework.variants);
  if (only && ![REFERENCE, ...ours].includes(only)) throw new Error(`there is no variant ${only}, only ${ours}`);
  const wanted = only ? ours.filter((variant) => variant === only) : ours;
  const variantsOf = (/** @type {Case} */ { name, kind }) => {
    if (kind === 'fault') return only ? wanted : (framework.faultVariants ?? ours.slice(0, 1));
    const isQuick = !only && names.length > 0 && !names.includes(name);
    return [...(kind === 'script' ? [REFERENCE] : []), ...((isQuick && framework.quickVariants) || wanted)];
  };
  const steps = [REFERENCE, ...ours].flatMap((variant) =>
    chosen.filter((one) => variantsOf(one).includes(variant)).map((one) => ({ ...one, variant })),
  );
  if (steps.length === 0) throw new Error(`none of these cases runs on ${only}`);
  return steps;
}

/**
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
  return [
    ...listed('script', scripts),
    ...seeds.map(round),
    ...listed('check', checks),
    ...listed('fault', { ...FAULTS, ...faults }),
  ];
}
