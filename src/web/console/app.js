/** Start of the console: sign-in, frame and navigation. */
import * as access from './access.js';
import { ApiError, app, cached, get, key, keyEvents } from './api.js';
import { resetTestClient } from './client.js';
import { closeDialog, resultRegion } from './confirm.js';
import { address, failure, field, fill, h, name, plain } from './dom.js';
import { REFRESH_MS, repeat } from './live.js';
import { outageNotice, watchProcess } from './outage.js';
import { page as reference } from './pages/api.js';
import { page as apps } from './pages/apps.js';
import { page as audit } from './pages/audit.js';
import { page as bans } from './pages/bans.js';
import { page as changes } from './pages/changes.js';
import { page as gateway } from './pages/gateway.js';
import { page as gateways } from './pages/gateways.js';
import { page as keys } from './pages/keys.js';
import { page as nodes } from './pages/nodes.js';
import { page as overview } from './pages/overview.js';
import { callPage as call, page as push } from './pages/push.js';
import { page as rules } from './pages/rules.js';
import { page as server } from './pages/server.js';
import { page as servers } from './pages/servers.js';
import { page as topics } from './pages/topics.js';
import { page as user } from './pages/user.js';
import { page as users } from './pages/users.js';
import { page as webhooks } from './pages/webhooks.js';

/**
 * Names from the address, and a signal that ends when the page is left.
 *
 * @typedef {object} Context
 * @property {string[]} names
 * @property {URLSearchParams} query
 * @property {AbortSignal} signal
 *
 * @typedef {object} Page
 * @property {string} title
 * @property {import('./dom.js').Child[]} content
 *
 * @typedef {(context: Context) => Page} PageFunction
 *
 * @typedef {object} MenuEntry
 * @property {string} path first part of the address
 * @property {string} label
 * @property {PageFunction} page
 * @property {PageFunction} [detail] page with a name behind the path
 * @property {import('./rows.js').Role | null} role
 * @property {boolean} [needsAll] whether the key must reach all users and topics
 * @property {boolean} [isShared] whether the page is closed to the keys of apps
 */

/** Groups of the menu, by their titles. @type {Record<string, MenuEntry[]>} */
const GROUPS = {
  Cluster: [
    { path: '', label: 'Overview', page: overview, role: 'read', isShared: true },
    { path: 'nodes', label: 'Directory nodes', page: nodes, role: 'read', isShared: true },
    {
      path: 'gateways',
      label: 'Gateways',
      page: gateways,
      detail: gateway,
      role: 'read',
      needsAll: true,
      isShared: true,
    },
    { path: 'servers', label: 'Servers', page: servers, detail: server, role: 'read', needsAll: true },
  ],
  Clients: [
    { path: 'users', label: 'Users', page: users, detail: user, role: 'read' },
    { path: 'topics', label: 'Topics', page: topics, detail: topics, role: 'read' },
    { path: 'changes', label: 'Changes', page: changes, role: 'read' },
  ],
  Tools: [
    { path: 'push', label: 'Push', page: push, role: 'push' },
    { path: 'call', label: 'Call', page: call, role: 'push' },
    { path: 'api', label: 'API', page: reference, role: null },
  ],
  Administration: [
    { path: 'bans', label: 'Bans', page: bans, role: 'control', needsAll: true },
    { path: 'webhooks', label: 'Webhooks', page: webhooks, role: 'control', needsAll: true },
    { path: 'rules', label: 'Message rules', page: rules, role: 'admin', needsAll: true },
    { path: 'apps', label: 'Apps', page: apps, role: 'admin', needsAll: true, isShared: true },
    { path: 'keys', label: 'Keys', page: keys, role: 'admin', needsAll: true, isShared: true },
    { path: 'audit', label: 'Audit log', page: audit, role: 'admin', needsAll: true, isShared: true },
  ],
};

const MENU_ENTRIES = Object.values(GROUPS).flat();

/** Characters of a heading that fit a phone. */
const HEADING_LENGTH_MAX = 48;

const navigation = h('nav', { 'aria-label': 'Pages', id: 'pages' });
const menu = h(
  'button',
  { type: 'button', class: 'menu', 'aria-controls': 'pages', 'aria-expanded': 'false', onclick: toggle },
  'Menu',
);
const main = h('main', { id: 'content', tabindex: -1 });
const cluster = h('p', { class: 'cluster' });
const appChoice = h('div', { class: 'find' });

function toggle() {
  menu.setAttribute('aria-expanded', String(menu.getAttribute('aria-expanded') === 'false'));
}

/** Ends the work of the page that is shown. */
let leaving = new AbortController();

/** Ends the work for the key of the user. */
let signingOut = new AbortController();

