import type { Route } from './route.js';

export const eventRoutes = {
  listAuditEvents: {
    method: 'GET',
    path: '/v1/audit',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary:
      'The event log: who did what to which task, node or other thing, newest first. Only admins see changes of tokens and CAs',
  },
  watchEvents: {
    method: 'GET',
    path: '/v1/events',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    stream: true,
    summary:
      'The stream of events, as NDJSON, or as server-sent events for `accept: text/event-stream`. Every manager can continue after a cursor',
  },
} as const satisfies Record<string, Route>;
