import { accessRoutes } from './routes/access.js';
import { clusterRoutes } from './routes/cluster.js';
import { eventRoutes } from './routes/events.js';
import { nodeRoutes } from './routes/nodes.js';
import { queueRoutes } from './routes/queues.js';
import { scheduleRoutes } from './routes/schedules.js';
import { serviceRoutes } from './routes/services.js';
import { taskRoutes } from './routes/tasks.js';
import { workflowRoutes } from './routes/workflows.js';

/** All routes of the API, by name. */
export const routes = {
  ...taskRoutes,
  ...workflowRoutes,
  ...queueRoutes,
  ...scheduleRoutes,
  ...serviceRoutes,
  ...nodeRoutes,
  ...clusterRoutes,
  ...accessRoutes,
  ...eventRoutes,
} as const;

export type RouteName = keyof typeof routes;
/** The routes that respond with a JSON value, not with a stream. */
export type JsonRoute = Exclude<RouteName, 'watchAssignments' | 'watchEvents' | 'getBackup'>;

/** Set to 1 by a follower that forwards a request, so that it is not forwarded twice. */
export const FORWARDED_HEADER = 'x-quorate-forwarded';
