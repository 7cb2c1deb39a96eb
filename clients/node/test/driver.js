/**
 * Runner of the calls of `tests/cluster/service_libraries`: one line of JSON in, one line out.
 * Names in these lines are in snake case.
 */
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { HandlerError, Registry, Service, TokenSigner, WebhookVerifier } from 'switchboard-service';

/** @type {Record<string, any>} */
const classes = { service: Service, signer: TokenSigner, verifier: WebhookVerifier, registry: Registry };

/** Methods whose last argument is the data of a push. */
const PUSHES = ['pushToUser', 'pushToUsers', 'pushToConnection', 'pushToTopic', 'broadcast'];

/** @type {Record<string, any>} */
const objects = {};

/** Calls that the registry has made to its clients. @type {unknown[]} */
const calls = [];

/** Latest registration of each user. @type {Record<string, any>} */
const registrations = {};

/** Calls that run beside later ones. @type {{ result: Promise<unknown>, cancel: () => void }[]} */
const background = [];

/**
 * Operations that are more than one call of a method.
 * @type {Record<string, (...args: any[]) => unknown>}
 */
const operations = {
  'service.watch': async (options) =>
    void (objects.watch = (await objects.service.watch(options))[Symbol.asyncIterator]()),
  'watch.next': async () => (await objects.watch.next()).value,
  'registry.calls': () => calls.splice(0),
  'registry.connect': (user, kind, options) =>
    objects.registry.mayServe((registrations[user] = objects.registry.register(user, client(user, kind), options))),
  'registry.owner': (user) => registrations[user].owner,
  'background.start': (call, args, options) => {
    const caller = new AbortController();
    const result = run({ call, args, options: { ...options, signal: caller.signal } });
    result.catch(() => {});
    return background.push({ result, cancel: () => caller.abort('cancelled') }) - 1;
  },
  'background.result': (index) => background[index]?.result,
  'background.cancel': (index) => (background[index]?.cancel(), background[index]?.result.catch((reason) => reason)),
  'registry.connect_strictly': (user, kind) => objects.registry.registered(objects.registry.register(user, client(user, kind))),
};

/**
 * Handler that does what the event of a call says.
 * @param {string} user
 * @param {import('switchboard-service').IncomingCall} call
 * @param {AbortSignal} signal
 */
async function answer(user, { id, event, data, granted }, signal) {
  calls.push([user, 'call', event]);
  if (event === 'fail') throw new HandlerError('full', 'no room', data);
  if (event === 'crash') throw new Error('the socket broke, as the test asked');
  if (event === 'odd') return 1n;
  if (event === 'hang') await once(signal, 'abort').then(() => calls.push([user, 'aborted']));
  return { id, data, granted };
}

/**
 * @param {string} user
 * @param {'plain' | 'acks' | 'answers'} kind
 * @returns {import('switchboard-service').Client}
 */
function client(user, kind) {
  /** @type {import('switchboard-service').Client['ask']} */
  const ask = async ({ data }) => {
    calls.push([user, 'ask', data]);
    return { read: data };
  };
  return {
    push: ({ data }) => calls.push([user, 'push', data]) > 0,
    close: (code, reason) => calls.push([user, 'close', code, reason]),
    missed: () => calls.push([user, 'missed']),
    ask: kind === 'plain' ? undefined : ask,
    answerCall: kind === 'answers' ? (call, signal) => answer(user, call, signal) : undefined,
  };
}

/**
 * @param {{ call: string, args: any[], options: object }} command
 * @returns {Promise<unknown>}
 */
async function run({ call, args, options }) {
  const [object = '', method = ''] = call.split('.').map(camel);
  const named = renamed(options, camel);
  if (call in operations) return operations[call]?.(...args, named);
  if (method === 'new') return void (objects[object] = new classes[object](...args, named));
  if (PUSHES.includes(method)) args.push({ data: args.pop(), ...named });
  return objects[object][method](...args, named);
}

/** @param {string} name */
function camel(name) {
  return name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
}

/**
 * @param {object} value
 * @param {(name: string) => string} rename
 */
function renamed(value, rename) {
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [rename(name), field]));
}

/** @type {(name: string, value: any) => unknown} */
const write = (_, value) => {
  if (value?.type === 'Buffer') return { $bytes: value.data };
  if (value instanceof Map) return Object.fromEntries(value);
  if (value instanceof HandlerError) return { code: value.code, message: value.message, data: value.data };
  if (value instanceof TypeError) return { code: 'argument', message: value.message };
  if (value instanceof Error) return { code: 'code' in value ? value.code : value.name, message: value.message };
  const isObject = value?.constructor === Object;
  return isObject ? renamed(value, (name) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)) : value;
};

for await (const line of createInterface(process.stdin)) {
  const command = JSON.parse(line, (_, value) => (value?.$bytes ? Buffer.from(value.$bytes) : value));
  console.log(
    JSON.stringify(
      await run(command).then(
        (value) => ({ value }),
        (error) => ({ error }),
      ),
      write,
    ),
  );
}
process.exit();
