import type { Rights } from '../model/access/permissions.ts';
import { accessRoutes } from './routes/access.ts';
import { backupRoutes } from './routes/backups.ts';
import { channelRoutes } from './routes/channels.ts';
import { clusterRoutes } from './routes/cluster.ts';
import { eventRoutes } from './routes/events.ts';
import { nodeRoutes } from './routes/nodes.ts';
import { queueRoutes } from './routes/queues.ts';
import { hasRoleOrGrant, type Route } from './routes/route.ts';
import { scheduleRoutes } from './routes/schedules.ts';
import { secretRoutes } from './routes/secrets.ts';
import { serviceRoutes } from './routes/services.ts';
import { taskRoutes } from './routes/tasks.ts';
import { volumeRoutes } from './routes/volumes.ts';
import { workflowRoutes } from './routes/workflows.ts';

/** The routes of each resource, which is also their tag in OpenAPI. */
export const RESOURCES = {
  tasks: { routes: taskRoutes, description: 'Submit, inspect and change tasks' },
  workflows: { routes: workflowRoutes, description: 'Graphs and arrays of tasks' },
  queues: { routes: queueRoutes, description: 'Limits, settings and pauses of queues' },
  schedules: { routes: scheduleRoutes, description: 'Tasks that run at certain times' },
  services: { routes: serviceRoutes, description: 'Programs and containers that are kept running' },
  secrets: {
    routes: secretRoutes,
    description: 'Confidential values that only the services and tasks of one application receive',
  },
  volumes: { routes: volumeRoutes, description: 'Directories on nodes whose data outlives a task' },
  nodes: {
    routes: nodeRoutes,
    description: 'Nodes, and the protocol of their workers (docs/reference/worker-protocol.md)',
  },
  cluster: { routes: clusterRoutes, description: 'Managers, settings and backups' },
  backups: { routes: backupRoutes, description: 'Backups in an S3-compatible store' },
  channels: { routes: channelRoutes, description: 'Where notifications about alerts are sent' },
  access: { routes: accessRoutes, description: 'Tokens and certificates' },
  events: { routes: eventRoutes, description: 'What happened, and who did it' },
};

/** All routes of the API, by name. */
export const routes = {
  ...taskRoutes,
  ...workflowRoutes,
  ...queueRoutes,
  ...scheduleRoutes,
  ...serviceRoutes,
  ...secretRoutes,
  ...volumeRoutes,
  ...nodeRoutes,
  ...clusterRoutes,
  ...backupRoutes,
  ...channelRoutes,
  ...accessRoutes,
  ...eventRoutes,
} as const;

export type RouteName = keyof typeof routes;
/** The routes whose row has this flag. */
export type RouteWith<Flag extends keyof Route> = {
  [Name in RouteName]: Flag extends keyof (typeof routes)[Name] ? Name : never;
}[RouteName];
/** The routes that respond with a JSON value, not with a stream. */
export type JsonRoute = Exclude<RouteName, RouteWith<'stream'>>;

/**
 * Whether the caller may use this route at all, regardless of what the request contains. `rights`
 * is null if the managers require no tokens.
 */
export function mayCall(rights: Rights | null, name: RouteName): boolean {
  if (rights === null) return true;
  // `scoped` says how the route treats a token that is limited to some queues.
  const route: Route = routes[name];
  return hasRoleOrGrant(rights, route) && (rights.queues === undefined || route.scoped !== 'deny');
}

/** Whether the route belongs to the preview (docs/stability.md). */
export function isPreviewRoute(name: RouteName): boolean {
  // The queues and schedules of a file are stable. The schema of the file marks the other fields.
  if (name === 'apply') return false;
  const resources = [serviceRoutes, secretRoutes, volumeRoutes];
  return 'preview' in routes[name] || resources.some((resource) => name in resource);
}

/** Whether a call without a response may have changed the cluster. */
export const isWrite = (name: RouteName): boolean =>
  routes[name].method !== 'GET' && !('readOnly' in routes[name]);

/** Whether the manager holds back its response to this call until something has happened. */
export const isLongPoll = (route: Route, query: unknown): boolean =>
  route.alwaysWaits === true || (query as { readonly wait?: unknown }).wait !== undefined;

/** Whether the route creates tasks whose ids make it safe to repeat within the retry window. */
export const isSubmit = (name: RouteName): boolean =>
  name === 'submitTask' ||
  name === 'submitTasks' ||
  name === 'submitWorkflow' ||
  name === 'rerunTask';

export const listRoutesWith = <Flag extends keyof Route>(flag: Flag): RouteWith<Flag>[] =>
  (Object.keys(routes) as RouteWith<Flag>[]).filter((name) => flag in routes[name]);

/** Set to 1 by a follower that forwards a request, so that it is not forwarded twice. */
export const FORWARDED_HEADER = 'x-quorate-forwarded';
/**
 * In a forwarded request, how long the original caller can wait
 * (manager/overload/caller-timeouts.ts).
 */
export const PATIENCE_HEADER = 'x-quorate-patience';
/** For how many milliseconds the caller will wait for the response to this request. */
export const TIMEOUT_HEADER = 'x-quorate-timeout-ms';
/**
 * Set to 1 in the response to a request that had to wait long, because the manager is overloaded.
 */
export const BUSY_HEADER = 'x-quorate-busy';
/** Set to 1 by a caller that decodes payloads itself. Other callers get plain JSON. */
export const PAYLOADS_HEADER = 'x-quorate-payloads';
/** Such a caller must also set this to 1, to confirm that it decodes zstd. */
export const ZSTD_HEADER = 'x-quorate-zstd';

/** For how long a submit can be repeated safely, unless `getLeader` names another time. */
export const DEFAULT_RETRY_WINDOW_MS = 60_000;