/** Ids of the selectable apps that are disabled. @type {Set<string>} */
let disabledApps = new Set();
const appNotice = h('p', { class: 'notice warn', hidden: true });

/** @param {MenuEntry} entry */
function isAllowed({ role, needsAll = false, isShared = false }) {
  const reaches = (!needsAll || access.reachesAll()) && (!isShared || access.reachesCluster());
  return (role === null || access.can(role)) && reaches;
}

/** Path of the first page for which the key has a role, or of the one that needs none. */
function home() {
  // Every app has users, but not every app has servers.
  if (access.can('read') && !access.reachesCluster()) {
    return 'users';
  }
  return MENU_ENTRIES.find((entry) => entry.role !== null && isAllowed(entry))?.path ?? 'api';
}

/**
 * Links to the allowed pages, in their groups.
 *
 * @param {string} current path of the page that is shown
 */
function menuGroups(current) {
  const linkTo = (/** @type {MenuEntry} */ { path, label }) =>
    h('a', { href: address(path === '' ? [] : [path]), 'aria-current': path === current && 'page' }, label);
  return Object.entries(GROUPS).map(([title, entries]) => {
    const id = `menu-${title}`;
    const links = entries.filter(isAllowed).map(linkTo);
    return links.length > 0 && h('div', { role: 'group', 'aria-labelledby': id }, h('p', { id }, title), links);
  });
}

