/** Public names of the package. */
export { Switchboard } from './client.cjs';
export { HandlerError, SwitchboardError } from './errors.cjs';
export type { EventData, EventName, PublicationOf, PushListener, PushListeners, PushOf, Untyped } from './events.cjs';
export { Subscription } from './subscription.cjs';
export type * from './types.cjs';
