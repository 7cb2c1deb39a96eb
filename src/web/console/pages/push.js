/** Test messages: a push with the result for each connection, and a call with its answer. */
import { can, reachesAll } from '../access.js';
import { ApiError, cached, change, parseExactly, path, send } from '../api.js';
import { TEST_EVENT, testClient } from '../client.js';
import { confirm } from '../confirm.js';
import { failure, field, fill, h, name, plain } from '../dom.js';
import { count, number } from '../format.js';
import { sessionLink } from '../links.js';
import { mark } from '../marks.js';
import { table } from '../table.js';

/** @typedef {import('../bodies.js').CallResponse} CallAnswer */
/** @typedef {import('../rows.js').CallRefusal} CallRefusal */
/** @typedef {import('../bodies.js').PushAnswer} Push */
/** @typedef {import('../bodies.js').PushTarget} Result */
/** @typedef {'user' | 'topic' | 'everybody'} Kind */
/** @typedef {(kind: 'user' | 'connection', id: string) => void} SetReceiver */

/** Meaning of each result, in the words of docs/reference/http-api.md. */
const MEANINGS = {
  acked: 'the client has acknowledged the message',
  written: 'the message is in the socket',
  queued: 'the client is disconnected, and gets the message if it resumes',
  gone: 'the connection has ended',
  fenced: 'the gateway or server must not serve the connection now',
  slow: 'the client read too slowly, and the connection was closed',
  refused: 'the client rejects this message',
  unreachable: 'the gateway or server was not reached',
  timeout: 'no result in time; the message may still arrive',
};

/** Longest wait of a call for a connection, and for its answer, in seconds. */
const CALL_SECONDS_MAX = 300;

const MAY_HAVE_RUN = 'The client may have carried out the call.';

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
    to.hidden = kind.value === 'everybody';
    storing.hidden = to.hidden;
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
      const answer = await push(/** @type {Kind} */ (kind.value), target.value, body);
      if (answer) {
        fill(result, outcome(answer, performance.now() - began));
      }
    } catch (error) {
      fill(result, failure(error));
    }
    go.disabled = false;
  }

  const client = testClient(signal, (user) => {
    if (kind.value === 'user') {
      target.value ||= user;
    }
  });
  choose();
  return { title: 'Push', content: [form, result, client] };
}

