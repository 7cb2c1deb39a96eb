/** Errors of the client. */
/** Error of a request, a subscription or the connection. */
export declare class SwitchboardError extends Error {
    /** Code of the gateway or of the service, or one of the client, such as `timeout`. */
    readonly code: string;
    /** Whether a later attempt may succeed. */
    readonly temporary: boolean;
    /** Close code that ended the attempt of a `connection_failed`: 4105 for too many connections. */
    readonly closeCode?: number;
    constructor(code: string, message: string, temporary?: boolean, closeCode?: number);
}
/** Error that a handler throws to give the caller a code and data. */
export declare class HandlerError extends Error {
    readonly code: string;
    /** Further facts for the caller: a JSON value. */
    readonly data: unknown;
    constructor(code: string, message?: string, data?: unknown);
}
/** Converts anything that was thrown. */
export declare function toError(thrown: unknown, code: string): SwitchboardError;
/** Error of a request whose connection ended before the answer. */
export declare function connectionLost(): SwitchboardError;
/** Error of a call that needs a connection, while the client does not try to get one. */
export declare function disconnected(): SwitchboardError;
