// Router on the `Registry` of Switchboard, with a session stream and default settings.

import { Registry, Service } from '../../../../clients/node/src/index.js';
import { write } from './frames.js';

/**
 * @param {string} carrier address of the API of a gateway
 * @returns {import('./server.js').Router}
 */
export function switchboard(carrier) {
  const apis = `http://${carrier}`;
  const [registry, service] = [new Registry({ apis }), new Service({ apis })];
  return {
    async add(user, socket, isExclusive) {
      const registration = registry.register(
        user,
        {
          push: ({ data }) => write(socket, data),
          close: (code, reason) => socket.close(code, reason),
          missed: () => socket.send(JSON.stringify({ type: 'missed' })),
        },
        isExclusive ? { policy: 'newest_wins' } : {},
      );
      socket.on('close', () => registry.unregister(registration));
      await registry.registered(registration);
    },
    async push(user, data) {
      const result = await registry.pushToUser(user, { data });
      if (result.outcome !== 'delivered') throw new Error(JSON.stringify(result));
    },
    isAnyOnline: async (users) => [...(await service.users(users)).values()].some(({ online }) => online),
  };
}
