/** Calls of services: the handlers of a client, and the running calls of one connection. */

import { bytesOf } from './channel.js';
import { connectionLost, HandlerError, SwitchboardError } from './errors.js';
import type { CallFrame, CancelFrame } from './protocol.js';
import { after, soon } from './timers.js';
import type { Handler } from './types.js';

/** Calls of one connection. An answer goes to this connection or nowhere. */
export interface Calls {
  /** Limit of the frame of an answer. */
  _bytesMax: number;
  /** Whether the connection has brought a call. */
  _isUsed?: boolean;
  /** Runs the handler at once, so that the call keeps its place among the pushes. */
  _run(frame: CallFrame, handler?: Handler): void;
  _cancel(frame: CancelFrame): void;
  /** Returns a promise of the moment without a running call, or nothing if none runs. */
  _busy(): Promise<void> | undefined;
  /** Aborts all calls, because the connection has ended. */
  _end(): void;
}

interface Outcome {
  _field: 'data' | 'error';
  _value: unknown;
}

const noHandler: Handler = () => {
  throw new HandlerError('no_handler', 'the client has no handler for this event');
};

/** `send` writes the text of a frame. */
export function createCalls(send: (text: string) => unknown): Calls {
  /** Function that ends each running call. With a reason it aborts the signal. */
  const running = new Map<string, (reason?: SwitchboardError) => void>();
  const waiting: (() => void)[] = [];

  const cancel = (id: string, code: string): void => {
    running.get(id)?.(new SwitchboardError(code, 'the caller waits no more'));
  };

  const calls: Calls = {
    _bytesMax: 0,
    _run({ id, event, data, timeout_ms: timeoutMs }, handler = noHandler) {
      const abort = new AbortController();
      // The `cancel` of a frozen or distant gateway may never arrive.
      const stop = after(timeoutMs, () => {
        cancel(id, 'timeout');
      });

      const end = (reason?: SwitchboardError): void => {
        stop();
        running.delete(id);
        if (!running.size) {
          for (const resolve of waiting.splice(0)) resolve();
        }
        // A listener of the signal must not run while the client closes a connection.
        if (reason) soon(() => { abort.abort(reason); });
      };

      calls._isUsed = true;
      running.set(id, end);
      void outcomeOf(() => handler(data, { id, event, signal: abort.signal, timeoutMs })).then((outcome) => {
        if (!running.has(id)) return;
        send(encode(id, outcome, calls._bytesMax));
        end();
      });
    },
    _cancel({ id, reason }) {
      cancel(id, reason);
    },
    _busy: () => (running.size ? new Promise((resolve) => waiting.push(resolve)) : undefined),
    _end() {
      for (const end of running.values()) end(connectionLost());
    },
  };
  return calls;
}

/** Of an error other than a `HandlerError`, only the message leaves the client. */
async function outcomeOf(run: () => unknown): Promise<Outcome> {
  try {
    return { _field: 'data', _value: (await run()) ?? null };
  } catch (thrown) {
    if (thrown instanceof HandlerError) {
      return { _field: 'error', _value: { code: thrown.code, message: thrown.message, data: thrown.data } };
    }

    const message = (thrown as { message?: unknown } | undefined)?.message ?? thrown;
    return { _field: 'error', _value: { code: 'failed', message: typeof message === 'string' ? message : '' } };
  }
}

/** Returns the frame of an answer. A gateway would close the socket for a frame above the limit. */
function encode(id: string, { _field: field, _value: value }: Outcome, bytesMax: number): string {
  const frame = (name: string, json: string): string => `{"type":"answer","re":${JSON.stringify(id)},"${name}":${json}}`;
  const failure = (code: string, message: string): string => frame('error', JSON.stringify({ code, message }));

  let json: string | undefined;
  try {
    json = JSON.stringify(value);
  } catch {
    // A cycle or a BigInt throws, and a function or a symbol gives no text.
  }
  if (!json) return failure('invalid', 'the answer has no JSON form');

  const text = frame(field, json);
  const fits = text.length <= bytesMax && bytesOf(text) <= bytesMax;
  return fits ? text : failure('too_large', `the answer has more than ${String(bytesMax)} bytes`);
}
