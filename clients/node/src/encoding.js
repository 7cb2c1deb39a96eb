/** Names and values as the HTTP API spells them. */

/** Names of the API's fields in camel case. @type {Map<string, string>} */
const camelNames = new Map();

/**
 * Text of the name of a user, connection, topic or other object.
 * @param {string} name
 */
export function nameText(name) {
  // Without its name, a path would be that of another route.
  if (name === '' || name === undefined || name === null) throw new TypeError('a name is missing or empty');
  return `${name}`;
}

/**
 * Name as one segment of a path.
 * @param {string} name
 */
export function segment(name) {
  const encoded = encodeURIComponent(nameText(name));
  return /^\.\.?$/.test(encoded) ? encoded.replaceAll('.', '%2E') : encoded;
}

/**
 * Query with the parameters that have a value.
 * @param {Record<string, string | number | undefined>} parameters
 */
export function query(parameters) {
  let text = '';
  for (const name of Object.keys(parameters)) {
    const value = parameters[name];
    if (value !== undefined) text += `${text ? '&' : '?'}${name}=${encodeURIComponent(value)}`;
  }
  return text;
}

/** @param {object} value */
export function json(value) {
  return Buffer.from(JSON.stringify(value));
}

/**
 * Object with its own field names in camel case. Nested values, such as `meta`, stay as they are.
 * @param {Record<string, any>} body
 * @returns {any}
 */
export function camelCased(body) {
  /** @type {Record<string, unknown>} */
  const renamed = {};
  for (const name of Object.keys(body)) renamed[camelNames.get(name) ?? camelName(name)] = body[name];
  return renamed;
}

/** @param {string} name */
function camelName(name) {
  const camel = name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  camelNames.set(name, camel);
  return camel;
}
