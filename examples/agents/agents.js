/** Agents that carry out jobs. Each has its own connection, as it would on its own machine. */
import { appendFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Switchboard } from 'switchboard-client';
import WebSocket from 'ws';
import { LEDGER, agents, urls } from './fleet.js';

for (const user of agents) {
  // With client tokens, `getToken` takes the place of `user`.
  const client = new Switchboard(urls, { user, WebSocket });
  client.handle('run', async (data, { signal }) => {
    const { job, workMs } = /** @type {{ job: string, workMs: number }} */ (data);
    // The agent skips no duplicates, so a repeated call would show as a second line.
    appendFileSync(LEDGER, `${job}\n`);
    await sleep(workMs, undefined, { signal });
    return { job, by: user };
  });
  client.connect();
}
