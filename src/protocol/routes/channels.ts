import { ADMIN, CLUSTER_READ, type Route } from './route.ts';

export const channelRoutes = {
  listChannels: {
    ...CLUSTER_READ,
    path: '/v1/channels',
    summary:
      'List the notification channels with their last deliveries, sorted by name. The response contains no URLs',
  },
  putChannel: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/channels',
    summary: 'Add a notification channel, or replace the channel that has this name. Idempotent',
  },
  removeChannel: {
    ...ADMIN,
    method: 'DELETE',
    path: '/v1/channels/:id',
    summary: 'Remove a notification channel',
  },
  testChannel: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/channels/:id/test',
    summary:
      "Send a test message from the leader, and respond with the receiver's status. This takes up to 8 s",
  },
  muteChannels: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/mute',
    summary: 'Send no messages for a while, or end such a mute. Heartbeats go on',
  },
} as const satisfies Record<string, Route>;
