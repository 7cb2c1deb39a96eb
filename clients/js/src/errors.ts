/** Errors of the client. */

/** Error of a request, a subscription or the connection. */
export class SwitchboardError extends Error {
  /** Code of the gateway or of the service, or one of the client, such as `timeout`. */
  readonly code: string;
  /** Whether a later attempt may succeed. */
  readonly temporary: boolean;
  /** Close code that ended the attempt of a `connection_failed`: 4105 for too many connections. */
  declare readonly closeCode?: number;

  constructor(code: string, message: string, temporary = false, closeCode?: number) {
    super(message);
    this.name = 'SwitchboardError';
    this.code = code;
    this.temporary = temporary;
    if (closeCode) this.closeCode = closeCode;
  }
}

/** Error that a handler throws to give the caller a code and data. */
export class HandlerError extends Error {
  readonly code: string;
  /** Further facts for the caller: a JSON value. */
  readonly data: unknown;

  constructor(code: string, message = '', data?: unknown) {
    super(message);
    this.name = 'HandlerError';
    this.code = code;
    this.data = data;
  }
}

/** Converts anything that was thrown. */
export function toError(thrown: unknown, code: string): SwitchboardError {
  return thrown instanceof SwitchboardError ? thrown : new SwitchboardError(code, String(thrown), true);
}

/** Error of a request whose connection ended before the answer. */
export function connectionLost(): SwitchboardError {
  return new SwitchboardError('connection_lost', 'connection lost', true);
}

/** Error of a call that needs a connection, while the client does not try to get one. */
export function disconnected(): SwitchboardError {
  return new SwitchboardError('disconnected', 'not connected');
}
