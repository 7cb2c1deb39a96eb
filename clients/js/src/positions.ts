/**
 * Positions between visits. Each stream of each user has a key of its own, so tabs never overwrite
 * more than the one position that they have just passed.
 */

import { SwitchboardError } from './errors.js';
import type { Options, ResumeStorage, UserId } from './types.js';

export interface PositionStore {
  _read(user: unknown, stream: string): string | undefined;
  _write(user: unknown, stream: string, position: string | undefined): void;
}

/** The key has no URL, because the gateways may be others at the next visit. */
export function createPositionStore(
  app: string | undefined,
  { positionStorage, device }: Options<UserId>,
  failed: (error: SwitchboardError) => void,
): PositionStore {
  let isReported = false;

  /** Each access to a missing, blocked or full storage throws. */
  const access = <Result>(user: unknown, stream: string, use: (place: ResumeStorage, key: string) => Result) => {
    try {
      return use(positionStorage ?? localStorage, `switchboard.position ${JSON.stringify([app, device, user, stream])}`);
    } catch (thrown) {
      if (!isReported) failed(new SwitchboardError('storage', `positions are not remembered: ${String(thrown)}`));
      isReported = true;
      return undefined;
    }
  };

  return {
    _read: (user, stream) => access(user, stream, (place, key) => place.getItem(key)) ?? undefined,
    _write(user, stream, position) {
      access(user, stream, (place, key) => {
        if (position) place.setItem(key, position);
        else place.removeItem(key);
      });
    },
  };
}
