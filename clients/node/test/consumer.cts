/** CommonJS file that must pass the type checker with `module` `node16`. */
import { Service, SwitchboardError } from 'switchboard-service';
import { createAdapter } from 'switchboard-service/socket.io';
import { Emitter } from 'switchboard-service/socket.io-emitter';

export const adapter = createAdapter({ apis: [] });

export const emitter = new Emitter({ apis: [] });

export async function isOnline(service = new Service({ apis: [] })): Promise<boolean | undefined> {
  // @ts-expect-error: an object is no user
  await service.user({ id: 7 });
  try {
    return (await service.users([7])).get(7)?.online;
  } catch (error) {
    if (error instanceof SwitchboardError && error.code === 'unavailable') return undefined;
    throw error;
  }
}
