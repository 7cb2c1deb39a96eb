/** Operations that a session sends for member rules, in orders that no cluster gives on demand. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { matchesAny, parsePattern } from '../src/patterns.js';
import { Health } from '../src/registry/health.js';
import { Log } from '../src/registry/log.js';
import { OpenCalls } from '../src/registry/open-calls.js';
import { Entry } from '../src/registry/registration.js';
import { Session } from '../src/registry/session.js';

const RULES = { version: 5, topics: ['room:*'] };
const RENEWAL = { serve_ms: 60_000, renew_every_ms: 20_000, granted: [], requests: [], draining: false, revision: 1 };
const REFUSAL = { error: { code: 'too_large', message: '--memberships-max', temporary: false } };

/** Session, and the responses to its batches. */
class Exchange {
  id = 's-1';
  /** @type {typeof RULES | undefined} */
  rules;
  /** Results other than a success, by the text of their operation. @type {Map<string, object>} */
  results = new Map();
  #serial = 0;

  /** @param {import('node:test').TestContext} t */
  constructor(t) {
    const log = new Log(() => {});
    this.session = new Session(new OpenCalls(1, log.error), log, new Health(log, {}), undefined);
    t.after(() => this.session.close());
    this.sync();
  }

  /** @param {string} user */
  join(user) {
    const entry = new Entry(++this.#serial, user, { push: () => true, close() {}, missed() {} }, {});
    this.session.add(entry);
    return { entry, subscription: this.session.join(entry, 'room:7') };
  }

  /** Answers one batch, and returns its operations for members. */
  sync() {
    const batch = this.session.batch();
    const texts = batch.ops.map((/** @type {any} */ { op, user, version }) => `${op} ${user ?? version}`);
    const results = texts.map((text) => this.results.get(text) ?? { granted: 1 });
    const notice = batch.member_rules ? this.rules : this.rules && { version: this.rules.version };

    this.session.renew({ ...RENEWAL, session: this.id, results, member_rules: notice }, performance.now(), batch);
    return texts.filter((text) => text.includes('member'));
  }

  /** Answers batches until nothing is left, and returns those with operations for members. */
  settle() {
    const batches = [this.sync()];
    while (this.session.hasUnsent) {
      batches.push(this.sync());
      assert.ok(batches.length < 100, 'the session keeps sending');
    }
    return batches.filter((batch) => batch.length > 0);
  }
}

test('patterns have the escapes of the directory', () => {
  assert.deepEqual(parsePattern(String.raw`a\*b*\\*\c😀`), ['a*b', '\\', '\\c😀']);
  assert.ok(matchesAny([parsePattern('\u2028*\\')], '\u2028a\\'));
});

test('a late rule and a new session join in slices, and report after the last result', (t) => {
  const exchange = new Exchange(t);
  for (let number = 0; number < 6000; number++) exchange.join(`user-${number % 3000}`);
  assert.deepEqual(exchange.settle(), []);

  exchange.rules = RULES;
  for (const id of ['s-1', 's-2']) {
    exchange.id = id;
    const batches = exchange.settle();
    assert.deepEqual(batches.pop(), ['members_reported 5']);
    assert.equal(batches.flat().length, 3000);
    assert.ok(batches.every((batch) => batch.length <= 500));
  }

  exchange.rules = { version: 4, topics: [] };
  assert.deepEqual(exchange.settle(), []);

  exchange.rules = { version: 6, topics: [] };
  assert.equal(exchange.settle().flat().filter((text) => text.startsWith('leave_member')).length, 3000);
});

test('a join waits for rules that its response has announced', (t) => {
  const exchange = new Exchange(t);
  exchange.rules = RULES;
  const { entry } = exchange.join('ann');

  while (!exchange.sync().includes('join_member ann')) {
    assert.ok(exchange.session.hasUnsent);
    assert.ok(!exchange.session.members.isSettled(entry, 'room:7'));
  }
  assert.ok(exchange.session.members.isSettled(entry, 'room:7'));
});

test('a waiting socket is no member, and holds up no report', (t) => {
  const exchange = new Exchange(t);
  exchange.results.set('register ann', { pending: true });
  exchange.join('ann');
  exchange.rules = RULES;
  exchange.id = 's-2';
  assert.deepEqual(exchange.settle(), [['members_reported 5']]);
});

test('the limit undoes a new subscription, and accepted ones are tried again', (t) => {
  let now = performance.now();
  t.mock.method(performance, 'now', () => now);
  const exchange = new Exchange(t);
  exchange.rules = RULES;
  exchange.settle();
  for (const user of ['ann', 'bob', 'eve']) exchange.results.set(`join_member ${user}`, REFUSAL);

  const { subscription } = exchange.join('ann');
  assert.deepEqual(exchange.settle(), [['join_member ann']]);
  assert.match(`${subscription.refusal}`, /memberships-max/);
  assert.equal(exchange.session.topics.count('room:7'), 0);

  for (const user of ['ann', 'bob', 'eve']) exchange.join(user).subscription.isAccepted = true;
  assert.deepEqual(exchange.settle().at(-1), ['members_reported 0']);

  now += exchange.session.pauseMs + 1;
  assert.deepEqual(exchange.settle(), [['join_member ann']]);

  exchange.results.clear();
  now += exchange.session.pauseMs + 1;
  const healing = [['join_member bob'], ['join_member eve', 'join_member ann'], ['members_reported 5']];
  assert.deepEqual(exchange.settle(), healing);
});
