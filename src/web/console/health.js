/**
 * Judgement of the cluster: can everybody be reached, and if not, who and why.
 *
 * @typedef {import('./bodies.js').Cluster} Cluster
 * @typedef {import('./bodies.js').Gateway} Gateway
 * @typedef {import('./bodies.js').Member} Member
 * @typedef {import('./bodies.js').MessageStore} Store
 * @typedef {import('./bodies.js').PushStats} PushStats
 * @typedef {import('./bodies.js').ServerList} ServerList
 * @typedef {import('./bodies.js').Stats} Stats
 * @typedef {import('./bodies.js').Webhook} Webhook
 * @typedef {import('./losses.js').Loss} Loss
 *
 * @typedef {'bad' | 'warn' | 'good'} Level
 * @typedef {{ level: Level, text: string }} State
 *
 * @typedef {object} Finding
 * @property {Level} level
 * @property {string} title
 * @property {string} text effect and cause
 * @property {string} [remedy]
 * @property {string[]} [path] page with more about it
 * @property {Record<string, string>} [query] parameters of that page
 * @property {string} [kind] kind of a finding about servers
 * @property {string} [effect] headline, if users are concerned
 *
 * @typedef {object} Snapshot
 * @property {Cluster} cluster
 * @property {Stats | null} stats `null` if the key may not read them
 * @property {number | null} ageMs greatest age of the totals
 * @property {string | null} unready message of `/readyz`
 * @property {string | null} warning
 * @property {string[]} unreported processes that run, and don't report their pushes or servers
 */
import { app } from './api.js';
import { plain } from './dom.js';
import { ago, count, duration, listed, number, sentence, size } from './format.js';
import { COUNTED } from './losses.js';
import { ofCounts, ofDelivery, ofOutages, ofUnknown, UNREACHED, withDelivery } from './pushes.js';
import { causeInWords, ofMissingReports, ofServers } from './servers.js';
import { isStoreDown, nodeOfStore, ofStore, STORED_PUSHES_FAIL } from './store.js';

/** Part of the lease after which a gateway is late: it renews after a fifth. */
const LATE_SHARE = 0.5;

/** Log entries that a node may lack while it works normally. */
const LAG_MAX = 1000;

/** Age of answers from memory that says that this process is cut off. */
const OLD_MS = 5000;

/** Age from which a timeout says nothing about a server that reads its stream again. */
const RECOVERY_MS = 15_000;

/** Most findings of one sort that get a card each. */
const NAMED_MAX = 5;

/** Share of a lost gateway's users who may have closed their tabs in that moment. */
const LEAVING_SHARE = 0.1;

/** Time after a loss from which the users who are still away count as offline like any others. */
const RETURN_MS = 10 * 60 * 1000;

/** Order of names in which gw-2 comes before gw-10. */
const BY_NAME = new Intl.Collator('en', { numeric: true });

/**
 * Rows in the order in which they need attention, then by name. Their order does not depend on
 * numbers that change all the time.
 *
 * @template T
 * @param {T[]} rows
 * @param {(row: T) => State} state
 * @param {(row: T) => string} name
 */
export function byAttention(rows, state, name) {
  const rank = (/** @type {T} */ row) => ['bad', 'warn', 'good'].indexOf(state(row).level);
  return rows.toSorted((a, b) => rank(a) - rank(b) || BY_NAME.compare(name(a), name(b)));
}

/**
 * Time since the last renewal of a silent gateway; `null` if the gateway is not late.
 *
 * @param {Pick<Gateway, 'lease_ms' | 'lease_remaining_ms'>} gateway
 */
