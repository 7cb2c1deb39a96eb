/**
 * Switchboard for Java: {@link switchboard.service.Registry} for a WebSocket server of your own,
 * {@link switchboard.service.Service} for a back end, and {@link switchboard.service.TokenSigner}.
 */
package switchboard.service;
