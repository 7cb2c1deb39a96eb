/** Values of the application that a gateway would not get as they are meant. */

import { SwitchboardError } from './errors.js';
import type { SendOptions } from './types.js';

/** Gives an integer user ID as the string by which gateways name that user. */
export function userName<Value>(user: Value): Exclude<Value, number> | string {
  return Number.isSafeInteger(user) ? String(user) : (user as Exclude<Value, number>);
}

/** React Native and other realms have classes of their own, which `instanceof` would miss. */
function isBinary(value: unknown): boolean {
  return ArrayBuffer.isView(value) || /ArrayBuffer|Blob|File/.test(Object.prototype.toString.call(value));
}

/** Returns the JSON of a value. Throws if it contains bytes, which would become a plain object. */
export function toJson(data: unknown): string | undefined {
  return JSON.stringify(data, function (this: Record<string, unknown>, key, value: unknown) {
    // `value` is the result of `toJSON`, which a `Buffer` has.
    if (isBinary(this[key])) throw new SwitchboardError('bad_request', 'binary data is not JSON: encode it as text');
    return value;
  });
}

/** Reads the only option of a message. Throws for another one, which may name fewer receivers. */
export function isVolatile(options?: SendOptions): boolean | undefined {
  for (const [name, value] of Object.entries(options ?? {})) {
    if (name !== 'volatile' && value !== undefined) throw new SwitchboardError('bad_request', `unknown option ${name}`);
  }
  return options?.volatile;
}
