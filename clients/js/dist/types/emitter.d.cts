/** Typed event emitter. */
export type Listener<Value> = (value: Value) => unknown;
/** Source of events with one value each. */
export declare class Emitter<Events extends object> {
    /** Listeners of each event, and whether they are called only once. */
    private readonly _listeners;
    /** Calls `listener` at each event. */
    on<Name extends keyof Events>(event: Name, listener: Listener<Events[Name]>): this;
    /** Calls `listener` at the next event. */
    once<Name extends keyof Events>(event: Name, listener: Listener<Events[Name]>): this;
    /** Removes a listener, or all listeners of the event. */
    off<Name extends keyof Events>(event: Name, listener?: Listener<Events[Name]>): this;
}
