/** Comparison of the clients, the console, `status`, the metrics and the alerts with the truth. */
import assert from 'node:assert/strict';
import { eventually } from '../browser.js';
import { NODE_APIS, metrics } from './cluster.js';
import * as prometheus from './prometheus.js';
import { json, run } from './shell.js';

/** @import { Console } from './console.js' */
/** @import { Users } from './users.js' */

const HEALTHY = {
  /** Users with an open socket and a welcome. */
  connected: 40,
  /** Users who get their pushes in time. */
  reached: 40,
  /** Users in the directory. */
  online: 40,
  servers: 4,
  stalled: 0,
  undrainedCarriers: 2,
  headline: /^Everybody can be reached$/,
  /** Levels and kinds. A restarted carrier forgets applications, so a kind can occur twice. */
  findings: /** @type {string[]} */ ([]),
  /** Titles of the console's findings that are not about servers. */
  otherTitles: /** @type {string[]} */ ([]),
  /** Alerts that must fire. */
  alerts: /** @type {string[]} */ ([]),
  /** Alerts that fire if the situation lasts, or that an earlier one has left. */
  possibleAlerts: /** @type {string[]} */ ([]),
};

/** @typedef {typeof HEALTHY} Truth */

export class Witnesses {
  /** Sessions that the test has ended so far, by their true cause. */
  ends = { closed: 0, crashed: 0, cut_off: 0, key_revoked: 0 };
  #users;
  #console;
  #previous = { truth: HEALTHY, timeMs: Date.now() };

  /** @param {Users} users @param {Console} webConsole */
  constructor(users, webConsole) {
    this.#users = users;
    this.#console = webConsole;
  }

  /**
   * Waits until every witness tells the truth.
   * @param {string} situation
   * @param {Partial<Truth>} [deviations] from a healthy fleet
   */
  async agree(situation, deviations) {
    const truth = { ...HEALTHY, ...deviations };
    console.log(`== ${Math.round(process.uptime())} s: ${situation}`);

    await eventually(() => this.#askClients(truth));
    await eventually(() => this.#askPrometheus(truth));
    await eventually(() => this.#askMetrics(truth));
    await eventually(() => this.#askConsoleAndStatus(truth));
    await this.#console.screenshot(situation);
    await run('switchboard status; switchboard servers');

    await this.#assertNoFalseAlert(truth);
  }

  /** @param {Truth} truth */
  async #askClients({ connected, reached }) {
    assert.deepEqual(await this.#users.experience(), { connected, reached });
  }

  /** @param {Truth} truth */
  async #askPrometheus({ alerts, possibleAlerts }) {
    assert.deepEqual(without(await prometheus.firing(), possibleAlerts), alerts);
  }

  /** @param {Truth} truth */
  async #askMetrics(truth) {
    for (const api of NODE_APIS) {
      assertHas(await metrics([api]), {
        servers: truth.servers,
        server_connections: truth.online,
        gateways: 2,
        carriers_undrained: truth.undrainedCarriers,
      });
    }

    const ends = Object.entries(this.ends).map(([cause, count]) => [`server_ends_total{cause="${cause}"}`, count]);
    assertHas(await metrics(), {
      ...Object.fromEntries(ends),
      session_deaths_total: this.ends.crashed,
      session_streams: truth.servers,
      session_streams_stalled: truth.stalled,
    });
  }

  /** @param {Truth} truth */
  async #askConsoleAndStatus({ online, servers, headline, findings, otherTitles }) {
    const verdict = await this.#console.verdict();
    assert.match(verdict.headline, headline);
    assertHas(await this.#console.totals(), { online, servers, gateways: 2, gatewayRows: 2, chatRows: 1 });

    /** @type {{ findings: { level: string, kind: string, title: string }[] }} */
    const status = (await json('status')).servers;
    assertHas(status, { count: servers, connections: online, unknown: [] });
    assert.deepEqual(status.findings.map(({ level, kind }) => `${level} ${kind}`).sort(), findings);
    assert.deepEqual(verdict.titles, [...status.findings.map(({ title }) => title), ...otherTitles]);
  }

  /** Covers the whole time since the previous situation. @param {Truth} truth */
  async #assertNoFalseAlert(truth) {
    const previous = this.#previous;
    this.#previous = { truth, timeMs: Date.now() };

    const justified = [previous.truth, truth].flatMap(({ alerts, possibleAlerts }) => [...alerts, ...possibleAlerts]);
    assert.deepEqual(without(await prometheus.fired(previous.timeMs), justified), []);
  }
}

/** @param {string[]} names @param {string[]} excluded */
const without = (names, excluded) => names.filter((name) => !excluded.includes(name));

/**
 * Compares only the fields of `expected`.
 * @param {Record<string, unknown>} actual @param {Record<string, unknown>} expected
 */
export function assertHas(actual, expected) {
  const fields = Object.keys(expected).map((name) => [name, actual[name]]);
  assert.deepEqual(Object.fromEntries(fields), expected);
}
