import { READ, type Route } from './route.js';

export const eventRoutes = {
  listAuditEvents: {
    ...READ,
    path: '/v1/audit',
    summary:
      'The event log: who did what to which task, node or other thing, newest first. Only admins see changes of tokens and CAs',
  },
  watchEvents: {
    ...READ,
    path: '/v1/events',
    stream: true,
    summary:
      'The stream of events, as NDJSON, or as server-sent events for `accept: text/event-stream`. Every manager can continue after a cursor',
  },
} as const satisfies Record<string, Route>;
