/** OCPP 1.6 server. Any service can call a charger, whichever server has its socket. */
import ocpp from 'ocpp-rpc';
import { HandlerError, Registry } from 'switchboard-service';

const { SWITCHBOARD_APIS = 'http://127.0.0.1:8101,http://127.0.0.1:8102', SWITCHBOARD_KEY } = process.env;
const { HOST = '127.0.0.1', PORT = '9000', PING_MS = '30000', WRITE_MS = '10000' } = process.env;

/** @import { IncomingMessage } from 'node:http' */

/** @typedef {import('ocpp-rpc').RPCClient & { handshake: { request: IncomingMessage } }} Charger */

/** Size of the unwritten messages at which a charger is dropped. */
const BACKLOG_BYTES_MAX = 32 << 20;

/** Connected chargers, each with the function that sends it away. @type {Set<() => void>} */
const dismissals = new Set();
const sendAway = () => {
  for (const dismiss of dismissals) dismiss();
};

const registry = new Registry({ apis: SWITCHBOARD_APIS, key: SWITCHBOARD_KEY, onDrain: sendAway });
const server = new ocpp.RPCServer({ protocols: ['ocpp1.6'], pingIntervalMs: Number(PING_MS) });

server.auth((accept, reject, { identity }) => {
  // Check the password of the handshake here.
  if (identity === '' || Buffer.byteLength(identity) > 48) reject(404, 'Unknown charger');
  else if (registry.draining || !listener.listening) reject(503, 'Draining');
  else accept();
});

server.on('client', (/** @type {Charger} */ charger) => {
  limitWrites(charger);

  /** @type {Promise<unknown>} */
  let turn = Promise.resolve();
  /** @type {import('switchboard-service').Client} */
  const client = {
    // OCPP has only requests with answers.
    push: () => false,
    missed: () => {},
    close: (code, reason) => charger.close({ code, reason }),
    // OCPP allows one open call. The queue of ocpp-rpc would also send calls that were given up.
    answerCall({ event, data, timeoutMs }, signal) {
      const answer = turn.then(async () => {
        await registry.mayServe(registration);
        signal.throwIfAborted();
        return charger.call(event, data ?? {}, { callTimeoutMs: timeoutMs }).catch(passOn);
      });
      turn = answer.catch(() => {});
      return answer;
    },
  };

  // A charger that reconnects replaces its half-open socket, on any server.
  const registration = registry.register(`${charger.identity}`, client, { policy: 'newest_wins' });
  const dismiss = () => {
    registry.unregister(registration);
    charger.close({ code: 1012 });
  };
  dismissals.add(dismiss);
  charger.on('close', () => {
    dismissals.delete(dismiss);
    registry.unregister(registration);
  });

  /** @type {(action: string, answer: () => object) => void} */
  const handle = (action, answer) =>
    charger.handle(action, async () => {
      if (!(await registry.mayServe(registration))) throw new Error('the charger is connected elsewhere');
      return answer();
    });
  handle('BootNotification', () => ({ status: 'Accepted', interval: 300, currentTime: new Date().toISOString() }));
  handle('Heartbeat', () => ({ currentTime: new Date().toISOString() }));
  handle('StatusNotification', () => ({}));
});

/**
 * Makes the CALLERROR of a charger the error that the caller gets.
 * @param {Error} error
 */
function passOn(error) {
  if (!(error instanceof ocpp.RPCError)) throw error;
  throw new HandlerError(error.rpcErrorCode, error.message, 'details' in error ? error.details : undefined);
}

/**
 * Drops a charger that stops reading, because its messages would fill the memory.
 * @param {Charger} charger
 */
function limitWrites(charger) {
  const { socket } = charger.handshake.request;
  /** @type {NodeJS.Timeout | undefined} */
  let deadline;

  charger.on('message', () => {
    if (socket.writableLength > BACKLOG_BYTES_MAX) socket.destroy();
    else if (socket.writableNeedDrain) deadline ??= setTimeout(() => socket.destroy(), Number(WRITE_MS));
  });
  socket.on('drain', () => {
    clearTimeout(deadline);
    deadline = undefined;
  });
}

registry.start();
const listener = await server.listen(Number(PORT), HOST);
console.log(`Listening on ws://${HOST}:${/** @type {import('node:net').AddressInfo} */ (listener.address()).port}`);

process.once('SIGTERM', stop).once('SIGINT', stop);

async function stop() {
  listener.close();
  sendAway();
  await registry.close();
  process.exit();
}
