import { READ, type Route } from './route.ts';

export const eventRoutes = {
  listAuditEvents: {
    ...READ,
    path: '/v1/audit',
    summary:
      'List the event log, newest first. Each event says who did what to a task, a node or another resource. Only admins can see changes to tokens and CAs',
  },
  watchEvents: {
    ...READ,
    path: '/v1/events',
    stream: true,
    summary:
      'Stream events as NDJSON, or as server-sent events if you send `accept: text/event-stream`. You can continue from a cursor on any manager',
  },
} as const satisfies Record<string, Route>;
