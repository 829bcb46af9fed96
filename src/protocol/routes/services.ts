import { EXECUTE, READ, type Route, SUBMIT } from './route.js';

/** Reads by proxies and monitors. */
const DISCOVERY = { method: 'GET', where: 'any', role: 'metrics', scoped: 'filter' } as const;

export const serviceRoutes = {
  apply: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/apply',
    summary:
      'Create or change services, queues and schedules together. Services need the role execute, and queues need the role operate. Idempotent',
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
    summary: 'Write the input of a command, read its output, or kill it. Idempotent',
  },
  relayExec: {
    method: 'POST',
    path: '/v1/nodes/:id/exec',
    where: 'local',
    role: 'manager',
    scoped: 'deny',
    summary:
      'A manager forwards a request about a command to the manager that the worker is connected to',
  },
  listEndpoints: {
    ...DISCOVERY,
    path: '/v1/services/:id/endpoints',
    summary: 'The addresses of the healthy instances. 503 without a quorum',
  },
  listServiceTargets: {
    ...DISCOVERY,
    path: '/v1/discovery/prometheus',
    summary:
      'The ports of healthy instances, for http_sd_configs of Prometheus. 503 without a quorum',
  },
  getTraefikConfig: {
    ...DISCOVERY,
    path: '/v1/discovery/traefik',
    summary: 'Healthy instances and routes, for the HTTP provider of Traefik. 503 without a quorum',
  },
} as const satisfies Record<string, Route>;