export function silence({ lease_ms: lease, lease_remaining_ms: left }) {
  return left !== null && lease > 0 && lease - left > LATE_SHARE * lease ? lease - left : null;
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
 * @returns {State}
 */
export function stateOf(gateway) {
  if (gateway.lostAt !== undefined) {
    return { level: 'bad', text: 'lost' };
  }
  if (silence(gateway) !== null) {
    return { level: 'bad', text: 'silent' };
  }
  if (gateway.failure && gateway.connections > 0) {
    return { level: 'bad', text: 'pushes fail' };
  }
  if (gateway.draining) {
    return { level: 'warn', text: 'draining' };
  }
  if (gateway.takesNoPushes) {
    return { level: 'warn', text: 'takes no pushes' };
  }
  if (gateway.sharing) {
    return { level: 'warn', text: 'shares a URL' };
  }
  if (gateway.lease_remaining_ms === null) {
    return { level: 'warn', text: 'not confirmed' };
  }
  return { level: 'good', text: 'serving' };
}

/**
 * Members, with a mark on those that answer and load their state.
 *
 * @param {Cluster} cluster
 * @returns {Member[]}
 */
export function membersOf({ members, loading }) {
  return members.map((member) => ({ ...member, isLoading: loading.includes(member.id) && !isSilent(member) }));
}

/**
 * State of a directory node in words, with its level.
 *
 * @param {Member} member
 * @returns {State}
 */
export function stateOfNode(member) {
  if (member.state === 'unknown') {
    return { level: 'bad', text: 'no answer' };
  }
  if (member.short_of_space !== null) {
    return { level: 'warn', text: `${member.state}, disk full` };
  }
  if (member.isLoading) {
    return { level: 'warn', text: `${member.state}, loading` };
  }
  if (member.state === 'candidate') {
    return { level: 'warn', text: 'looks for a majority' };
  }
  if ((member.lag ?? 0) > LAG_MAX) {
    return { level: 'warn', text: `${member.state}, behind` };
  }
  return { level: 'good', text: member.state };
}

/**
 * Findings about the directory nodes and the message store. A silent node that takes the store down
 * is one fault, and gets one finding.
 *
 * @param {Cluster} cluster
 * @param {Store | Error | null} store `null` if it was not read
 * @returns {Finding[]}
 */
export function ofDirectory(cluster, store) {
  const silent = cluster.members.filter(isSilent);
  const holder = silent.find(({ id }) => id === nodeOfStore(store));
  if (!hasMajority(cluster) && cluster.loading.length > 0) {
    const remedy = 'Nodes load their state, and can lead only after that. “switchboard status” shows which ones run.';
    return [{ ...ofLostMajority(cluster, holder), remedy }];
  }
  if (!hasMajority(cluster)) {
    return [ofLostMajority(cluster, holder), ...(holder ? [] : ofStore(store))];
  }

  const others = membersOf(cluster).flatMap(ofNode);
  if (holder && isStoreDown(store)) {
    return [ofSilentStore(cluster, holder), ...others];
  }
  return [...ofStore(store), ...(silent.length === 0 ? [] : [ofSilentNodes(cluster, holder)]), ...others];
}

/** @param {Member} member */
function isSilent({ state }) {
  return state === 'unknown';
}

/** @param {Cluster} cluster */
function answeringVoters({ members }) {
  return members.filter((member) => member.role === 'voter' && !isSilent(member)).length;
}

/** @param {Cluster} cluster */
function hasMajority(cluster) {
  return cluster.leader !== null && answeringVoters(cluster) >= cluster.quorum;
}

/**
 * Sentence about the number of voters that can still fail.
 *
 * @param {Cluster} cluster
 */
function margin(cluster) {
  const spare = answeringVoters(cluster) - cluster.quorum;
  return spare === 0 ? 'If one more node fails, no new client can connect.' : `${count(spare, 'more node')} can fail.`;
}

/**
 * Instruction to start the silent nodes.
 *
 * @param {Cluster} cluster
 */
function restart({ members }) {
  return `Start ${listed(members.filter(isSilent).map(({ id, peer }) => `node ${id} (${peer})`))} again.`;
}

/**
 * @param {Cluster} cluster
 * @param {Member | undefined} holder silent node with the message store
 * @returns {Finding}
 */
function ofLostMajority(cluster, holder) {
  const voters = count(cluster.members.filter(({ role }) => role === 'voter').length, 'directory node');
  const stored = holder ? ` Stored pushes fail, because node ${holder.id} has the message store.` : '';
  return {
    level: 'bad',
    effect: 'New clients can’t connect',
    title: 'The directory has no majority',
    text:
      `${answeringVoters(cluster)} of ${voters} answer here, and ${cluster.quorum} must. ` +
      `Connected users still get their pushes, and this page shows the last known state.${stored}`,
    remedy: cluster.members.some(isSilent)
      ? restart(cluster)
      : 'Wait for the election. If no node wins, check the network between the nodes.',
    path: ['nodes'],
  };
}

/**
 * @param {Cluster} cluster
 * @param {Member} holder silent node with the message store
 * @returns {Finding}
 */
function ofSilentStore(cluster, { id }) {
  return {
    level: 'bad',
    effect: STORED_PUSHES_FAIL,
    title: `Stored messages are down: node ${id} has the store, and does not answer`,
    text: `Other pushes and lookups still work. ${margin(cluster)}`,
    remedy:
      `${restart(cluster)} Only if the disk of node ${id} is lost, run “switchboard members remove ${id}”. ` +
      'Another node then begins an empty store.',
    path: ['nodes'],
  };
}

/**
 * @param {Cluster} cluster
 * @param {Member | undefined} holder silent node with the message store
 * @returns {Finding}
 */
function ofSilentNodes(cluster, holder) {
  const ids = cluster.members.filter(isSilent).map(({ id }) => String(id));
  const now = holder ? `Node ${holder.id} has the message store.` : 'Clients are not affected now.';
  return {
    level: 'warn',
    title: `Directory ${ids.length === 1 ? `node ${ids[0]} does` : `nodes ${listed(ids)} do`} not answer`,
    text: `${now} ${margin(cluster)}`,
    remedy: `${restart(cluster)} Replace a node whose disk is lost.`,
    path: ['nodes'],
  };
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

  if (member.isLoading) {
    const vote = member.role === 'voter' ? ' It counts for the majority, but can’t lead.' : '';
    const text = `The node serves no requests yet.${vote}`;
    const remedy = 'Wait before you restart another node.';
    return [{ level: 'warn', title: `Node ${member.id} loads its state`, text, remedy, path }];
  }

  if (member.state !== 'unknown' && (member.lag ?? 0) > LAG_MAX) {
    const text = `The node lacks ${number(member.lag)} log entries. Its disk or network is slow, or it has just started.`;
    return [{ level: 'warn', title: `Node ${member.id} is behind`, text, path }];
  }
  return [];
}

/**
 * Gateways of a snapshot. Without a majority no gateway can renew its lease, so the leases say
 * nothing about the gateways.
 *
 * @param {Snapshot} snapshot
 * @returns {Gateway[]}
 */
export function gatewaysOf({ cluster, stats }) {
  const gateways = stats?.gateways ?? [];
  return hasMajority(cluster) ? gateways : gateways.map((gateway) => ({ ...gateway, lease_remaining_ms: null }));
}

/**
 * Findings about the gateways.
 *
 * @param {Gateway[]} sessions those of gateways and servers
 * @param {Finding | undefined} noCarrier finding of the cluster that no gateway takes streams
 * @returns {Finding[]}
 */
function ofGateways(sessions, noCarrier) {
  const { gateways, servers } = byKind(sessions);
  const remedy = 'Start a gateway.';
  if (gateways.length === 0) {
    const text = 'No gateway is registered in the directory.';
    return [{ title: 'No gateway runs', text, remedy, ...noCarrier, level: 'bad', effect: 'Nobody can be reached' }];
  }

  const silent = gateways.filter((gateway) => silence(gateway) !== null);
  const findings = silent.slice(0, NAMED_MAX).map(ofSilentGateway);
  if (silent.length > NAMED_MAX) {
    const title = `${count(silent.length - NAMED_MAX, 'more gateway')} do not renew their leases`;
    findings.push({ level: 'bad', title, text: 'The list of gateways has all of them.', path: ['gateways'] });
  }

  if (gateways.every((gateway) => gateway.draining)) {
    // The clients of servers still connect. The finding of the cluster names the same fault.
    findings.push({
      title: 'All gateways are draining',
      text: 'Drained gateways accept no clients and no streams.',
      remedy: 'End the drain of one, or start another one.',
      path: ['gateways'],
      ...noCarrier,
      level: 'bad',
      effect: `New clients can’t connect${servers.length > 0 ? ' to the gateways' : ''}`,
    });
  } else if (noCarrier) {
    findings.push(noCarrier);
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

  return {
    level: 'bad',
    effect: UNREACHED,
    title: `Gateway ${plain(gateway.id)} is silent`,
    text:
      `It has not renewed its lease for ${late}: its process is frozen or has no network. ` +
      `Its ${connections} end with the lease, and their clients connect elsewhere.`,
    remedy: 'Look at its process and its machine.',
    path: ['gateways', gateway.id],
  };
}

/**
 * The worst findings about servers, and one that stands for the rest.
 *
 * @param {Finding[]} findings the worst first
 * @returns {Finding[]}
 */
function abridged(findings) {
  if (findings.length <= NAMED_MAX) {
    return findings;
  }

  const rest = findings.slice(NAMED_MAX - 1);
  const { level = 'warn', effect } = rest.find((finding) => finding.effect !== undefined) ?? {};
  const title = `${count(rest.length, 'more finding')} about servers`;
  const text = 'The list of servers has all of them.';
  return [...findings.slice(0, NAMED_MAX - 1), { level, title, text, path: ['servers'], ...(effect && { effect }) }];
}

/**
 * Sessions without the servers whose failing pushes a finding of the cluster explains, and without
 * those that have recovered from a stall.
 *
 * @param {Gateway[]} sessions with their state of delivery
 * @param {ServerList | Error | null} list
 */
function unexplained(sessions, list) {
  if (list === null || list instanceof Error) {
    return sessions;
  }

  const severe = list.findings.filter(({ level }) => level === 'bad');
  const explained = list.servers.filter((server) =>
    severe.some(({ group, app }) => group === server.group && app === server.app),
  );
  const names = new Set(explained.map(({ name }) => name));

  // A sender keeps a failure until its own next success, but services leave it after a timeout.
  const serving = new Set(list.servers.filter(({ state }) => state === 'serving').map(({ name }) => name));
  const hasRecovered = (/** @type {Gateway} */ { id, failure }) =>
    serving.has(id) && failure?.status === 'timeout' && failure.age_ms > RECOVERY_MS;

  return sessions.filter((session) => !names.has(session.id) && !hasRecovered(session));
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
  if (isFresh && census && census.missing.length > Math.max(1, LEAVING_SHARE * census.sampled)) {
    const check = 'that their clients reconnect by themselves, and that their address leads to a running gateway.';
    const remedy = `${isBack ? 'Check' : 'Start the gateway again. Check'} ${check}`;
    return [{ ...finding, effect: 'Some users have not come back', remedy }];
  }

  return isBack ? [] : [{ ...finding, remedy: 'Start the gateway again.' }];
}

/**
 * Cause of a loss, and what became of the users.
 *
 * @param {Loss} loss
 */
export function lossInWords({ reason, cause: ofServer, census }) {
  const ofGateway = reason === 'died' ? 'Its process ended.' : 'It was silent for longer than its lease.';
  const cause = ofServer === undefined ? ofGateway : `Its session ended: ${causeInWords(ofServer)}.`;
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
    return [{ level: 'warn', title: 'The process behind this page is not ready', text: sentence(unready) }];
  }

  if (ageMs !== null && ageMs > OLD_MS) {
    const text = `The process behind this page has heard nothing new from the directory for ${duration(ageMs)}.`;
    return [{ level: 'warn', title: 'This page shows old data', text, remedy: 'Open the console of another process.' }];
  }

  const title = 'The process behind this page warns';
  return warning === null ? [] : [{ level: 'warn', title, text: sentence(warning) }];
}

/**
 * Processes that are missing in a report, although they run. A silent or loading node, and a
 * silent or lost gateway, have their own findings.
 *
 * @param {Pick<Snapshot, 'cluster' | 'stats'>} snapshot
 * @param {...(PushStats | ServerList | Error | null)} reports
 */
export function unreported({ cluster, stats }, ...reports) {
  const absent = membersOf(cluster).filter((member) => isSilent(member) || member.isLoading);
  const silent = new Set(absent.map(({ id }) => `node ${id}`));
  const running = new Set(stats?.gateways.filter((one) => silence(one) === null).map(({ id }) => `gateway ${id}`));
  const missing = reports.flatMap((report) => (report === null || report instanceof Error ? [] : report.unknown));
  return [...new Set(missing)].filter((name) => (name.startsWith('gateway ') ? running.has(name) : !silent.has(name)));
}

/**
 * Snapshot without the faults that the one before did not have. A change of the leader makes nodes
 * silent for a moment, and concerns nobody. The report of a dead process is missing before its
 * death is known. `null` if the first snapshot has a fault, because only the next one shows whether
 * the fault stays.
 *
 * @param {Snapshot} now
 * @param {Snapshot | null} before
 * @returns {Snapshot | null}
 */
export function settled(now, before) {
  if (before === null) {
    const { leader, members } = now.cluster;
    const isFine = leader !== null && now.unready === null && members.every(({ state }) => state !== 'unknown');
    return isFine ? { ...now, unreported: [] } : null;
  }

  const states = new Map(before.cluster.members.map(({ id, state }) => [id, state]));
  const members = now.cluster.members.map((member) =>
    member.state === 'unknown' ? { ...member, state: states.get(member.id) ?? member.state } : member,
  );
  const cluster = { ...now.cluster, members, leader: now.cluster.leader ?? before.cluster.leader };
  const lasting = now.unreported.filter((name) => before.unreported.includes(name));
  return { ...now, cluster, unreported: lasting, unready: before.unready === null ? null : now.unready };
}

/**
 * All findings, the red ones first. Without a majority most others follow from that, and are left
 * out.
 *
 * @param {Snapshot} snapshot
 * @param {PushStats | Error | null} pushes `null` if they were not read
 * @param {Store | Error | null} store `null` if it was not read
 * @param {Loss[]} losses
 * @param {Finding[]} webhooks
 * @param {ServerList | Error | null} servers `null` if they were not read
 * @returns {Finding[]}
 */
export function judge(snapshot, pushes, store, losses, webhooks, servers) {
  const directory = ofDirectory(snapshot.cluster, store);
  const judged = ofServers(servers);
  const noCarrier = judged.find(({ kind }) => kind === 'no_carrier');
  const fleet = abridged(judged.filter((finding) => finding !== noCarrier));
  const gateways = snapshot.stats ? ofGateways(gatewaysOf(snapshot), noCarrier) : [];
  const delivery = ofDelivery(unexplained(withDelivery(snapshot.stats?.gateways ?? [], pushes), servers));
  if (!hasMajority(snapshot.cluster)) {
    return [...directory, ...gateways, ...fleet.filter(({ kind }) => kind !== 'silent'), ...delivery];
  }

  const isStoreNamed = directory.some(({ effect }) => effect === STORED_PUSHES_FAIL);
  const results = pushes instanceof Error ? null : pushes;
  const outages = results ? ofOutages(results, isStoreNamed) : [];
  const counts = results ? ofCounts(results, isStoreNamed || outages.length > 0, fleet.length > 0) : [];
  const ofPushes = pushes === null ? [] : ofUnknown(pushes, snapshot.unreported);
  const unknown = ofPushes.length > 0 ? ofPushes : ofMissingReports(servers, snapshot.unreported);

  // Users without pushes come before clients that a drain keeps out.
  const isDrained = byKind(snapshot.stats?.gateways ?? []).gateways.some(({ draining }) => draining);
  const sessions = isDrained ? [...fleet, ...gateways] : [...gateways, ...fleet];
  const urgent = [...sessions, ...delivery, ...directory, ...outages, ...counts, ...ofLosses(losses)];
  const all = [...urgent, ...unknown, ...webhooks, ...ofProcess(snapshot)];
  return all.toSorted((one, other) => Number(other.level === 'bad') - Number(one.level === 'bad'));
}

/**
 * @param {Webhook[]} webhooks
 * @returns {Finding[]}
 */
export function ofWebhooks(webhooks) {
  const failing = webhooks.filter((webhook) => webhook.failing !== null);
  return failing.slice(0, NAMED_MAX).map(({ id, failing }) => ({
    level: 'warn',
    title: `Webhook ${id} has been failing for ${ago(failing?.since).replace(' ago', '')}`,
    text: sentence(failing?.error ?? ''),
    path: ['webhooks'],
  }));
}

/**
 * Headline for all findings.
 *
 * @param {Finding[]} findings
 * @param {string} text headline if no finding concerns users
 * @returns {State}
 */
export function verdict(findings, text) {
  const bad = findings.find((finding) => finding.level === 'bad' && finding.effect !== undefined);
  const worst = bad ?? findings.find((finding) => finding.effect !== undefined);
  if (worst?.effect !== undefined) {
    return { level: worst.level, text: worst.effect };
  }

  const warnings = count(findings.length, 'warning');
  return findings.length === 0 ? { level: 'good', text } : { level: 'warn', text: `${text}, with ${warnings}` };
}
