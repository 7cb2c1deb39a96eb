/** Values between a script and a server. Node and Bun can't read each other's `v8.serialize`. */

/** @param {unknown} value */
export function serialize(value) {
  return JSON.stringify(tagged(value));
}

/** @param {Buffer} bytes */
export function deserialize(bytes) {
  return untagged(JSON.parse(bytes.toString()));
}

/**
 * @param {unknown} value
 * @returns {[type: string, content?: unknown]}
 */
function tagged(value) {
  if (value === undefined) return ['json'];
  if (typeof value === 'number') return ['number', String(value)];
  if (typeof value !== 'object' || value === null) return ['json', value];
  if (Buffer.isBuffer(value)) return ['bytes', value.toString('base64')];
  if (value instanceof ArrayBuffer) return ['memory', [...new Uint8Array(value)]];
  if (value instanceof Uint8Array) return ['view', [...value]];
  if (value instanceof Date) return ['date', value.getTime()];
  if (value instanceof Set) return ['set', Array.from(value, tagged)];
  if (Array.isArray(value)) return ['array', Array.from(value, tagged)];

  const type = Object.prototype.toString.call(value);
  if (type !== '[object Object]') throw new TypeError(`${type} can't travel between a script and a server`);
  return ['object', Object.entries(value).map(tagged)];
}

/**
 * @param {[type: string, content?: any]} pair
 * @returns {any}
 */
function untagged([type, content]) {
  if (type === 'number') return Number(content);
  if (type === 'bytes') return Buffer.from(content, 'base64');
  if (type === 'memory') return new Uint8Array(content).buffer;
  if (type === 'view') return new Uint8Array(content);
  if (type === 'date') return new Date(content);
  if (type === 'set') return new Set(content.map(untagged));
  if (type === 'array') return content.map(untagged);
  if (type === 'object') return Object.fromEntries(content.map(untagged));
  return content;
}
