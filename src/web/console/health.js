/**
 * Judgement of the cluster: can everybody be reached, and if not, who and why.
 *
 * @typedef {import('./bodies.js').Cluster} Cluster
 * @typedef {import('./bodies.js').Gateway} Gateway
 * @typedef {import('./bodies.js').Member} Member
 * @typedef {import('./bodies.js').Stats} Stats
 * @typedef {import('./bodies.js').Webhook} Webhook
 * @typedef {import('./losses.js').Loss} Loss
 *
 * @typedef {'bad' | 'warn' | 'good'} Level
 *
 * @typedef {object} Finding
 * @property {Level} level
 * @property {string} title
 * @property {string} text effect and cause
 * @property {string} [remedy]
 * @property {string[]} [path] page with more about it
 * @property {string} [effect] headline, if users are concerned
 *
 * @typedef {object} Snapshot
 * @property {Cluster} cluster
 * @property {Stats | null} stats `null` if the key may not read them
 * @property {number | null} ageMs greatest age of the totals
 * @property {string | null} unready message of `/readyz`
 * @property {string | null} warning
 */
import { plain } from './dom.js';
import { ago, count, duration, number, size } from './format.js';

/** Part of the lease after which a gateway is late: it renews after a fifth. */
const LATE = 0.5;

/** Log entries that a node may lack while it works normally. */
const LAG = 1000;

/** Age of answers from memory that says that this process is cut off. */
const OLD_MS = 5000;

/** Most gateways that are named one by one. */
const NAMED = 5;

/**
 * Time since the last renewal of a silent gateway; `null` if the gateway is not late.
 *
 * @param {Gateway} gateway
 */
export function silence({ lease_ms: lease, lease_remaining_ms: left }) {
  return left !== null && lease > 0 && lease - left > LATE * lease ? lease - left : null;
}

/**
 * State of a gateway in one word, with its level.
 *
 * @param {Gateway} gateway
 * @returns {[Level, string]}
 */
export function stateOf(gateway) {
  if (silence(gateway) !== null) {
    return ['bad', 'silent'];
  }
  if (gateway.draining) {
    return ['warn', 'draining'];
  }
  return gateway.lease_remaining_ms === null ? ['warn', 'not confirmed'] : ['good', 'serving'];
}

/**
 * State of a directory node in words, with its level.
 *
 * @param {Member} member
 * @returns {[Level, string]}
 */
export function stateOfNode(member) {
  if (member.state === 'unknown') {
    return ['bad', 'no answer'];
  }
  if (member.short_of_space !== null) {
    return ['warn', `${member.state}, disk full`];
  }
  if (member.state === 'candidate') {
    return ['warn', 'looks for a majority'];
  }
  return (member.lag ?? 0) > LAG ? ['warn', `${member.state}, behind`] : ['good', member.state];
}

/**
 * Findings about the directory nodes.
 *
 * @param {Cluster} cluster
 * @returns {Finding[]}
 */
export function ofNodes(cluster) {
  const voters = cluster.members.filter((member) => member.role === 'voter');
  const silent = cluster.members.filter((member) => member.state === 'unknown');
  const answering = voters.length - silent.filter((member) => member.role === 'voter').length;
  const names = silent.map((member) => `node ${member.id} (${member.peer})`).join(' and ');
  if (cluster.leader === null || answering < cluster.quorum) {
    return [
      {
        level: 'bad',
        effect: 'New clients can’t connect',
        title: 'The directory has no majority',
        text:
          `${answering} of ${count(voters.length, 'directory node')} answer here, and ${cluster.quorum} must. ` +
          'Connected users still get their pushes, and this page shows the last known state.',
        remedy:
          names === '' ? 'An election is under way, or this node is cut off from the others.' : `Start ${names} again.`,
        path: ['nodes'],
      },
    ];
  }
  return [...ofSilentNodes(silent, answering - cluster.quorum, names), ...cluster.members.flatMap(ofNode)];
}