/** @param {string} text */
function parsed(text) {
  try {
    return parseExactly(text);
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
async function push(kind, target, body) {
  if (kind === 'user') {
    return change('POST', path`v1/users/${target}/push`, body);
  }
  if (kind === 'topic') {
    return change('POST', path`v1/topics/${target}/push`, body).catch((error) => {
      const isEmpty = error instanceof ApiError && error.code === 'offline' && !error.body.queued;
      throw isEmpty ? new Error('Nobody subscribes to this topic. The test client can join it.') : error;
    });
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
  const levels = /** @type {const} */ ({ delivered: 'good', accepted: 'good', partial: 'warn', failed: 'bad' });
  const level = levels[all] ?? 'bad';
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
      { title: 'Gateway or server', cell: (row) => sessionLink(row.gateway) },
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

/** @type {import('../app.js').PageFunction} */
export function callPage({ query, signal }) {
  const { fields, setReceiver, offerUser, request } = callFields();
  const result = h('div', { role: 'status' });
  const go = h('button', { type: 'submit', class: 'main' }, 'Call');
  const giveUp = h('button', { type: 'button', hidden: true, onclick: () => waiting.abort() }, 'Give up');
  const form = h('form', { class: 'stack', onsubmit: submit }, fields, h('div', { class: 'buttons' }, go, giveUp));
  let waiting = new AbortController();

  /** @param {Event} submitted */
  async function submit(submitted) {
    submitted.preventDefault();
    try {
      const { route, body } = request();
      waiting = new AbortController();
      go.disabled = true;
      giveUp.hidden = false;
      fill(result, h('p', { class: 'state' }, 'Waiting for the answer …'));
      fill(result, await call(route, body, AbortSignal.any([signal, waiting.signal]), setReceiver));
    } catch (error) {
      fill(result, failure(error));
    }

    go.disabled = false;
    if (document.activeElement === giveUp) {
      go.focus();
    }
    giveUp.hidden = true;
  }

  const connection = query.get('connection');
  setReceiver(connection === null ? 'user' : 'connection', connection ?? query.get('user') ?? '');
  return { title: 'Call', content: [form, result, testClient(signal, offerUser)] };
}

/** Inputs of a call. `request` reads all of them. */
function callFields() {
  const text = { autocomplete: 'off', spellcheck: 'false' };
  const seconds = { type: 'number', step: 'any', max: CALL_SECONDS_MAX, required: true };
  const options = ['user', 'connection'].map((value) => h('option', { value }, value));
  const kind = h('select', { id: 'kind', onchange: choose }, options);
  const target = h('input', { id: 'target', required: true, ...text });
  const event = h('input', { id: 'event', value: TEST_EVENT, maxlength: 128, required: true, ...text });
  const data = h('textarea', { id: 'data', rows: 3, spellcheck: 'false' }, '{"text":"hello"}');
  const devices = h('input', { id: 'devices', ...text });
  const wait = h('input', { id: 'wait', value: 0, min: 0, ...seconds });
  const timeout = h('input', { id: 'timeout', value: 30, min: 0.001, ...seconds });

  const ofUser = [
    field('Devices (optional)', devices, 'Separated by commas. Exactly one connection must match'),
    field('Wait for a connection (seconds)', wait),
  ];

  function choose() {
    wait.disabled = kind.value !== 'user';
    for (const one of ofUser) {
      one.hidden = wait.disabled;
    }
  }

  /** @type {SetReceiver} */
  function setReceiver(to, id) {
    kind.value = to;
    target.value = id;
    choose();
  }

  /** @param {string} user */
  function offerUser(user) {
    if (target.value === '') {
      setReceiver('user', user);
    }
  }

  function request() {
    const ms = (/** @type {HTMLInputElement} */ input) => Math.round(input.valueAsNumber * 1000);
    const body = { event: event.value, data: parsed(data.value.trim() || 'null'), timeout_ms: ms(timeout) };
    if (kind.value !== 'user') {
      return { route: path`v1/connections/${target.value.trim()}/call`, body };
    }

    const names = devices.value.split(',').flatMap((device) => device.trim() || []);
    const narrowed = devices.value.trim() ? { devices: names } : {};
    return { route: path`v1/users/${target.value}/call`, body: { ...body, ...narrowed, wait_ms: ms(wait) } };
  }

  const fields = [
    field('To', kind),
    field('Name', target),
    field('Event', event),
    field('Data (JSON)', data),
    ...ofUser,
    field('Wait for the answer (seconds)', timeout),
  ];
  return { fields, setReceiver, offerUser, request };
}

/**
 * Sends a call once, and returns its result as elements.
 *
 * @param {string} route
 * @param {object} body
 * @param {AbortSignal} signal gives the call up
 * @param {SetReceiver} setReceiver
 */
async function call(route, body, signal, setReceiver) {
  const began = performance.now();
  const elapsed = () => `${number(Math.round(performance.now() - began))} ms`;

  try {
    const response = await send('POST', route, { body, signal });
    return answered(parseExactly(await response.text()), elapsed());
  } catch (error) {
    if (!signal.aborted) {
      return unanswered(error, elapsed(), setReceiver);
    }
    return [
      h('p', { class: 'state' }, mark('warn', 'given up'), ` after ${elapsed()}`),
      h('p', {}, `${MAY_HAVE_RUN} If it has got the call, it is told to stop.`),
    ];
  }
}

/**
 * @param {CallAnswer} answer
 * @param {string} elapsed
 */
function answered({ reply, error, connection, gateway }, elapsed) {
  const word = error ? mark('bad', 'error of the handler') : mark('good', 'reply');
  const value = error ? error.data : reply;
  return [
    h('p', { class: 'state' }, word, ` in ${elapsed} from ${connection} at `, sessionLink(gateway)),
    error && h('p', {}, h('code', {}, name(error.code)), error.message !== '' && [': ', name(error.message)]),
    value !== undefined && h('p', { class: 'answer' }, h('code', { class: 'payload' }, plain(JSON.stringify(value)))),
  ];
}

/**
 * @param {unknown} error
 * @param {string} elapsed
 * @param {SetReceiver} setReceiver
 */
function unanswered(error, elapsed, setReceiver) {
  const { status, body } = error instanceof ApiError ? error : { status: 0, body: {} };
  const { error: { applied } = {}, reason, connections = [] } = /** @type {CallRefusal} */ (body);
  // Without a word of the API, a lost response or the 5xx of a proxy says nothing about the call.
  const isRefused = applied === undefined ? status >= 400 && status < 500 : applied === 'no';
  const word = isRefused ? mark('bad', 'not carried out') : mark('warn', 'outcome unknown');

  const rows = table({
    caption: 'Connections',
    key: (/** @type {(typeof connections)[number]} */ row) => row.connection,
    empty: '',
    columns: [
      { title: 'Device', kind: 'wide', cell: ({ device }) => name(device) },
      {
        title: 'Connection',
        kind: 'action',
        cell: ({ connection }) =>
          h('button', { type: 'button', onclick: () => setReceiver('connection', connection) }, `Choose ${connection}`),
      },
    ],
  });
  rows.show(connections);

  return [
    h('p', { class: 'state' }, word, ` after ${elapsed}`, reason && `: ${plain(reason.replaceAll('_', ' '))}`),
    h('p', { class: 'facts' }, plain(error instanceof Error ? error.message : String(error))),
    !isRefused && applied === undefined && h('p', {}, MAY_HAVE_RUN),
    connections.length > 0 && rows.element,
  ];
}
