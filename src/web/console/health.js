/**
 * Judgement of the cluster: can everybody be reached, and if not, who and why.
 *
 * @typedef {import('./bodies.js').Cluster} Cluster
 * @typedef {import('./bodies.js').Gateway} Gateway
 * @typedef {import('./bodies.js').Member} Member
 * @typedef {import('./bodies.js').MessageStore} Store
 * @typedef {import('./bodies.js').PushStats} PushStats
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
import { app } from './api.js';
import { plain } from './dom.js';
import { ago, count, duration, number, size } from './format.js';
import { COUNTED } from './losses.js';
import { ofCounts, ofDelivery, ofOutages, ofUnknown, withDelivery } from './pushes.js';
import { nodeOfStore, ofStore } from './store.js';

/** Part of the lease after which a gateway is late: it renews after a fifth. */
const LATE = 0.5;

/** Log entries that a node may lack while it works normally. */
const LAG = 1000;

/** Age of answers from memory that says that this process is cut off. */
const OLD_MS = 5000;

/** Most gateways that are named one by one. */
const NAMED = 5;

/** Share of a lost gateway's users who may have closed their tabs in that moment. */
const LEAVING = 0.1;

/** Time after a loss from which the users who are still away count as offline like any others. */
const RETURN_MS = 10 * 60 * 1000;

/**
 * Time since the last renewal of a silent gateway; `null` if the gateway is not late.
 *
 * @param {Gateway} gateway
 */
export function silence({ lease_ms: lease, lease_remaining_ms: left }) {
  return left !== null && lease > 0 && lease - left > LATE * lease ? lease - left : null;
}

/**
 * Gateways proper, and the servers of the user's own that hold their sessions on streams.
 *
 * @param {Gateway[]} all
 */
export function byKind(all) {
  return {
    gateways: all.filter(({ carrier }) => carrier === undefined),
    servers: all.filter(({ carrier }) => carrier !== undefined),
  };
}

/**
 * State of a gateway in one word, with its level.
 *
 * @param {Gateway} gateway
 * @returns {[Level, string]}
 */
