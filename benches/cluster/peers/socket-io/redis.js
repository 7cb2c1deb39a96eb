// Redis adapters of Socket.IO, set up as in their documentation. node-redis puts the commands of
// one turn of the event loop into one write. The sharded adapter has a channel for each room.

import { createAdapter, createShardedAdapter } from '@socket.io/redis-adapter';
import { createClient } from 'redis';

/**
 * @param {string} kind `classic` or `sharded`
 * @param {string} address
 */
export async function redisAdapter(kind, address) {
  const publisher = createClient({ url: `redis://${address}` });
  const subscriber = publisher.duplicate();
  await Promise.all([publisher.connect(), subscriber.connect()]);
  return (kind === 'classic' ? createAdapter : createShardedAdapter)(publisher, subscriber);
}
