// Concurrent callers of the Node library. Each line of the input has two limits: a time in
// milliseconds, and a number of pushes. At the first of them, the program prints its pushes.
// Usage: node pushes.js API CALLERS CLIENTS PAYLOAD

import { createInterface } from 'node:readline';

import { Service } from '../../../../../clients/node/src/index.js';

const [apis = '', callers, clients, data] = process.argv.slice(2);
const service = new Service({ apis });

for await (const line of createInterface({ input: process.stdin })) {
  const [ms = 0, pushesMax = 0] = line.split(' ').map(Number);
  const end = performance.now() + ms;
  let pushes = 0;
  const call = async () => {
    while (performance.now() < end && pushes < pushesMax) {
      const result = await service.pushToUser(`u${(pushes++ * 7919) % Number(clients)}`, { data });
      if (result.outcome !== 'delivered') throw new Error(JSON.stringify(result));
    }
  };
  await Promise.all(Array.from({ length: Number(callers) }, call));
  process.stdout.write(`${pushes}\n`);
}
