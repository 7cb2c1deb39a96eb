/** Names and values as the HTTP API spells them. */

/**
 * Name as one segment of a path.
 * @param {string} name
 */
export function segment(name) {
  // Without its name, a path would be that of another route.
  if (name === '' || name === undefined || name === null) throw new TypeError('a name is missing or empty');
  const encoded = encodeURIComponent(name);
  return /^\.\.?$/.test(encoded) ? encoded.replaceAll('.', '%2E') : encoded;
}

/**
 * Query with the parameters that have a value.
 * @param {Record<string, string | number | undefined>} parameters
 */
export function query(parameters) {
  const pairs = Object.entries(parameters).flatMap(([name, value]) =>
    value === undefined ? [] : [`${name}=${encodeURIComponent(value)}`],
  );
  return pairs.length > 0 ? `?${pairs.join('&')}` : '';
}

/** @param {object} value */
export function json(value) {
  return Buffer.from(JSON.stringify(value));
}

/**
 * Object with its own field names in camel case. Nested values, such as `meta`, stay as they are.
 * @param {object} body
 * @returns {any}
 */
export function camelCased(body) {
  const rename = (/** @type {string} */ name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  return Object.fromEntries(Object.entries(body).map(([name, value]) => [rename(name), value]));
}
