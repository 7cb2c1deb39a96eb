/** Keys of services. */
import { current, keyPolicy } from '../access.js';
import { cached, change, path } from '../api.js';
import { confirm } from '../confirm.js';
import { checkbox, field, h, name, plain } from '../dom.js';
import { count, listed, sentence, time } from '../format.js';
import { serversLink } from '../links.js';
import { secret } from '../secret.js';
import { followServers, readServers, serversInWords } from '../servers.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').KeyDetails} Key */
/** @typedef {import('../bodies.js').ServerList} ServerList */

const ROLES = {
  read: 'lookups, watches and the state of the cluster',
  push: 'pushes; with read also stored messages',
  control: 'disconnects, bans, drains, webhooks, and deletion of stored messages',
  gateway: 'your own servers, and custom gateways',
  admin: 'everything',
};

/** Warnings by the use of keys in the process behind the page. */
const POLICIES = {
  ignored: 'This process ignores keys: every request has all rights. Keys take effect in a secured cluster.',
  accepted: 'This process does not require keys yet: a request without a valid key has all rights.',
  required: null,
};

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  /** @type {Key[] | null} */
  let rows = null;
  /** @type {ServerList | Error | null} */
  let servers = null;

  const made = h('div', { role: 'status' });
  const keys = table({
    caption: 'Keys',
    key: (/** @type {Key} */ key) => JSON.stringify([key.app, key.name]),
    empty: 'There is no key.',
    columns: [
      { title: 'Name', cell: (key) => name(fullName(key)) },
      { title: 'Roles', cell: (key) => key.roles.join(', ') },
      { title: 'Reaches', kind: 'wide', cell: reaches },
      { title: 'Used by', kind: 'wide', cell: (key) => servers && usage(key, servers) },
      { title: 'Created', cell: (key) => time(key.created) },
      { title: 'Expires', cell: (key) => (key.expires === null ? 'never' : time(key.expires)) },
      { title: 'Action', kind: 'action', cell: revokeButton },
    ],
  });

  /**
   * Keeps news of the servers from covering the error with old rows.
   *
   * @param {unknown} error
   */
  function forget(error) {
    rows = null;
    throw error;
  }

  /** @param {Key} key */
  function revokeButton(key) {
    const id = fullName(key);
    const ask = () => void revoke(key, signal);
    return h('button', { type: 'button', onclick: ask, 'aria-label': `Revoke ${plain(id)}` }, 'Revoke');
  }

  const show = (/** @type {string} */ text) => made.replaceChildren(secret('The new key', text));
  const ask = () => void create(show);
  keys.follow(signal, async () => {
    const { body } = /** @type {{ body: { keys: Key[] } }} */ (await cached('v1/keys', signal).catch(forget));
    rows = body.keys;
    return rows;
  });
  followServers(signal, (now) => {
    servers = now;
    if (rows) {
      keys.show(rows);
    }
  });

  const policy = POLICIES[keyPolicy()];
  const add = h('button', { type: 'button', class: 'main', onclick: ask }, 'Create a key …');
  const warning = policy && h('p', { class: 'notice warn' }, policy);
  const note = h('p', { class: 'facts' }, '“Used by” counts servers on streams, and no requests by HTTP.');
  return { title: 'Keys', content: [warning, add, made, keys.element, note] };
}

/** @param {Key} key */
function opensStreams({ roles }) {
  return roles.includes('gateway') || roles.includes('admin');
}

/**
 * Servers that use a key, and those that may use it, because their carriers don't report.
 *
 * @param {Key} key
 * @param {ServerList} list
 */
function usersOf(key, { servers }) {
  const reached = servers.filter(({ app }) => key.app === undefined || key.app === app);
  return {
    certain: reached.filter((server) => server.key === fullName(key)),
    possible: reached.filter((server) => server.key === null && server.remote === null),
  };
}

/**
 * @param {Key} key
 * @param {ServerList | Error} list
 */
function usage(key, list) {
  if (!opensStreams(key)) {
    return null;
  }
  if (list instanceof Error) {
    return 'not known';
  }

  const { certain, possible } = usersOf(key, list);
  if (certain.length === 0) {
    return possible.length === 0 ? 'no server' : 'not known';
  }
  const words = h('span', { class: 'payload' }, serversInWords(certain));
  return [serversLink({ key: fullName(key) }, words), possible.length > 0 && ', and perhaps more'];
}