export function stateOf(gateway) {
  if (gateway.lostAt !== undefined) {
    return ['bad', 'lost'];
  }
  if (silence(gateway) !== null) {
    return ['bad', 'silent'];
  }
  if (gateway.failure && gateway.connections > 0) {
    return ['bad', 'pushes fail'];
  }
  if (gateway.draining) {
    return ['warn', 'draining'];
  }
  if (gateway.takesNoPushes) {
    return ['warn', 'takes no pushes'];
  }
  if (gateway.sharing) {
    return ['warn', 'shares a URL'];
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
 * @param {number | null} storeNode node with the message store
 * @returns {Finding[]}
 */
export function ofNodes(cluster, storeNode) {
  const voters = cluster.members.filter((member) => member.role === 'voter');
  const silent = cluster.members.filter((member) => member.state === 'unknown');
  const answering = voters.length - silent.filter((member) => member.role === 'voter').length;
  const names = silent.map((member) => `node ${member.id} (${member.peer})`).join(' and ');
  const lacksStore = silent.some((member) => member.id === storeNode);
  if (cluster.leader === null || answering < cluster.quorum) {
    return [
      {
        level: 'bad',
        effect: 'New clients can’t connect',
        title: 'The directory has no majority',
        text:
          `${answering} of ${count(voters.length, 'directory node')} answer here, and ${cluster.quorum} must. ` +
          `Connected users still get their pushes${lacksStore ? ', except for stored ones,' : ','} ` +
          'and this page shows the last known state.',
        remedy:
          names === '' ? 'An election is under way, or this node is cut off from the others.' : `Start ${names} again.`,
        path: ['nodes'],
      },
    ];
  }
  const now = lacksStore ? `Node ${storeNode} has the message store.` : 'Clients are not affected now.';
  return [...ofSilentNodes(silent, answering - cluster.quorum, names, now), ...cluster.members.flatMap(ofNode)];
}

/**
 * @param {Member[]} silent
 * @param {number} spare voters that can fail before the majority is lost
 * @param {string} names
 * @param {string} now sentence about the present effect
 * @returns {Finding[]}
 */
function ofSilentNodes(silent, spare, names, now) {
  if (silent.length === 0) {
    return [];
  }
  const left = spare === 0 ? 'If one more fails, no client can connect.' : `${count(spare, 'more node')} can fail.`;
  const title =
    silent.length === 1 ? `Directory node ${silent[0]?.id} does not answer` : 'Directory nodes do not answer';
  const text = `${now} ${left}`;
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
  const connections = count(gateway.connections, 'connection');
  const [kind, cause, end] =
    gateway.carrier === undefined
      ? ['Gateway', 'its process is frozen or has no network', 'and their clients connect elsewhere']
      : ['Server', 'its process is frozen or busy, or reaches no gateway', 'until it registers them again'];
  return {
    level: 'bad',
    effect: 'Some users can’t be reached',
    title: `${kind} ${plain(gateway.id)} is silent`,
    text: `It has not renewed its lease for ${late}: ${cause}. Its ${connections} end with the lease, ${end}.`,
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
  const findings = losses.slice(0, COUNTED).flatMap(ofLoss);
  const more = new Set(losses.slice(COUNTED).flatMap(({ gateway, isBack }) => (isBack ? [] : gateway))).size;
  const text = 'The list of gateways has all of them.';
  /** @type {Finding} */
  const rest = {
    level: 'warn',
    title: `${count(more, 'more gateway')} lost in the last hour`,
    text,
    path: ['gateways'],
  };
  return more === 0 ? findings : [...findings, rest];
}

/**
 * A few missing users have closed their tabs. Many of them can't connect.
 *
 * @param {Loss} loss
 * @returns {Finding[]}
 */
function ofLoss(loss) {
  const { gateway, at, isBack, census } = loss;
  const title = `Gateway ${plain(gateway)} was lost ${ago(at)}`;
  /** @type {Finding} */
  const finding = { level: 'warn', title, text: lossInWords(loss), path: ['gateways', gateway] };
  const isFresh = Date.now() - Date.parse(at) < RETURN_MS;
  if (isFresh && census === null) {
    return [{ ...finding, effect: 'A gateway was lost' }];
  }
  if (isFresh && census && census.missing.length > Math.max(1, LEAVING * census.sampled)) {
    const check = 'that their clients reconnect by themselves, and that their address leads to a running gateway.';
    const remedy = `${isBack ? 'Check' : 'Start the gateway again. Check'} ${check}`;
    return [{ ...finding, effect: 'Some users have not come back', remedy }];
  }
  // Events don't say whether a session was on a stream, where each process usually has a new name.
  const remedy = 'Start the gateway again. A server of your own may be back already, under a new name.';
  return isBack ? [] : [{ ...finding, remedy }];
}

/**
 * Cause of a loss, and what became of the users.
 *
 * @param {Loss} loss
 */
export function lossInWords({ reason, census }) {
  const cause = reason === 'died' ? 'Its process ended.' : 'It was silent for longer than its lease.';
  if (census === null || census.users === null) {
    return `${cause} ${census ? 'The events of its users can’t be read.' : 'Its users are being counted.'}`;
  }
  const { users, hasMore, sampled, missing } = census;
  const where = app.isChoice ? ` in the app ${app.get() || 'default'}` : '';
  const had = `It had ${hasMore ? 'more than ' : ''}${count(users, 'user')}${where}.`;
  const part = sampled < users ? `the first ${number(sampled)}` : 'them';
  const away = `${number(missing.length)} of ${part}`;
  const back = sampled < users ? `All of ${part} have come back.` : 'Everybody has come back.';
  const since = missing.length === 0 ? back : `${away} ${missing.length === 1 ? 'has' : 'have'} not come back.`;
  return users === 0 ? `${cause} ${had}` : `${cause} ${had} ${since}`;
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
 * @param {PushStats | Error | null} pushes `null` if they were not read
 * @param {Store | Error | null} store `null` if it was not read
 * @param {Loss[]} losses
 * @param {Finding[]} webhooks
 * @returns {Finding[]}
 */
export function judge(snapshot, pushes, store, losses, webhooks) {
  const nodes = ofNodes(snapshot.cluster, nodeOfStore(store));
  const stored = ofStore(store);
  const gateways = snapshot.stats ? ofGateways(snapshot.stats) : [];
  const delivery = ofDelivery(withDelivery(snapshot.stats?.gateways ?? [], pushes));
  if (nodes.some(({ level }) => level === 'bad')) {
    return [...nodes, ...gateways, ...delivery, ...stored];
  }
  const isStoreNamed = stored.some(({ level }) => level === 'bad');
  const counts =
    pushes === null || pushes instanceof Error ? [] : [...ofOutages(pushes, isStoreNamed), ...ofCounts(pushes)];
  const unknown = pushes === null ? [] : ofUnknown(pushes);
  const urgent = [...gateways, ...delivery, ...stored, ...counts, ...nodes, ...ofLosses(losses)];
  return [...urgent, ...unknown, ...webhooks, ...ofProcess(snapshot)];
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
 * @param {string} text headline if no finding concerns users
 * @returns {{ level: Level, text: string }}
 */
export function verdict(findings, text) {
  const bad = findings.find((finding) => finding.level === 'bad' && finding.effect !== undefined);
  const worst = bad ?? findings.find((finding) => finding.effect !== undefined);
  if (worst?.effect !== undefined) {
    return { level: worst.level, text: worst.effect };
  }
  return findings.length === 0 ? { level: 'good', text } : { level: 'warn', text: `${text}, but look at this` };
}
