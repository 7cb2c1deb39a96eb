/** Directory nodes: who leads, who answers, and how far each one is. */
import { can, reachesAll } from '../access.js';
import { change, get, path } from '../api.js';
import { confirm } from '../confirm.js';
import { findingsOf, followDiagnosis, processesOf } from '../diagnosis.js';
import { fill, h } from '../dom.js';
import { count, number } from '../format.js';
import { membersOf, stateOfNode } from '../health.js';
import { REFRESH_MS, repeat } from '../live.js';
import { followStore, storeFacts } from '../store.js';
import { table } from '../table.js';
import { findingList, stateMark } from '../marks.js';

/** @typedef {import('../bodies.js').Cluster} Cluster */
/** @typedef {import('../rows.js').Member} Member */

/** Longest wait for the revision of another node. */
const APPLIED_WITHIN_MS = 1500;

/** @param {import('../table.js').Column<Member>[]} [more] */
export function nodeTable(more = []) {
  return table({
    caption: 'Directory nodes',
    key: (/** @type {Member} */ member) => member.id,
    empty: 'This process knows no directory node.',
    columns: [
      { title: 'Node', cell: (member) => `node ${member.id}` },
      { title: 'State', narrow: 'bare', cell: (member) => stateMark(stateOfNode(member)) },
      { title: 'Role', narrow: 'bare', cell: (member) => member.role },
      {
        title: 'Lag',
        kind: 'number',
        cell: ({ lag, state }) => (lag === null || state === 'unknown' ? '–' : count(lag, 'entry', 'entries')),
      },
      { title: 'Version', narrow: 'hidden', cell: (member) => member.version ?? '–' },
      { title: 'Address', kind: 'wide', cell: (member) => member.peer },
      ...more,
    ],
  });
}

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const isAdmin = can('admin') && reachesAll();
  const applied = {
    title: 'Applied',
    kind: /** @type {const} */ ('number'),
    cell: (/** @type {Member} */ m) => number(m.applied),
  };
  const act = { title: 'Action', kind: /** @type {const} */ ('action'), cell: transfer };
  const nodes = nodeTable(isAdmin ? [applied, act] : [applied]);

  const facts = h('p', { class: 'facts' }, 'Loading …');
  const storeLine = h('p', { class: 'facts' });
  const findings = h('ul', { class: 'findings' });
  /** @type {import('../bodies.js').Process[]} */
  let processes = [];

  followStore(signal, (store) => fill(storeLine, storeFacts(store)));
  followDiagnosis(signal, (diagnosis) => {
    const found = findingsOf(diagnosis, ({ subject }) => subject === 'nodes' || subject === 'store');
    fill(findings, findingList(found, false));
    processes = processesOf(diagnosis);
  });
  void repeat(REFRESH_MS, signal, async () => {
    try {
      const cluster = /** @type {Cluster} */ (await get('v1/cluster', signal));
      nodes.show(await Promise.all(membersOf(cluster, processes).map((member) => withApplied(member, signal))));
      fill(facts, leadership(cluster));
    } catch (error) {
      if (!signal.aborted) {
        nodes.fail(error);
      }
    }
  });

  return { title: 'Directory nodes', content: [findings, facts, nodes.element, storeLine] };
}

/**
 * Leader and quorum in words.
 *
 * @param {Cluster} cluster
 */
function leadership({ leader, term, quorum, members, changing }) {
  const voters = count(members.filter(({ role }) => role === 'voter').length, 'voter');
  const answering = members.filter(({ role, state }) => role === 'voter' && state !== 'unknown');
  const who = leader === null || answering.length < quorum ? 'No node' : `Node ${leader}`;
  const change = changing ? ' A change of the members is under way.' : '';
  return `${who} leads in term ${number(term)}. For a majority, ${quorum} of ${voters} must answer.${change}`;
}

/**
 * Member with its applied revision, which only that node knows.
 *
 * @param {Member} member
 * @param {AbortSignal} signal
 * @returns {Promise<Member>}
 */
async function withApplied(member, signal) {
  if (member.applied !== null || member.state === 'unknown') {
    return member;
  }

  const limited = AbortSignal.any([signal, AbortSignal.timeout(APPLIED_WITHIN_MS)]);
  const own = /** @type {Cluster | null} */ (
    await get(`v1/cluster?directory_node=${member.id}`, limited).catch(() => null)
  );
  return { ...member, applied: own?.node === member.id ? own.applied : null };
}

/** @param {Member} member */
function transfer({ id, state, isLoading, isStalled, lacksMajority }) {
  if (state !== 'follower' || isLoading || isStalled || lacksMajority) {
    return null;
  }

  const effect = ['Registrations pause for some tens of milliseconds. No connection ends.'];
  const run = async () => {
    await change('POST', path`v1/cluster/transfer-leader`, { to: id });
    return `Node ${id} leads.`;
  };
  const ask = () => void confirm({ title: `Make node ${id} the leader?`, effect, verb: `Let node ${id} lead`, run });
  return h('button', { type: 'button', onclick: ask }, 'Make leader');
}