/**
 * Paragraphs about the servers that lose their streams with a key.
 *
 * @param {Key} key
 * @param {ServerList | Error} list
 */
function cutOff(key, list) {
  if (list instanceof Error) {
    return [h('p', { class: 'notice warn' }, `It is not known which servers use the key. ${sentence(list.message)}`)];
  }

  const { certain, possible } = usersOf(key, list);
  const carriers = listed([...new Set(possible.map(({ carrier }) => plain(carrier)))]);
  const harm = `This cuts off ${serversInWords(certain)}. Their users get no pushes until the servers have another key.`;
  const doubt = `${count(possible.length, 'server')} at ${carriers} may use the key: no report names their keys.`;
  return [
    certain.length > 0 && h('p', { class: 'notice bad' }, harm),
    possible.length > 0 && h('p', { class: 'notice warn' }, doubt),
    certain.length + possible.length === 0 && h('p', {}, 'No server has a stream with this key.'),
  ];
}

/** @param {Key} key */
function reaches(key) {
  if (key.users.length + key.topics.length === 0) {
    return 'everybody';
  }

  const users = key.users.length > 0 ? key.users.map((user) => `user ${user}`) : ['no user'];
  const topics = key.topics.length > 0 ? key.topics.map((topic) => `topic ${topic}`) : ['no topic'];
  return [...users, ...topics].flatMap((pattern, index) => [index > 0 && ', ', name(pattern)]);
}

/** @param {'users' | 'topics'} kind */
function patternsInput(kind) {
  return h('input', { id: `key-${kind}`, name: kind, placeholder: 'acme:*', autocomplete: 'off', spellcheck: 'false' });
}

/**
 * @param {FormData} form
 * @param {'users' | 'topics'} kind
 */
function patternsOf(form, kind) {
  return String(form.get(kind))
    .split(/[\s,]+/)
    .filter(Boolean);
}

/** @param {(key: string) => void} show */
function create(show) {
  const id = h('input', { id: 'name', name: 'name', required: true, autocomplete: 'off' });
  const roles = Object.entries(ROLES).map(([role, what]) => {
    const box = { name: 'roles', value: role, id: `role-${role}`, checked: role === 'read' };
    return checkbox(box, role, h('span', { class: 'hint' }, what));
  });
  const ttl = h('input', { id: 'ttl', name: 'ttl', placeholder: '90d' });

  const fields = [
    field('Name', id),
    h('fieldset', {}, h('legend', {}, 'Roles'), roles),
    field('Valid for (optional)', ttl, 'Such as 12h or 90d; without it the key has no end'),
    field('Users (optional)', patternsInput('users'), 'Patterns separated by spaces or commas; * for all'),
    field('Topics (optional)', patternsInput('topics'), 'An empty field allows none, unless both are empty'),
  ];

  return confirm({
    title: 'Create a key',
    effect: ['A service or a person with the key has its rights at once.'],
    verb: 'Create',
    fields,
    run: async (form) => {
      const body = {
        name: form.get('name'),
        roles: form.getAll('roles'),
        users: patternsOf(form, 'users'),
        topics: patternsOf(form, 'topics'),
        ttl: form.get('ttl') || null,
      };
      const { key } = await change('POST', 'v1/keys', body);
      show(key);
      return null;
    },
  });
}

/** @param {Key} key */
function fullName({ app, name }) {
  return app === undefined ? name : `${app}/${name}`;
}

/**
 * @param {Key} key
 * @param {AbortSignal} signal
 */
async function revoke(key, signal) {
  const servers = opensStreams(key) ? cutOff(key, await readServers(signal)) : [];
  // The user may have left the page, or pressed a button again, during the read.
  if (signal.aborted || document.querySelector('dialog')) {
    return false;
  }

  const id = fullName(key);
  const own = current()?.name === id ? ' It is the key that you use now, so you are signed out.' : '';
  return confirm({
    title: `Revoke the key ${plain(id)}?`,
    effect: [h('p', {}, `Every request with this key is refused from now on. That can’t be undone.${own}`), ...servers],
    verb: 'Revoke the key',
    isHarmful: true,
    run: async () => {
      await change('DELETE', path`v1/keys/${key.name}?app=${key.app ?? 'default'}`);
      return `The key ${plain(id)} is revoked.`;
    },
  });
}
