/** Reference of the HTTP API, from its OpenAPI document. */
import { ApiError, get } from '../api.js';
import { failure, fill, h, withCommands } from '../dom.js';

/** @typedef {import('../openapi.js').Body} Body */
/** @typedef {import('../openapi.js').Document} Document */
/** @typedef {import('../openapi.js').Operation} Operation */
/** @typedef {import('../openapi.js').Parameter} Parameter */
/** @typedef {import('../openapi.js').Schema} Schema */
/** @typedef {{ method: string, path: string, operation: Operation }} Route */

const METHODS = ['get', 'head', 'post', 'put', 'delete', 'patch'];

/** Depth to which the fields of a body are shown. */
const DEPTH = 4;

/** @type {import('../app.js').PageFunction} */
export function page({ signal }) {
  const routes = h('div', {}, h('p', { class: 'facts' }, 'Loading …'));
  get('v1/openapi.json', signal)
    .then((document) => fill(routes, sections(/** @type {Document} */ (document))))
    .catch((error) => {
      const isMissing = error instanceof ApiError && [404, 501].includes(error.status);
      const why =
        'This version has no OpenAPI document. The documentation of Switchboard has a page about the HTTP API.';
      if (!signal.aborted) {
        fill(routes, isMissing ? h('p', { class: 'notice' }, why) : failure(error));
      }
    });
  return { title: 'API', content: [routes] };
}

/** @param {Document} document */
function sections(document) {
  /** @type {Map<string, Route[]>} */
  const byTag = new Map((document.tags ?? []).map((tag) => [tag.name, []]));
  for (const [path, item] of Object.entries(document.paths ?? {})) {
    for (const method of METHODS.filter((method) => item[method])) {
      const operation = /** @type {Operation} */ ({
        ...item[method],
        parameters: [...(item.parameters ?? []), ...(item[method].parameters ?? [])],
      });
      const tag = operation.tags?.[0] ?? 'Other';
      byTag.set(tag, [...(byTag.get(tag) ?? []), { method, path, operation }]);
    }
  }

  const source = h('a', { href: 'v1/openapi.json' }, 'OpenAPI document');
  const intro = h('p', { class: 'facts' }, `${document.info.title} ${document.info.version}: `, source);
  const filled = [...byTag].filter(([, routes]) => routes.length > 0);
  return [
    intro,
    ...filled.map(([tag, routes]) =>
      h(
        'section',
        {},
        h('h2', {}, tag),
        routes.map((route) => routeOf(route, document)),
      ),
    ),
  ];
}

/**
 * @param {Route} route
 * @param {Document} document
 */
function routeOf({ method, path, operation }, document) {
  const { summary = '', description, parameters = [], requestBody, responses = {} } = operation;
  const head = h(
    'summary',
    {},
    h('code', {}, h('span', { class: 'method' }, method.toUpperCase()), ` ${path}`),
    h('span', { class: 'hint' }, withCommands(summary)),
  );
  const route = h('details', { class: 'route' }, head);

  const open = () => {
    const given = parameters.map((parameter) => resolve(parameter, document));
    const parts = h(
      'div',
      {},
      description !== undefined && description !== summary && h('p', {}, withCommands(description)),
      given.length > 0 && [
        h('h3', {}, 'Parameters'),
        h(
          'dl',
          { class: 'schema' },
          given.map((parameter) => parameterOf(parameter, document)),
        ),
      ],
      requestBody && [h('h3', {}, 'Body'), bodyOf(requestBody, document)],
      h('h3', {}, 'Responses'),
      Object.entries(responses).map(([status, body]) =>
        h('div', { class: 'response' }, h('strong', {}, status), ' ', bodyOf(body, document)),
      ),
    );
    route.append(parts);
  };

  // The schemas of all routes together would make the page slow.
  route.addEventListener('toggle', open, { once: true });
  return route;
}

/**
 * @param {Parameter} parameter
 * @param {Document} document
 */
function parameterOf({ name: id = '', in: place = '', required, description, schema = {} }, document) {
  const facts = [typeOf(resolve(schema, document), document), `in the ${place}`, required && 'required']
    .filter(Boolean)
    .join(', ');
  return h(
    'div',
    {},
    h('dt', {}, h('code', {}, id), h('span', { class: 'hint' }, facts)),
    h('dd', {}, withCommands(description ?? '')),
  );
}

/**
 * @param {Body} given
 * @param {Document} document
 */
function bodyOf(given, document) {
  const { description, content = {} } = resolve(given, document);
  const bodies = Object.entries(content).map(([type, { schema }]) =>
    h('div', {}, h('span', { class: 'hint' }, type), schema && schemaOf(schema, document, DEPTH)),
  );
  return h('div', {}, description !== undefined && withCommands(description), bodies);
}

/**
 * Follows a reference inside the document.
 *
 * @template {{ $ref?: string }} T
 * @param {T} value
 * @param {Document} document
 * @returns {T}
 */
function resolve(value, document) {
  const steps = value.$ref?.replace(/^#\//, '').split('/') ?? null;
  if (steps === null) {
    return value;
  }

  const names = steps.map((step) => decodeURIComponent(step).replaceAll('~1', '/').replaceAll('~0', '~'));
  return names.reduce((/** @type {any} */ at, step) => at?.[step], document) ?? {};
}

/**
 * Short name of a type: `text`, `list of number`.
 *
 * @param {Schema} schema
 * @param {Document} document
 * @returns {string}
 */
function typeOf(schema, document) {
  if (schema.enum) {
    return schema.enum.map((value) => JSON.stringify(value)).join(' or ');
  }

  const types = [schema.type ?? []].flat();
  const item =
    schema.items && types.includes('array') ? ` of ${typeOf(resolve(schema.items, document), document)}` : '';
  return (types.join(' or ') || 'any') + item;
}

/**
 * Fields of a body, with their own fields below them.
 *
 * @param {Schema} given
 * @param {Document} document
 * @param {number} depth
 * @returns {HTMLElement | null}
 */
function schemaOf(given, document, depth) {
  const schema = resolve(given, document);
  const parts = [
    schema,
    ...[schema.allOf, schema.oneOf, schema.anyOf].flatMap((list) => list ?? []).map((part) => resolve(part, document)),
  ];
  const fields = parts.flatMap((part) =>
    Object.entries(part.properties ?? {}).map(([id, field]) => ({
      id,
      field,
      isRequired: part.required?.includes(id),
    })),
  );

  const inner =
    schema.items ?? (typeof schema.additionalProperties === 'object' ? schema.additionalProperties : undefined);
  if (depth === 0 || (fields.length === 0 && inner === undefined)) {
    return null;
  }
  if (fields.length === 0 && inner !== undefined) {
    return schemaOf(inner, document, depth - 1);
  }

  return h(
    'dl',
    { class: 'schema' },
    fields.map(({ id, field, isRequired }) => {
      const of = resolve(field, document);
      const facts = `${typeOf(of, document)}${isRequired ? ', required' : ''}`;
      const description = field.description ?? of.description ?? '';
      return h(
        'div',
        {},
        h('dt', {}, h('code', {}, id), h('span', { class: 'hint' }, facts)),
        h('dd', {}, withCommands(description), schemaOf(of, document, depth - 1)),
      );
    }),
  );
}