/**
 * @param {Member[]} silent
 * @param {number} spare voters that can fail before the majority is lost
 * @param {string} names
 * @returns {Finding[]}
 */
function ofSilentNodes(silent, spare, names) {
  if (silent.length === 0) {
    return [];
  }
  const left = spare === 0 ? 'If one more fails, no client can connect.' : `${count(spare, 'more node')} can fail.`;
  const title =
    silent.length === 1 ? `Directory node ${silent[0]?.id} does not answer` : 'Directory nodes do not answer';
  const text = `Nobody is affected now. ${left}`;
  return [{ level: 'warn', title, text, remedy: `Start ${names} again, or replace it.`, path: ['nodes'] }];
}

/**
 * @param {Member} member
 * @returns {Finding[]}
 */
function ofNode(member) {
  const path = ['nodes'];
  if (member.short_of_space !== null) {
    const text = `${size(member.short_of_space)} are free, so the node takes no new entries.`;
    return [{ level: 'warn', title: `The disk of node ${member.id} is full`, text, remedy: 'Free some space.', path }];
  }
  if (member.state !== 'unknown' && (member.lag ?? 0) > LAG) {
    const text = `The node lacks ${number(member.lag)} log entries. Its disk or network is slow, or it has just started.`;
    return [{ level: 'warn', title: `Node ${member.id} is behind`, text, path }];
  }
  return [];
}

/**
 * Findings about the gateways.
 *
 * @param {Stats} stats
 * @returns {Finding[]}
 */
function ofGateways({ gateways }) {
  const remedy = 'Start a gateway.';
  if (gateways.length === 0) {
    const text = 'No gateway is registered in the directory.';
    return [{ level: 'bad', effect: 'Nobody can be reached', title: 'No gateway runs', text, remedy }];
  }
  const silent = gateways.filter((gateway) => silence(gateway) !== null);
  const findings = silent.slice(0, NAMED).map(ofSilentGateway);
  if (silent.length > NAMED) {
    const title = `${count(silent.length - NAMED, 'more gateway')} do not renew their leases`;
    findings.push({ level: 'bad', title, text: 'The list of gateways has all of them.', path: ['gateways'] });
  }
  if (gateways.every((gateway) => gateway.draining)) {
    const text = 'Drained gateways accept no clients.';
    findings.push({
      level: 'bad',
      effect: 'New clients can’t connect',
      title: 'All gateways are draining',
      text,
      remedy: 'End the drain of one, or start another one.',
      path: ['gateways'],
    });
  }
  return findings;
}

/**
 * @param {Gateway} gateway
 * @returns {Finding}
 */
function ofSilentGateway(gateway) {
  const late = duration(silence(gateway) ?? 0);
  return {
    level: 'bad',
    effect: 'Some users can’t be reached',
    title: `Gateway ${plain(gateway.id)} is silent`,
    text:
      `It has not renewed its lease for ${late}: its process is frozen or has no network. ` +
      `Its ${count(gateway.connections, 'connection')} end with the lease, and their clients connect elsewhere.`,
    remedy: 'Look at its process and its machine.',
    path: ['gateways', gateway.id],
  };
}

/**
 * Findings about gateways that were lost.
 *
 * @param {Loss[]} losses
 * @returns {Finding[]}
 */
function ofLosses(losses) {
  return losses.flatMap((loss) => {
    const { gateway, at, reason, checked, offline, isBack } = loss;
    const cause = `The reason: ${reason === 'died' ? 'its process ended' : 'it was silent for longer than its lease'}.`;
    const title = `Gateway ${plain(gateway)} was lost ${ago(at)}`;
    const path = ['gateways', gateway, 'lost', String(loss.revision)];
    if (checked !== null && offline > 0) {
      const text = `${cause} Still offline: ${number(offline)} of ${count(checked, 'user')} looked up.`;
      const remedy = isBack ? 'Their clients have gone, or fail to connect.' : 'Start the gateway again.';
      return [{ level: 'warn', effect: 'Some users have not come back', title, text, remedy, path }];
    }
    const users =
      checked === null
        ? 'Its users are being looked up.'
        : `Nobody is still offline, of ${count(checked, 'user')} looked up.`;
    return isBack ? [] : [{ level: 'warn', title, text: `${cause} ${users}`, remedy: 'Start it again.', path }];
  });
}

