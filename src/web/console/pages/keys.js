/** Keys of services. */
import { current, keyPolicy } from '../access.js';
import { cached, change, path } from '../api.js';
import { confirm } from '../confirm.js';
import { checkbox, field, h, name, plain } from '../dom.js';
import { time } from '../format.js';
import { secret } from '../secret.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').Key} Key */

const ROLES = {
  read: 'lookups, watches and the state of the cluster',
  push: 'pushes; with read also stored messages',
  control: 'disconnects, bans, drains, webhooks, and deletion of stored messages',
  gateway: 'custom gateways',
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
  const made = h('div', { role: 'status' });
  const keys = table({
    caption: 'Keys',
    key: (/** @type {Key} */ key) => JSON.stringify([key.app, key.name]),
    empty: 'There is no key.',
    columns: [
      { title: 'Name', kind: 'wide', cell: (key) => name(fullName(key)) },
      { title: 'Roles', cell: (key) => key.roles.join(', ') },
      { title: 'Reaches', kind: 'wide', cell: reaches },
      { title: 'Created', cell: (key) => time(key.created) },
      { title: 'Expires', cell: (key) => (key.expires === null ? 'never' : time(key.expires)) },
      { title: 'Action', kind: 'action', cell: revokeButton },
    ],
  });

  async function refresh() {
    try {
      const { body } = /** @type {{ body: { keys: Key[] } }} */ (await cached('v1/keys', signal));
      keys.show(body.keys);
    } catch (error) {
      if (!signal.aborted) {
        keys.fail(error);
      }
    }
  }

  /** @param {Promise<boolean>} done */
  async function after(done) {
    if (await done) {
      await refresh();
    }
  }

  /** @param {Key} key */
  function revokeButton(key) {
    const id = fullName(key);
    const ask = () => void after(revoke(key));
    return h('button', { type: 'button', onclick: ask, 'aria-label': `Revoke ${plain(id)}` }, 'Revoke');
  }

  const show = (/** @type {string} */ text) => made.replaceChildren(secret('The new key', text));
  const ask = () => void after(create(show));
  void refresh();

  const policy = POLICIES[keyPolicy()];
  const add = h('button', { type: 'button', class: 'main', onclick: ask }, 'Create a key …');
  return { title: 'Keys', content: [policy && h('p', { class: 'notice warn' }, policy), add, made, keys.element] };
}

/** @param {Key} key */
function reaches({ users, topics }) {
  const all = [...users, ...topics.map((topic) => `topic ${topic}`)];
  return all.length === 0 ? 'everybody' : all.flatMap((pattern, index) => [index > 0 && ', ', name(pattern)]);
}

/** @param {(key: string) => void} show */
function create(show) {
  const id = h('input', { id: 'name', name: 'name', required: true, autocomplete: 'off' });
  const roles = Object.entries(ROLES).map(([role, what]) => {
    const box = { name: 'roles', value: role, id: `role-${role}`, checked: role === 'read' };
    return checkbox(box, role, h('span', { class: 'hint' }, what));
  });
  const ttl = h('input', { id: 'ttl', name: 'ttl', placeholder: '90d' });
  const users = h('input', {
    id: 'patterns',
    name: 'users',
    placeholder: 'acme:*',
    autocomplete: 'off',
    spellcheck: 'false',
  });

  const fields = [
    field('Name', id),
    h('fieldset', {}, h('legend', {}, 'Roles'), roles),
    field('Valid for (optional)', ttl, 'Such as 12h or 90d; without it the key has no end'),
    field('Users (optional)', users, 'Patterns separated by spaces; without any the key reaches everybody'),
  ];

  return confirm({
    title: 'Create a key',
    effect: ['A service or a person with the key has its rights at once.'],
    verb: 'Create',
    fields,
    run: async (form) => {
      const patterns = String(form.get('users')).split(/\s+/).filter(Boolean);
      const body = {
        name: form.get('name'),
        roles: form.getAll('roles'),
        users: patterns,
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

/** @param {Key} key */
function revoke(key) {
  const id = fullName(key);
  const own = current()?.name === id ? ' It is the key that you use now, so you are signed out.' : '';
  return confirm({
    title: `Revoke the key ${plain(id)}?`,
    effect: [`Every request with this key is refused from now on. That can’t be undone.${own}`],
    verb: 'Revoke the key',
    isHarmful: true,
    run: async () => {
      await change('DELETE', path`v1/keys/${key.name}?app=${key.app ?? 'default'}`);
      return `The key ${plain(id)} is revoked.`;
    },
  });
}
