/** Services in the workers of `node:cluster` and in worker threads. `API` is a cluster's URL. */
import assert from 'node:assert/strict';
import cluster from 'node:cluster';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { Worker, isMainThread } from 'node:worker_threads';
import { Service } from 'switchboard-service';

const patienceMs = Number(process.env.PATIENCE) * 1000;
const service = new Service({ apis: process.env.API ?? '', deadlineMs: patienceMs, attemptMs: patienceMs });

async function lookUp() {
  const names = Array.from({ length: 20 }, () => randomUUID());
  assert.deepEqual(await Promise.all(names.map(async (name) => (await service.user(name)).user)), names);
  const pushed = await Promise.all(names.map((name) => service.pushToUser(name, { data: 1 })));
  assert.deepEqual(new Set(pushed.map(({ outcome }) => outcome)), new Set(['offline']));
}

await lookUp();
if (cluster.isPrimary && isMainThread) {
  const workers = [cluster.fork(), cluster.fork(), new Worker(new URL(import.meta.url))];
  const [, ...exits] = await Promise.all([lookUp(), ...workers.map(async (worker) => (await once(worker, 'exit'))[0])]);
  assert.deepEqual(exits, [0, 0, 0]);
  await lookUp();
}
service.close();
cluster.worker?.disconnect();
