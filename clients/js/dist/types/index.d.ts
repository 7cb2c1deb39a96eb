/** Public names of the package. */
export { Switchboard } from './client.js';
export { HandlerError, SwitchboardError } from './errors.js';
export type { EventData, EventName, PublicationOf, PushListener, PushListeners, PushOf, Untyped } from './events.js';
export { Subscription } from './subscription.js';
export type * from './types.js';
