/** Back end for tests against a real cluster, which the variable `CLUSTER` describes. */

import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';

interface Cluster {
  api: string;
  urls: string[];
  secretFile: string;
  /** Origin that the second gateway allows, in the test of cookies. */
  site: string;
  browser: string;
  patienceMs: number;
}

export const cluster = JSON.parse(process.env.CLUSTER ?? '') as Cluster;

/** Returns a token that allows these topics, and presence. */
export function mint(sub: string, ...subscribe: string[]): string {
  return sign({ sub, subscribe, presence: true });
}

/** Returns a token for one topic. */
export function mintForTopic(sub: string, topic: string): string {
  return sign({ sub, topic });
}

/** Returns a token with these claims, by default for an hour. */
export function sign(claims: object): string {
  const encode = (part: object) => Buffer.from(JSON.stringify(part)).toString('base64url');
  const iat = Date.now() / 1000;
  const text = `${encode({ alg: 'HS256' })}.${encode({ iat, exp: Math.floor(iat) + 3600, ...claims })}`;
  const secret = readFileSync(cluster.secretFile, 'utf8').trim();
  return `${text}.${createHmac('sha256', secret).update(text).digest('base64url')}`;
}

/** Calls the API, and returns the body of the response. A push may find nobody. */
export async function call(path: string, body?: object, method = 'POST'): Promise<string> {
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(`${cluster.api}/v1/${path}`, { method, headers, body: JSON.stringify(body) });
  const text = await response.text();
  assert.ok(response.ok || text.includes('"offline"'), `${path}: ${text}`);
  return text;
}

/** Response to a call. */
export interface CallResult {
  status: number;
  reply?: unknown;
  error?: { code: string; message: string; data?: unknown; applied?: string };
  reason?: string;
  gateway?: string;
}

/** Calls the client of a user. The signal gives the call up. */
export async function callUser(user: string, event: string, fields: object = {}, signal?: AbortSignal): Promise<CallResult> {
  const body = JSON.stringify({ event, timeout_ms: Math.min(cluster.patienceMs, 300_000), ...fields });
  const response = await fetch(`${cluster.api}/v1/users/${user}/call`, { method: 'POST', body, signal });
  return { ...((await response.json()) as object), status: response.status };
}

/** Drains a gateway until `hasLeft` says that the clients are elsewhere. */
export async function drain(gateway: string, hasLeft: () => unknown): Promise<void> {
  await call(`gateways/${gateway}/drain`, { jitter_ms: 50, deadline_ms: 60_000 });
  await until(hasLeft, true);
  await call(`gateways/${gateway}/drain`, undefined, 'DELETE');
}

/** Waits until `look` returns the expected value. */
export async function until(look: () => unknown, expected: unknown): Promise<void> {
  const deadline = Date.now() + cluster.patienceMs;
  for (;;) {
    try {
      assert.deepEqual(await look(), expected);
      return;
    } catch (difference) {
      if (Date.now() > deadline) throw difference;
    }
    await setTimeout(25);
  }
}
