import { EXECUTE, MANAGER, READ, type Route, SUBMIT } from './route.ts';

/** Reads by proxies and monitors. */
const DISCOVERY = { method: 'GET', where: 'any', role: 'metrics', scoped: 'filter' } as const;

export const serviceRoutes = {
  apply: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/apply',
    summary:
      'Create or change services, queues and schedules together. Services need the role execute, and queues need the role operate. The request is safe to repeat',
  },
  listDeployments: {
    ...READ,
    path: '/v1/applications/:id/deployments',
    summary: 'The recent deployments of an application, newest first',
  },
  rollbackApplication: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/applications/:id/rollback',
    summary:
      'Return the services and schedules of an application to an earlier successful deployment, without running migrations',
  },
  listServices: {
    ...READ,
    path: '/v1/services',
    summary: 'All services, sorted by id',
  },
  getService: {
    ...READ,
    path: '/v1/services/:id',
    summary: 'One service, with its instances and its rollout',
  },
  scaleService: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/services/:id/scale',
    summary: 'Change the number of replicas',
  },
  restartService: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/services/:id/restart',
    summary: 'Replace all instances, as an update does',
  },
  rollbackService: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/services/:id/rollback',
    summary: 'Roll out an earlier version',
  },
  removeService: {
    ...EXECUTE,
    method: 'DELETE',
    path: '/v1/services/:id',
    summary: 'Stop all instances, and then delete the service',
  },
  createExec: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/services/:id/exec',
    summary:
      'Prepare a command to run in an instance. The command starts with the first call to continueExec',
  },
  continueExec: {
    ...EXECUTE,
    where: 'any',
    method: 'POST',
    path: '/v1/execs/:id',
    alwaysWaits: true,
    summary:
      'Write the input of a command, read its output, or kill the command. The request is safe to repeat',
  },
  relayExec: {
    ...MANAGER,
    method: 'POST',
    path: '/v1/nodes/:id/exec',
    alwaysWaits: true,
    where: 'local',
    summary:
      'A manager forwards a request about a command to the manager that the worker is connected to',
  },
  listEndpoints: {
    ...DISCOVERY,
    path: '/v1/services/:id/endpoints',
    summary:
      'List the addresses of the healthy instances. Responds with 503 if the managers have no quorum',
  },
  listServiceTargets: {
    ...DISCOVERY,
    path: '/v1/discovery/prometheus',
    summary:
      'List the ports of the healthy instances, for http_sd_configs of Prometheus. Responds with 503 if the managers have no quorum',
  },
  getTraefikConfig: {
    ...DISCOVERY,
    path: '/v1/discovery/traefik',
    summary:
      'Get the healthy instances and the routes, for the HTTP provider of Traefik. Responds with 503 if the managers have no quorum',
  },
} as const satisfies Record<string, Route>;
