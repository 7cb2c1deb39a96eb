/** Apps with their load, settings and secrets. */
import { cached, change, path, send } from '../api.js';
import { confirm } from '../confirm.js';
import { checkbox, field, h, name } from '../dom.js';
import { count, number } from '../format.js';
import { byKind } from '../health.js';
import { mark } from '../marks.js';
import { secret } from '../secret.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').AppDetails} App */
/** @typedef {import('../bodies.js').Stats} Stats */

/** Apps whose connections are counted. Each costs one request. */
const COUNTED = 100;

/** @type {['enabled' | 'clients_without_token' | 'client_events', string][]} */
const SWITCHES = [
  ['enabled', 'Serve clients and services'],
  ['clients_without_token', 'Admit clients without a token'],
  ['client_events', 'Allow client events of Pusher'],
];

/** @type {['connections_max' | 'events_per_second', string, string][]} */
const LIMITS = [
  ['connections_max', 'Connections at most', 'In the whole cluster; 0: no limit'],
  ['events_per_second', 'Events of Pusher per second', 'At each process; 0: no limit'],
];

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const made = h('div', { role: 'status' });
  /** @type {Map<string, Stats | null>} */
  const loads = new Map();

  const apps = table({
    caption: 'Apps',
    key: (/** @type {App} */ app) => `${app.id} ${app.revision}`,
    empty: 'There is no app. Without one, all clients and services belong to the default app.',
    columns: [
      { title: 'App', cell: ({ id }) => name(id) },
      {
        title: 'State',
        narrow: 'bare',
        cell: (app) => (app.enabled ? mark('good', 'enabled') : mark('warn', 'disabled')),
      },
      { title: 'Key for Pusher', kind: 'wide', cell: ({ key }) => (key ? h('code', {}, key) : 'none') },
      { title: 'Users', kind: 'number', cell: ({ id }) => number(loads.get(id)?.users) },
      { title: 'Connections', kind: 'number', cell: (app) => load(app, loads.get(app.id)) },
      { title: 'Action', kind: 'action', cell: (app) => (app.fixed ? 'defined in a file' : buttons(app)) },
    ],
  });

  const show = (/** @type {App} */ app) => made.replaceChildren(secret(`The secret of ${app.id}`, app.secret ?? ''));

  /** @param {App} app */
  function buttons(app) {
    /** @type {(verb: string, label: string, ask: () => Promise<boolean>) => HTMLElement} */
    const button = (verb, label, ask) =>
      h('button', { type: 'button', 'aria-label': label, onclick: () => void ask() }, verb);
    return [
      button('Change', `Change ${app.id}`, () => update(app)),
      button('New secret', `New secret for ${app.id}`, () => rotate(app, show)),
      button('Remove', `Remove ${app.id}`, () => remove(app, loads.get(app.id))),
    ];
  }

  apps.follow(signal, async () => {
    const { body } = /** @type {{ body: { apps: App[] } }} */ (await cached('v1/apps', signal));
    apps.show(body.apps);

    const enabled = body.apps.filter((app) => app.enabled).slice(0, COUNTED);
    const counted = await Promise.all(enabled.map(async ({ id }) => ({ id, stats: await loadOf(id, signal) })));
    loads.clear();
    for (const { id, stats } of counted) {
      loads.set(id, stats);
    }
    return body.apps;
  });

  const add = h('button', { type: 'button', class: 'main', onclick: () => void create(show) }, 'Create an app …');
  return { title: 'Apps', content: [add, made, apps.element] };
}

/**
 * Totals of an app; `null` if they can't be read now.
 *
 * @param {string} id
 * @param {AbortSignal} signal
 * @returns {Promise<Stats | null>}
 */
function loadOf(id, signal) {
  const read = send('GET', 'v1/stats?consistency=cached', { signal, accept: { 'Switchboard-App': id } });
  return read.then((response) => response.json()).catch(() => null);
}

/**
 * @param {App} app
 * @param {Stats | null | undefined} stats
 */
function load({ connections_max: most }, stats) {
  return `${number(stats?.connections)}${most > 0 ? ` of ${number(most)}` : ''}`;
}

/** @param {Partial<App>} app */
function settingFields(app) {
  const switches = SWITCHES.map(([id, label]) => checkbox({ id, name: id, checked: app[id] }, label));
  const limits = LIMITS.map(([id, label, hint]) =>
    field(label, h('input', { id, name: id, type: 'number', min: 0, required: true, value: app[id] ?? 0 }), hint),
  );
  return [h('fieldset', {}, h('legend', {}, 'Features'), switches), ...limits];
}

/** @param {FormData} form */
function settingsOf(form) {
  return Object.fromEntries([
    ...SWITCHES.map(([id]) => [id, form.has(id)]),
    ...LIMITS.map(([id]) => [id, Number(form.get(id))]),
  ]);
}

/** @param {(app: App) => void} show */
function create(show) {
  const id = h('input', { id: 'id', name: 'id', required: true, autocomplete: 'off', spellcheck: 'false' });
  return confirm({
    title: 'Create an app',
    effect: ['An app has its own users, topics, keys and webhooks.'],
    verb: 'Create',
    fields: [
      field('Id', id, 'Letters, digits, “_”, “-” and “.”; it never changes'),
      checkbox({ id: 'pusher', name: 'pusher' }, 'Create a key for clients of Pusher'),
      ...settingFields({ enabled: true }),
    ],
    run: async (form) => {
      // Client events bring a key, unless the request has `pusher: false`.
      const pusher = form.has('pusher') || undefined;
      show(await change('POST', 'v1/apps', { id: form.get('id'), pusher, ...settingsOf(form) }));
      return null;
    },
  });
}

/** @param {App} app */
function update(app) {
  return confirm({
    title: `Change the app ${app.id}`,
    effect: ['The settings apply at once. An app that is not served loses its clients, and its servers are cut off.'],
    verb: 'Save',
    fields: settingFields(app),
    run: async (form) => {
      // The other settings may have changed elsewhere, and stay.
      const before = new Map(Object.entries(app));
      const changes = Object.entries(settingsOf(form)).filter(([id, value]) => value !== before.get(id));
      await change('PATCH', path`v1/apps/${app.id}`, Object.fromEntries(changes));
      return `The app ${app.id} is changed.`;
    },
  });
}

/**
 * @param {App} app
 * @param {(app: App) => void} show
 */
function rotate({ id }, show) {
  return confirm({
    title: `Replace the secret of ${id}?`,
    effect: ['The present secret stays valid for one hour. Its services need the new one by then.'],
    verb: 'Replace the secret',
    isHarmful: true,
    run: async () => {
      show(await change('POST', path`v1/apps/${id}/rotate`, {}));
      return null;
    },
  });
}

/**
 * @param {App} app
 * @param {Stats | null | undefined} stats
 */
function remove({ id }, stats) {
  const clients = stats ? count(stats.connections, 'connection') : 'connections';
  const servers = byKind(stats?.gateways ?? []).servers.length;
  const cut = servers === 0 ? '' : ` It cuts off ${count(servers, 'server')}.`;
  return confirm({
    title: `Remove the app ${id}?`,
    effect: [`This closes its ${clients}, and removes its keys and webhooks.${cut} That can’t be undone.`],
    verb: 'Remove the app',
    isHarmful: true,
    run: async () => {
      await change('DELETE', path`v1/apps/${id}`);
      return `The app ${id} is removed.`;
    },
  });
}
