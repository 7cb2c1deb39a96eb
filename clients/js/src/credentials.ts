/** Token of the client, and its renewal. */

import { disconnected, SwitchboardError, toError } from './errors.js';
import { RENEW_MIN_MS, TIMER_MAX_MS } from './limits.js';
import { after } from './timers.js';
import type { Options, TokenSource, UserId } from './types.js';

/** Claims of a JWT. The client does not verify them. */
interface Claims {
  sub?: unknown;
  exp?: number;
  topics?: unknown;
}

export interface Credentials {
  _token: string | undefined;
  /** Whether a gateway has refused a token since the last `welcome`. */
  _isRefused: boolean;
  /** Claims of the token; none if it is no JWT. */
  _claims(): Claims;
  /** Gets and returns a new token, if the current one is missing or may be of no more use. */
  _prepare(): Promise<string | undefined>;
  /**
   * Replaces the token by the given one or by one of `getToken`, if `offer` succeeds. Renewals run
   * one after the other.
   */
  _renew(offer: (token: string) => unknown, given?: string): Promise<void>;
  /** Begins a login with this token. */
  _use(token: string | undefined): void;
  /** Ends a login: the next connection asks for a token, and pending renewals fail. */
  _expire(): void;
  /** Time after which the token should be replaced; 0 if that is not possible. */
  _renewIn(): number;
}

/** Removes the quotes of a JWT that a route has sent as JSON. Other tokens may contain anything. */
export function unquote<Token extends string | undefined>(token: Token): Token | string {
  return /^\s*"([\w-]+\.[\w-]+\.[\w-]+)"\s*$/.exec(token ?? '')?.[1] ?? token;
}

/** Asks the application for a token. */
export async function fetchToken(getToken: TokenSource | undefined, timeoutMs: number): Promise<string> {
  let stop: (() => void) | undefined;
  let token: unknown;
  try {
    const late = new Promise<never>((_, reject) => {
      stop = after(timeoutMs, () => {
        reject(new Error('getToken did not answer in time'));
      });
    });
    token = await Promise.race([getToken?.(), late]);
  } catch (thrown) {
    throw toError(thrown, 'token');
  } finally {
    stop?.();
  }

  if (!token) throw new SwitchboardError('unauthorized', 'getToken returned no token');
  // The message shows no part of the value, which may contain the token.
  if (typeof token !== 'string') throw toError(`getToken must return the token as a string, not a value of type ${typeof token}`, 'token');
  // A gateway would refuse the error page of a proxy for good.
  if (/^\s*</.test(token)) throw toError('getToken returned a web page', 'token');
  return unquote(token);
}

export function createCredentials({ token, getToken }: Options<UserId>, timeoutMs: number): Credentials {
  let isStale = false;
  /** Number of ended logins. A token that was requested in an earlier login is not used. */
  let login = 0;
  let lastRenewal: Promise<unknown> = Promise.resolve();
  /** Renewal with `getToken` that has not begun, so that further callers can share it. */
  let waiting: Promise<void> | undefined;

  /** Returns the time until the token expires; 0 if it is no JWT or has no end. */
  const lifetimeMs = (): number => {
    const { exp } = credentials._claims();
    return exp ? exp * 1000 - Date.now() : 0;
  };

  const replace = async (since: number, given?: string, offer?: (token: string) => unknown): Promise<void> => {
    const renewed = unquote(given) ?? (await fetchToken(getToken, timeoutMs));
    if (since === login) await offer?.(renewed);
    if (since !== login) throw disconnected();

    credentials._token = renewed;
    isStale = false;
  };

  const credentials: Credentials = {
    _token: unquote(token),
    _isRefused: false,
    _claims() {
      try {
        const payload = (credentials._token ?? '').replace(/-/g, '+').replace(/_/g, '/').split('.')[1] ?? '';
        const escaped = atob(payload).replace(/[^]/g, (byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, '0')}`);
        return { ...(JSON.parse(decodeURIComponent(escaped)) as Claims) };
      } catch {
        return {};
      }
    },
    async _prepare() {
      const isDue = isStale || credentials._isRefused || credentials._token === undefined || lifetimeMs() < 0;
      if (!getToken || !isDue) return undefined;

      await replace(login);
      return credentials._token;
    },
    _renew(offer, given) {
      if (waiting && !given) return waiting;

      const since = login;
      const renewal: Promise<void> = lastRenewal.then(() => {
        if (waiting === renewal) waiting = undefined;
        return replace(since, given, offer);
      });

      if (!given) waiting = renewal;
      lastRenewal = Promise.allSettled([renewal]);
      return renewal;
    },
    _use(given) {
      credentials._token = unquote(given);
      credentials._isRefused = false;
      isStale = false;
    },
    _expire() {
      isStale = true;
      login += 1;
      waiting = undefined;
      lastRenewal = Promise.resolve();
    },
    _renewIn() {
      const leftMs = getToken ? lifetimeMs() : 0;
      return leftMs > 0 ? Math.min(Math.max(leftMs * 0.8, RENEW_MIN_MS), TIMER_MAX_MS) : 0;
    },
  };
  return credentials;
}
