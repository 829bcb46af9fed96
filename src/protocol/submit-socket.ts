/*
 * A client that keeps submitting sends its small calls of `submitTasks` over a *submit socket*
 * (docs/decisions/code.md#submits-and-reads-over-a-websocket). That is a WebSocket for the messages of
 * local-messages.ts, as JSON. Like an HTTP connection, the socket carries one call at a time, and a
 * caller gives up a call by closing the connection.
 *
 * A client that keeps reading tasks gets a second socket of the same kind for `getTask`. So a read
 * never occupies the socket of the submits, and a token that may only read can open one.
 *
 * Over HTTP, one caller of `run` costs up to 13 % more CPU time (bench/payloads.ts), and reads in
 * turn cost 26 % more (`read` in bench/width.ts).
 */

/**
 * For each route that a socket can carry, the path at which that socket is opened, and the header
 * with which a response of the route offers it. The header's value is the port from which the
 * request came. If that is not the client's own port, there is a proxy in between.
 */
export const SOCKETS = {
  submitTasks: { path: '/v1/tasks/connect', offerHeader: 'x-quorate-socket' },
  getTask: { path: '/v1/tasks/connect/reads', offerHeader: 'x-quorate-read-socket' },
} as const;

export type SocketRoute = keyof typeof SOCKETS;

export const SOCKET_ROUTES = Object.keys(SOCKETS) as readonly SocketRoute[];

/** A larger submit uses HTTP, where the manager can refuse a body before reading it. */
export const MAX_SOCKET_BODY_BYTES = 4 << 10;

/**
 * The manager closes a socket with this code (RFC 6455, section 7.4.1) only after it has responded
 * to every call that it has begun. So the client can send an unanswered call again over HTTP.
 */
export const GOING_AWAY = 1001;