/**
 * Findings about the process that answers, and about its view of the cluster.
 *
 * @param {Snapshot} snapshot
 * @returns {Finding[]}
 */
function ofProcess({ unready, warning, ageMs }) {
  if (unready !== null) {
    return [{ level: 'warn', title: 'The process behind this page is not ready', text: unready }];
  }
  if (ageMs !== null && ageMs > OLD_MS) {
    const text = `The process behind this page has heard nothing new from the directory for ${duration(ageMs)}.`;
    return [{ level: 'warn', title: 'This page shows old data', text, remedy: 'Open the console of another process.' }];
  }
  return warning === null ? [] : [{ level: 'warn', title: 'The process behind this page warns', text: warning }];
}

/**
 * Snapshot without the faults that the one before did not have. A change of the leader makes nodes
 * silent for a moment, and concerns nobody. `null` if the first snapshot has a fault, because only
 * the next one shows whether the fault stays.
 *
 * @param {Snapshot} now
 * @param {Snapshot | null} before
 * @returns {Snapshot | null}
 */
export function settled(now, before) {
  if (before === null) {
    const { leader, members } = now.cluster;
    const isFine = leader !== null && now.unready === null && members.every(({ state }) => state !== 'unknown');
    return isFine ? now : null;
  }
  const states = new Map(before.cluster.members.map(({ id, state }) => [id, state]));
  const members = now.cluster.members.map((member) =>
    member.state === 'unknown' ? { ...member, state: states.get(member.id) ?? member.state } : member,
  );
  const cluster = { ...now.cluster, members, leader: now.cluster.leader ?? before.cluster.leader };
  return { ...now, cluster, unready: before.unready === null ? null : now.unready };
}

/**
 * All findings. Without a majority the others follow from that, and are left out.
 *
 * @param {Snapshot} snapshot
 * @param {Loss[]} losses
 * @param {Finding[]} webhooks
 * @returns {Finding[]}
 */
export function judge(snapshot, losses, webhooks) {
  const nodes = ofNodes(snapshot.cluster);
  const gateways = snapshot.stats ? ofGateways(snapshot.stats) : [];
  if (nodes.some(({ level }) => level === 'bad')) {
    return [...nodes, ...gateways];
  }
  return [...gateways, ...nodes, ...ofLosses(losses), ...webhooks, ...ofProcess(snapshot)];
}

/**
 * @param {Webhook[]} webhooks
 * @returns {Finding[]}
 */
export function ofWebhooks(webhooks) {
  const failing = webhooks.filter((webhook) => webhook.failing !== null);
  return failing.slice(0, NAMED).map(({ id, failing }) => ({
    level: 'warn',
    title: `Webhook ${id} fails since ${ago(failing?.since).replace(' ago', '')}`,
    text: plain(failing?.error ?? ''),
    path: ['webhooks'],
  }));
}

/**
 * Headline for all findings.
 *
 * @param {Finding[]} findings
 * @returns {{ level: Level, text: string }}
 */
export function verdict(findings) {
  const bad = findings.find((finding) => finding.level === 'bad' && finding.effect !== undefined);
  const worst = bad ?? findings.find((finding) => finding.effect !== undefined);
  if (worst?.effect !== undefined) {
    return { level: worst.level, text: worst.effect };
  }
  const text = 'Everybody can be reached';
  return findings.length === 0 ? { level: 'good', text } : { level: 'warn', text: `${text}, but look at this` };
}
