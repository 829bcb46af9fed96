/*
 * A client that keeps submitting sends its small calls of `submitTasks` over a *submit socket*
 * (docs/decisions/code.md#submits-over-a-websocket). That is a WebSocket for the messages of
 * local-messages.ts, as JSON. Like an HTTP connection, the socket carries one call at a time, and a
 * caller gives up a call by closing the connection.
 */

export const SUBMIT_SOCKET_PATH = '/v1/tasks/connect';

/**
 * With this header, the response to a submit offers a socket. The value is the port from which the
 * request came. If that is not the client's own port, there is a proxy in between.
 */
export const OFFER_HEADER = 'x-quorate-socket';

/** A larger submit uses HTTP, where the manager can refuse a body before reading it. */
export const MAX_SOCKET_BODY_BYTES = 4 << 10;

/**
 * The manager closes a socket with this code (RFC 6455, section 7.4.1) only after it has responded
 * to every call that it has begun. So the client can send an unanswered call again over HTTP.
 */
export const GOING_AWAY = 1001;
