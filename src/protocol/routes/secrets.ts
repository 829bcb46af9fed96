import { EXECUTE, READ, type Route } from './route.js';

export const secretRoutes = {
  listSecrets: {
    ...READ,
    path: '/v1/secrets',
    summary: 'The secrets of applications with their version numbers, sorted by id. No values',
  },
  setSecrets: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/secrets',
    summary: 'Set secrets of an application, all or none. It restarts nothing. Idempotent',
  },
  revertSecret: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/secrets/:id/revert',
    summary: 'Make an earlier value of the secret APPLICATION:NAME the current one. Idempotent',
  },
  removeSecret: {
    ...EXECUTE,
    method: 'DELETE',
    path: '/v1/secrets/:id',
    summary: 'Delete the secret APPLICATION:NAME with all its values, unless it is in use',
  },
} as const satisfies Record<string, Route>;
