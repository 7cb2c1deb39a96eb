/** Requests to the back end. */

import type { Message, RoomView as Room } from '../rooms.js';

export type { Message, Room };

export interface Session {
  user: string;
  device: string;
  rooms: Room[];
  urls: string[];
}

/** Returns `null` if the user may not have this, and throws after any other failure. */
export async function get<Value>(path: string): Promise<Value | null> {
  const response = await fetch(`/api/${path}`, { cache: 'no-store', signal: AbortSignal.timeout(10_000) });
  if (response.status === 401 || response.status === 403) return null;
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}

/** Repeats `get` until the back end answers, because the client reports each loss only once. */
export async function load<Value>(path: string): Promise<Value | null> {
  for (;;) {
    try {
      return await get<Value>(path);
    } catch {
      await new Promise((resolve) => setTimeout(resolve, 1000));
    }
  }
}

/** Makes a change. With `error` it may not have happened; with `warning` it has. */
export async function post(path: string, body: object): Promise<{ error?: string; warning?: string }> {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
  return fetch(`/api/${path}`, request)
    .then((response) => response.json())
    .catch(() => ({ error: 'The server has failed. Try again.' }));
}