/** Shows the page of the address. */
function show() {
  leaving.abort();
  leaving = new AbortController();
  closeDialog();

  const [path = '', search = ''] = location.hash.replace(/^#\/?/, '').split('?');
  const [given = '', ...names] = path.split('/').map(decoded);
  const first = given === '' ? home() : given;
  const entry = MENU_ENTRIES.find((entry) => entry.path === first);
  const { title, content } = pageOf(entry, { names, query: new URLSearchParams(search), signal: leaving.signal });

  fill(navigation, menuGroups(first));
  document.title = `${plain(title)} – Switchboard`;
  main.className = first === '' ? 'overview' : '';
  const parts = content.map((child) => h('div', { class: 'part' }, child));
  main.replaceChildren(outageNotice, appNotice, heading(title), ...parts);
  menu.setAttribute('aria-expanded', 'false');
  window.scrollTo(0, 0);
}

/**
 * Heading of a page. A long one is cut off until it has the focus.
 *
 * @param {string} title
 */
function heading(title) {
  const isLong = title.length > HEADING_LENGTH_MAX;
  return h('h1', { class: isLong && 'long', tabindex: isLong && 0 }, name(title));
}

/**
 * @param {MenuEntry | undefined} entry
 * @param {Context} context
 * @returns {Page}
 */
function pageOf(entry, context) {
  if (!entry) {
    return { title: 'No such page', content: [h('p', {}, 'The address names no page of this console.')] };
  }

  if (entry.isShared && !access.reachesCluster()) {
    const why = `This page is about the whole cluster. Your key belongs to the app ${access.current()?.app}.`;
    return { title: entry.label, content: [h('p', { class: 'notice' }, why)] };
  }

  if (!isAllowed(entry)) {
    const { role, label } = entry;
    const why =
      role !== null && !access.can(role)
        ? `This page needs a key with the role ${role}. Yours has: ${access.current()?.roles.join(', ')}.`
        : `This page is about everybody. ${access.reach()}`;
    return { title: label, content: [h('p', { class: 'notice' }, why)] };
  }

  return entry.detail && context.names.length > 0 ? entry.detail(context) : entry.page(context);
}

/** @param {string} part */
function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** Ids of the apps that the key may select. Forgets a selection that is not among them. */
async function selectableApps() {
  if (!access.can('admin') || !access.reachesAll() || !access.reachesCluster()) {
    app.set('');
    return [];
  }

  try {
    const { body } = /** @type {{ body: { apps: { id: string, enabled: boolean }[] } }} */ (await cached('v1/apps'));
    disabledApps = new Set(body.apps.filter(({ enabled }) => !enabled).map(({ id }) => id));
    const ids = body.apps.map(({ id }) => id);
    app.set(ids.includes(app.get()) ? app.get() : '');
    return ids;
  } catch {
    // The choice stays as it is.
    return [...new Set([...appSelect.options].map(({ value }) => value)).add(app.get())].filter(Boolean);
  }
}

const appSelect = h('select', { id: 'app', onchange: chooseApp });
appChoice.append(h('label', { for: 'app' }, 'App'), appSelect);

function chooseApp() {
  app.set(appSelect.value);
  resetTestClient();
  explainApp();
  show();
}

/** Offers the apps that exist now. */
async function offerApps() {
  const ids = await selectableApps();
  fill(
    appSelect,
    ['', ...ids].map((id) => h('option', { value: id }, id || 'default')),
  );
  if (appSelect.value !== app.get()) {
    appSelect.value = app.get();
  }

  app.isChoice = ids.length > 0;
  appChoice.hidden = !app.isChoice;
  explainApp();
}

function explainApp() {
  appNotice.hidden = !disabledApps.has(app.get());
  fill(appNotice, 'The app ', name(app.get()), ' is disabled. It has no clients, and its services are refused.');
}

/** Frame of all pages. */
function frame() {
  const search = h('input', {
    id: 'find',
    type: 'search',
    placeholder: 'User id, or its start',
    autocomplete: 'off',
    spellcheck: 'false',
  });
  const find = h(
    'form',
    { class: 'find', role: 'search', onsubmit: go },
    h('label', { for: 'find' }, 'Find a user'),
    search,
  );

  /** @param {Event} event */
  function go(event) {
    event.preventDefault();
    if (search.value !== '') {
      location.hash = address(['users', search.value]);
      search.value = '';
    }
  }

  const mark = h(
    'a',
    { class: 'mark-link', href: '#/' },
    h('img', { src: 'console/icon.svg', alt: '', width: 26, height: 26 }),
    'Switchboard',
  );
  const skip = h('a', { class: 'skip', href: '#content', onclick: toContent }, 'Skip to the content');
  const leave =
    access.current() && h('button', { type: 'button', class: 'quiet', onclick: () => signIn('') }, 'Sign out');
  const signed = leave && h('div', { class: 'signed' }, whoami(), leave);
  const bar = h('header', {}, mark, cluster, menu, appChoice, access.can('read') && find, signed);
  document.body.replaceChildren(skip, bar, navigation, main, resultRegion);
}

/** @param {Event} event */
function toContent(event) {
  event.preventDefault();
  main.focus();
}

/** Name and roles of the key. */
function whoami() {
  const key = access.current();
  const where = key?.app ? ` in the app ${key.app}` : '';
  return key && h('p', {}, name(key.name), h('span', { class: 'hint' }, key.roles.join(', ') + where));
}

/**
 * Shows the form for the key.
 *
 * @param {string} why
 */
function signIn(why) {
  leaving.abort();
  signingOut.abort();
  resetTestClient();
  key.set('');

  const input = h('input', { id: 'key', type: 'password', required: true, autocomplete: 'off', spellcheck: 'false' });
  const problem = h('div', {}, why !== '' && failure(new Error(why)));
  const go = h('button', { type: 'submit', class: 'main' }, 'Sign in');
  const hint = 'It stays in this tab and is sent to this process only.';
  const create = h('code', {}, 'switchboard keys create NAME --role read');
  const form = h('form', { onsubmit: enter }, h('h1', {}, 'Switchboard'), problem, field('Key', input, hint), go);
  form.append(h('p', { class: 'hint' }, 'An administrator creates keys: ', create));

  document.title = 'Sign in – Switchboard';
  document.body.replaceChildren(h('main', { class: 'sign-in' }, form));
  input.focus();

  /** @param {Event} event */
  async function enter(event) {
    event.preventDefault();
    const text = input.value.trim();
    if (!/^[\x21-\x7e]+$/.test(text)) {
      fill(problem, failure(new Error('A key has no spaces, and only letters, digits and signs of ASCII.')));
      return;
    }

    key.set(text);
    await start();
  }
}

/** Reads the rights of the key, and shows the page or the form. */
async function start() {
  try {
    if (await access.load()) {
      signIn('');
      return;
    }
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 401)) {
      const again = h('button', { type: 'button', class: 'main', onclick: () => void start() }, 'Try again');
      document.body.replaceChildren(h('main', { class: 'sign-in' }, h('h1', {}, 'Switchboard'), failure(error), again));
    }
    return;
  }

  await offerApps();
  frame();
  show();

  signingOut.abort();
  signingOut = new AbortController();
  watchProcess(signingOut.signal);
  void repeat(REFRESH_MS, signingOut.signal, offerApps);
  if (access.can('read')) {
    await showCluster().catch(() => null);
  }
}

/** Names the cluster and the process that answers. */
async function showCluster() {
  /** @type {import('./bodies.js').Info} */
  const info = await get('v1/info');
  const process = info.role === 'gateway' ? `gateway ${plain(info.id)}` : `directory node ${info.id}`;
  const source = h('span', { class: 'hint' }, `seen by ${process}, version ${info.version}`);
  fill(cluster, h('span', {}, 'Cluster ', name(info.cluster)), source);
}

keyEvents.addEventListener('refused', (event) => signIn(/** @type {CustomEvent<string>} */ (event).detail));
window.addEventListener('hashchange', () => {
  // The form for the key has no pages behind it.
  if (main.isConnected) {
    show();
    main.focus({ preventScroll: true });
  }
});
void start();
