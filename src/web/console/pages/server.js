/**
 * One server: its description, its state and its connections, or the end of its session.
 *
 * @import { EndedServer, Server, ServerList } from '../bodies.js'
 * @import { Event as Change } from '../bodies.js'
 */
import { can, current, reachesCluster } from '../access.js';
import { app } from '../api.js';
import { fact, fill, h, name, plain, withCommands } from '../dom.js';
import { serverDrainButton } from '../drain.js';
import { ago, duration, number } from '../format.js';
import { applicationLink, sessionLink } from '../links.js';
import { followGateways } from '../losses.js';
import { findingList, mark, stateMark } from '../marks.js';
import { asFinding, concerns, ENDS, followServers, ofServers, stateOfServer } from '../servers.js';
import { lossSection } from './gateway.js';
import { eventItem, lease } from './gateways.js';
import { libraryOf } from './servers.js';
import { connectionList } from './users.js';

/** @type {import('../app.js').PageFunction} */
export function page({ names: [id = ''], signal }) {
  const facts = h('dl', { class: 'details' });
  const findings = h('ul', { class: 'findings' });
  const notes = h('div', { class: 'state', role: 'status' });
  const actions = h('div', { class: 'buttons' });
  const loss = lossSection();
  const events = h('ol', { class: 'events' });
  const latest = h('section', { hidden: true }, h('h2', {}, 'Latest events'), events);
  const connections = connectionList({ gateway: id }, 'It has no connections.', signal);
  const served = h('section', { hidden: true }, h('h2', {}, 'Connections'), connections);

  /** @type {ServerList | Error | null} */
  let list = null;
  /** @type {Server | undefined} */
  let server;
  /** @type {import('../losses.js').GatewayHistory} */
  let history = { events: [], losses: [], isCurrent: false };

  function show() {
    if (list instanceof Error) {
      fill(facts, fact('State', mark('warn', 'unknown')));
      fill(findings, findingList(ofServers(list), false));
    } else if (list) {
      showListed(list);
    }
  }

  /** @param {ServerList} list */
  function showListed(list) {
    server = list.servers.find(({ name }) => name === id);
    const end = server ? undefined : list.ended.find(({ name }) => name === id);
    const otherApp = appToSelect(server ?? end);
    const mayDrain = can('control') && reachesCluster();

    fill(facts, server ? details(server) : detailsOfEnd(end, history.events));
    fill(findings, server && findingList(findingsOf(server, list), false));
    fill(
      notes,
      end && h('p', { class: 'notice' }, withCommands(plain(end.advice))),
      otherApp !== null && h('p', { class: 'notice' }, `Select the app ${otherApp} to see the users of this server.`),
    );
    fill(actions, mayDrain && server && serverDrainButton(server, () => server?.connections ?? 0));
    served.hidden = !server || otherApp !== null;
    loss.show(otherApp === null ? history.losses : []);
  }

  followServers(signal, (now) => {
    list = now;
    show();
  });

  const onHistory = (/** @type {typeof history} */ now) => {
    history = now;
    latest.hidden = now.events.length === 0;
    fill(events, now.events.slice(0, 10).map(eventItem));
    show();
  };
  followGateways(signal, onHistory, id);

  return { title: id, content: [facts, findings, notes, actions, loss.element, served, latest] };
}

/**
 * App of a server, if the console shows the users of another one.
 *
 * @param {Server | EndedServer | undefined} server
 */
function appToSelect(server) {
  const shown = current()?.app ?? app.get();
  return server && (server.app ?? '') !== shown ? (server.app ?? 'default') : null;
}

/**
 * Findings that explain the state of a server.
 *
 * @param {Server} server
 * @param {ServerList} list
 */
function findingsOf(server, { findings }) {
  return server.state === 'serving' ? [] : findings.filter((finding) => concerns(finding, server)).map(asFinding);
}

/** @param {Server} server */
function details(server) {
  return [
    fact('State', stateMark(stateOfServer(server))),
    fact('Application', applicationLink(server.group, server.app)),
    fact('Connections', number(server.connections)),
    fact('Carrier', sessionLink(server.carrier)),
    fact('Lease', lease(server)),
    fact('Host', reported(server.host)),
    fact('Process id', reported(server.pid)),
    fact('Library', reported(libraryOf(server))),
    server.key !== null && fact('Key', name(server.key)),
    fact('Connects from', reported(server.remote)),
  ];
}

/**
 * @param {EndedServer | undefined} end
 * @param {Change[]} events those of the server, which reach further back than the list of ends
 */
function detailsOfEnd(end, events) {
  if (!end) {
    const down = events.find(({ type }) => type === 'gateway.down');
    return [fact('State', mark('warn', 'has no session')), down && fact('Ended', ago(down.at))];
  }

  return [
    fact('State', stateMark(ENDS[end.cause])),
    fact('Application', applicationLink(end.group, end.app)),
    fact('Ended', `${duration(end.age_ms)} ago`),
    fact('Connections at its end', number(end.connections)),
    fact('Last carrier', sessionLink(end.carrier)),
    fact('Host', reported(end.host)),
    end.key !== null && fact('Key', name(end.key)),
  ];
}

/** @param {string | number | null} value */
function reported(value) {
  return value === null ? 'not reported' : name(String(value));
}
