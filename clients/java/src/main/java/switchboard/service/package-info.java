/**
 * Switchboard for Java: {@link switchboard.service.Registry} for a WebSocket server of your own,
 * {@link switchboard.service.Service} for a back end, and {@link switchboard.service.TokenSigner}.
 *
 * <p>Results gain fields in later releases. So read a record by its accessors: its canonical
 * constructor and its record pattern change with each new component.
 */
package switchboard.service;
