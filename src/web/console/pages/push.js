/** Test push, with the result for each connection. */
import { can, reachesAll } from '../access.js';
import { cached, change, path } from '../api.js';
import { testClient } from '../client.js';
import { confirm } from '../confirm.js';
import { failure, field, fill, h, link, name, plain } from '../dom.js';
import { count, number } from '../format.js';
import { mark } from '../marks.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').Push} Push */
/** @typedef {import('../bodies.js').PushResult} Result */
/** @typedef {'user' | 'topic' | 'everybody'} Kind */

/** Meaning of each result, in the words of docs/reference/http-api.md. */
const MEANINGS = {
  acked: 'the client has acknowledged the message',
  written: 'the message is in the socket',
  queued: 'the client is disconnected, and gets the message if it resumes',
  gone: 'the connection has ended',
  fenced: 'the gateway must not serve the connection now',
  slow: 'the client read too slowly, and the connection was closed',
  refused: 'the client rejects this message',
  unreachable: 'the gateway was not reached',
  timeout: 'no result in time; the message may still arrive',
};

/** @type {import('../app.js').PageFunction} */
export function page({ query, signal }) {
  const topic = query.get('topic');
  const kinds = /** @type {Kind[]} */ (reachesAll() ? ['user', 'topic', 'everybody'] : ['user', 'topic']);
  const kind = h(
    'select',
    { id: 'kind', onchange: choose },
    kinds.map((value) => h('option', { value, selected: value === 'topic' && topic !== null }, value)),
  );
  const target = h('input', {
    id: 'target',
    value: topic ?? query.get('user') ?? '',
    autocomplete: 'off',
    spellcheck: 'false',
  });
  const event = h('input', { id: 'event', value: 'test', maxlength: 128, autocomplete: 'off' });
  const data = h('textarea', { id: 'data', rows: 3, spellcheck: 'false' }, '{"text":"hello"}');
  const ack = h(
    'select',
    { id: 'ack' },
    h('option', { value: 'written' }, 'is in the socket'),
    h('option', { value: 'client' }, 'was acknowledged by the client'),
  );
  const store = h(
    'select',
    { id: 'store' },
    h('option', { value: '' }, 'only for a topic with a rule'),
    h('option', { value: 'true' }, 'yes'),
    h('option', { value: 'false' }, 'no'),
  );
  const storing = field('Store the message', store);
  const to = field('Name', target);
  const result = h('div', { role: 'status' });
  const go = h('button', { type: 'submit', class: 'main' }, 'Push');
  const fields = [
    field('To', kind),
    to,
    field('Event', event),
    field('Data (JSON)', data),
    field('Wait until the message', ack),
    storing,
  ];
  const form = h('form', { class: 'stack', onsubmit: submit }, fields, h('div', { class: 'buttons' }, go));

  function choose() {
    to.hidden = storing.hidden = kind.value === 'everybody';
    target.required = !to.hidden;
  }

  /** @param {Event} submitted */
  async function submit(submitted) {
    submitted.preventDefault();
    go.disabled = true;
    try {
      const choice = storing.hidden || store.value === '' ? {} : { store: store.value === 'true' };
      const body = { event: event.value, data: parsed(data.value), ack: ack.value, ...choice };
      const began = performance.now();
      const answer = await send(/** @type {Kind} */ (kind.value), target.value, body);
      if (answer) {
        fill(result, outcome(answer, performance.now() - began));
      }
    } catch (error) {
      fill(result, failure(error));
    }
    go.disabled = false;
  }

  const client = testClient(signal, (user) => {
    kind.value = 'user';
    target.value = user;
    choose();
  });
  choose();
  return { title: 'Push', content: [form, result, client] };
}

/** @param {string} text */
function parsed(text) {
  try {
    return JSON.parse(text);
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    throw new Error(`The data is not JSON: ${why}. A text needs quotes.`, { cause: error });
  }
}

/**
 * @param {Kind} kind
 * @param {string} target
 * @param {object} body
 * @returns {Promise<Push | null>} `null` if the user has not confirmed a broadcast
 */
async function send(kind, target, body) {
  if (kind === 'user') {
    return change('POST', path`v1/users/${target}/push`, body);
  }
  if (kind === 'topic') {
    return change('POST', path`v1/topics/${target}/push`, body);
  }
  const all = can('read') ? /** @type {{ connections: number }} */ ((await cached('v1/stats')).body).connections : null;
  const to = all === null ? 'every connected client' : count(all, 'client');
  /** @type {Push | null} */
  let answer = null;
  await confirm({
    title: 'Push to everybody?',
    effect: [`The message goes to ${to} at once.`],
    verb: `Push to ${to}`,
    isHarmful: true,
    run: async () => {
      answer = await change('POST', 'v1/broadcast', body);
      return null;
    },
  });
  return answer;
}

/**
 * @param {Push} push
 * @param {number} ms
 */
function outcome({ outcome: all, delivered, failed, queued = 0, results = [], position, offline }, ms) {
  const level =
    {
      delivered: /** @type {const} */ ('good'),
      accepted: /** @type {const} */ ('good'),
      partial: /** @type {const} */ ('warn'),
    }[all] ?? 'bad';
  const numbers = [
    `${number(delivered)} reached`,
    failed > 0 && `${number(failed)} not reached`,
    queued > 0 && `${number(queued)} waiting`,
  ];
  const rows = table({
    caption: 'Connections',
    key: (/** @type {Result} */ row) => row.connection,
    empty: 'The answer names no connection.',
    columns: [
      { title: 'Connection', cell: (row) => row.connection },
      {
        title: 'Gateway',
        cell: (row) =>
          reachesAll() && can('read') ? link(['gateways', row.gateway], name(row.gateway)) : name(row.gateway),
      },
      {
        title: 'Result',
        kind: 'wide',
        cell: ({ status, reply_error: error }) =>
          error
            ? mark('warn', `${meaning(status)}, but its reply is lacking: ${error.replaceAll('_', ' ')}`)
            : mark(['acked', 'written', 'queued'].includes(status) ? 'good' : 'bad', meaning(status)),
      },
    ],
  });
  rows.show(results);
  return [
    h(
      'p',
      { class: 'state' },
      mark(level, plain(all)),
      ` in ${Math.round(ms)} ms: ${numbers.filter(Boolean).join(', ')}`,
    ),
    position !== undefined && h('p', {}, `Stored at position ${position}. ${presence(offline)}`),
    rows.element,
  ];
}

/** @param {boolean | undefined} offline */
function presence(offline) {
  if (offline === undefined) {
    return 'It is not known whether anybody is connected.';
  }
  return offline ? 'Nobody is connected.' : '';
}

/** @param {string} status */
function meaning(status) {
  const text = MEANINGS[/** @type {keyof typeof MEANINGS} */ (status)];
  return text === undefined ? status : `${status}: ${text}`;
}
