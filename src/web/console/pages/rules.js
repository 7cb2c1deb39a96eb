/** Message rules of the app, and the store of the cluster. */
import { cached, change, get, path } from '../api.js';
import { confirm } from '../confirm.js';
import { findingsOf, followDiagnosis } from '../diagnosis.js';
import { field, fill, h, name, plain, short } from '../dom.js';
import { number, separated } from '../format.js';
import { findingList } from '../marks.js';
import { followStore, storeFacts } from '../store.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').MessageRuleDetails} Rule */

/** Limits of each stream: field of the API, and label. */
const LIMITS = /** @type {const} */ ([
  ['count', 'Messages'],
  ['age_s', 'Age in seconds'],
  ['bytes', 'Bytes'],
]);

const UNCONFIRMED = 'Seconds to confirm';

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const store = h('div', { class: 'facts', role: 'status' });
  const findings = h('ul', { class: 'findings' });
  /** @type {Rule[]} */
  let all = [];
  const rules = table({
    caption: 'Message rules',
    key: (/** @type {Rule} */ rule) => rule.name,
    empty: 'There is no rule, so no message is stored.',
    columns: [
      { title: 'Name', cell: (rule) => name(rule.name) },
      { title: 'Users', kind: 'wide', cell: (rule) => patterns(rule.users) },
      { title: 'Topics', kind: 'wide', cell: (rule) => patterns(rule.topics) },
      ...LIMITS.map(([limit, title]) => ({
        title,
        kind: /** @type {const} */ ('number'),
        cell: (/** @type {Rule} */ rule) => number(rule[limit]),
      })),
      { title: UNCONFIRMED, kind: 'number', cell: ({ unconfirmed_after_s: delay }) => (delay ? number(delay) : '–') },
      { title: 'Action', kind: 'action', cell: (rule) => actions(rule.name) },
    ],
  });

  /** @param {string} id */
  function actions(id) {
    /** @type {(verb: string, ask: () => Promise<boolean>) => HTMLElement} */
    const button = (verb, ask) =>
      h('button', { type: 'button', onclick: () => void ask(), 'aria-label': `${verb} ${plain(id)}` }, verb);
    const current = () => all.find((rule) => rule.name === id);
    return [button('Change', () => edit(current())), ' ', button('Remove', () => remove(id))];
  }

  rules.follow(signal, async () => {
    all = /** @type {{ rules: Rule[] }} */ ((await cached('v1/message-rules', signal)).body).rules;
    return all;
  });
  followStore(signal, (now) => fill(store, storeFacts(now)));
  followDiagnosis(signal, (diagnosis) => {
    const found = findingsOf(diagnosis, ({ subject }) => subject === 'store');
    fill(findings, findingList(found, false));
  });

  const create = () => void edit(undefined);
  const add = h('button', { type: 'button', class: 'main', onclick: create }, 'Create a rule …');
  return { title: 'Message rules', content: [findings, store, add, rules.element] };
}

/** @param {string[]} texts */
function patterns(texts) {
  return texts.length === 0 ? '–' : texts.map((pattern) => h('div', {}, name(pattern)));
}

/**
 * Asks for a new rule, or for the changes of one.
 *
 * @param {Rule | undefined} rule
 */
function edit(rule) {
  const id = h('input', { id: 'name', name: 'name', required: true, autocomplete: 'off' });
  const lines = (/** @type {'users' | 'topics'} */ kind) =>
    h('textarea', { id: kind, name: kind, rows: 2, spellcheck: 'false' }, rule?.[kind].join('\n'));
  const placeholder = rule ? 'unchanged' : 'default';
  const limits = LIMITS.map(([limit, label]) =>
    field(label, h('input', { id: limit, name: limit, type: 'number', value: rule?.[limit], placeholder })),
  );
  const delay = h('input', { id: 'delay', name: 'delay', type: 'number', min: 0, value: rule?.unconfirmed_after_s });

  return confirm({
    title: rule ? `Change the rule ${short(rule.name)}` : 'Create a rule',
    effect: ['Pushes to these topics are stored, and pushes to these users can be. The limits hold for each of them.'],
    verb: rule ? 'Save' : 'Create',
    fields: [
      !rule && field('Name', id),
      field('Users', lines('users'), 'Patterns such as *, separated by commas or lines'),
      field('Topics', lines('topics'), 'Patterns such as room:*, separated by commas or lines'),
      ...limits,
      field(UNCONFIRMED, delay, 'Then an unconfirmed message to a user causes inbox.unconfirmed. Empty: never'),
    ],
    run: async (form) => {
      if (!rule) {
        await checkFree(id.value);
      }

      const target = rule?.name ?? id.value;
      await change('PUT', path`v1/message-rules/${target}`, changes(form, rule));
      return `The rule ${short(target)} applies.`;
    },
  });
}

/**
 * Refuses the name of a rule that exists now, which the table may not show yet.
 *
 * @param {string} id
 */
async function checkFree(id) {
  const { rules } = /** @type {{ rules: Rule[] }} */ (await get('v1/message-rules'));
  if (rules.some((other) => other.name === id)) {
    throw new Error('A rule has this name already. Change that rule, or choose another name.');
  }
}

/**
 * Fields of the form that differ from `rule`. The others may have changed elsewhere, and stay.
 *
 * @param {FormData} form
 * @param {Rule | undefined} rule
 */
function changes(form, rule) {
  /** @type {Record<string, string[] | number>} */
  const body = {};
  for (const kind of /** @type {const} */ (['users', 'topics'])) {
    // A pattern that the rule has already may contain a comma.
    const lines = String(form.get(kind)).split(/\r?\n/);
    const texts = lines.flatMap((line) => (rule?.[kind].includes(line) ? line : separated(line)));
    if (texts.join('\n') !== rule?.[kind].join('\n')) {
      body[kind] = texts;
    }
  }
  for (const [limit] of LIMITS) {
    if (form.get(limit) && Number(form.get(limit)) !== rule?.[limit]) {
      body[limit] = Number(form.get(limit));
    }
  }

  const delay = Number(form.get('delay'));
  if (delay !== (rule?.unconfirmed_after_s ?? 0)) {
    body.unconfirmed_after_s = delay;
  }
  return body;
}

/** @param {string} id */
function remove(id) {
  return confirm({
    title: `Remove the rule ${short(id)}?`,
    effect: ['Unless another rule covers them, its users and topics get no stored messages, old or new.'],
    verb: 'Remove the rule',
    isHarmful: true,
    run: async () => {
      await change('DELETE', path`v1/message-rules/${id}`);
      return `The rule ${short(id)} is removed.`;
    },
  });
}
