/** One gateway: its state, its drain, its connections, and after a loss the users it had. */
import { can } from '../access.js';
import { cached } from '../api.js';
import { findingsOf, followDiagnosis, processesOf } from '../diagnosis.js';
import { address, fact, failure, fill, h, link, name } from '../dom.js';
import { drainButton, drainProgress } from '../drain.js';
import { count, number, time } from '../format.js';
import { stateOf } from '../health.js';
import { serversLink } from '../links.js';
import { REFRESH_MS, repeat } from '../live.js';
import { followGateways, isEndOfServer, lossInWords } from '../losses.js';
import { findingList, mark, stateMark } from '../marks.js';
import { readPushes } from '../pushes.js';
import { table } from '../table.js';
import { eventItem, gatewayRows, lease } from './gateways.js';
import { connectionList } from './users.js';

/** @typedef {import('../rows.js').Gateway} Gateway */
/** @typedef {import('../losses.js').Loss} Loss */

/** Missing users who are shown before the reader asks for more. */
const MISSING = 20;

/** @type {import('../app.js').PageFunction} */
export function page({ names: [id = ''], signal }) {
  const facts = h('dl', { class: 'details' });
  const findings = h('ul', { class: 'findings' });
  const drain = h('p', { hidden: true });
  const actions = h('div', { class: 'buttons' });
  const loss = lossSection();
  const events = h('ol', { class: 'events' });
  const connections = connectionList({ gateway: id }, 'No client is connected to the gateway itself.', signal);
  const served = h('section', { hidden: true }, h('h2', {}, 'Connections'), connections);

  /** @type {Gateway[] | null} */
  let live = null;
  /** @type {import('../bodies.js').PushStats | Error | null} */
  let pushes = null;
  /** @type {Loss[]} */
  let losses = [];
  let hasEndedAsServer = false;
  /** @type {import('../bodies.js').Diagnosis | Error} */
  let diagnosis = new Error('The diagnosis is being read.');

  function show() {
    if (live && isServer() && !signal.aborted) {
      location.replace(address(['servers', id]));
    } else if (live) {
      const gateway = gatewayRows(live, pushes, losses, processesOf(diagnosis)).find((row) => row.id === id);
      const runs = gateway !== undefined && gateway.lostAt === undefined;
      const found = findingsOf(diagnosis, (finding) => runs && finding.name === id);
      fill(facts, details(gateway));
      fill(findings, findingList(found, false));
      fill(actions, can('control') && runs && drainButton(gateway, () => live ?? []));
      served.hidden = !runs;
      showDrain(runs && gateway.draining ? drainProgress(gateway, live) : null);
    }
  }

  /** @param {import('../health.js').State | null} progress */
  function showDrain(progress) {
    drain.hidden = progress === null;
    drain.className = `drain notice ${progress?.level ?? ''}`;
    fill(drain, progress?.text);
  }

  /** Connections and audit entries don't tell servers from gateways, so their links lead here. */
  function isServer() {
    const session = live?.find((row) => row.id === id);
    return session ? session.carrier !== undefined : hasEndedAsServer;
  }

  void repeat(REFRESH_MS, signal, async () => {
    try {
      const { body } = /** @type {{ body: { gateways: Gateway[] } }} */ (
        await cached('v1/gateways?all_apps=true', signal)
      );
      live = body.gateways;
      show();
    } catch (error) {
      live = null;
      showDrain(null);
      fill(findings, h('li', { class: 'bad' }, failure(error)));
    }
  });
  void repeat(REFRESH_MS, signal, async () => {
    pushes = await readPushes(signal);
    show();
  });

  const onHistory = (/** @type {import('../losses.js').GatewayHistory} */ history) => {
    losses = history.losses;
    hasEndedAsServer = history.events.some(isEndOfServer);
    loss.show(losses);
    fill(events, history.events.slice(0, 10).map(eventItem));
    show();
  };
  followGateways(signal, onHistory, id);
  followDiagnosis(signal, (now) => {
    diagnosis = now;
    show();
  });

  const latest = h('section', {}, h('h2', {}, 'Latest events'), events);
  return { title: id, content: [facts, findings, drain, actions, loss.element, served, latest] };
}

/** @param {Gateway | undefined} gateway */
function details(gateway) {
  if (!gateway) {
    return [fact('State', mark('warn', 'does not run'))];
  }

  const state = [fact('State', stateMark(stateOf(gateway))), fact('Lease', lease(gateway))];
  if (gateway.lostAt !== undefined) {
    return state;
  }

  const { id, url, api, connections, version, streams = 0 } = gateway;
  return [
    ...state,
    version && fact('Version', version),
    fact('Connections', number(connections)),
    streams > 0 && fact('Streams', serversLink({ carrier: id }, count(streams, 'server'))),
    fact('Address for clients', url === null ? 'none' : name(url)),
    fact('API', api === undefined ? 'none' : name(api)),
  ];
}

/** Section about a loss of a gateway or a server, with the users who have not come back. */
export function lossSection() {
  const heading = h('h2');
  const facts = h('p', { class: 'facts' });
  const missing = table({
    caption: 'Users who have not come back',
    key: (/** @type {string} */ user) => user,
    empty: '',
    limit: MISSING,
    columns: [{ title: 'Not back', kind: 'wide', cell: (user) => link(['users', user], name(user)) }],
  });
  const element = h('section', { hidden: true }, heading, facts, missing.element);

  /** @param {Loss[]} losses */
  function show(losses) {
    const loss = losses.find(({ census }) => census?.missing.length) ?? losses[0];
    element.hidden = !loss;
    if (loss) {
      fill(heading, 'Lost at ', time(loss.at));
      fill(facts, lossInWords(loss));
      missing.show(loss.census?.missing ?? []);
      missing.element.hidden = !loss.census?.missing.length;
    }
  }

  return { element, show };
}
