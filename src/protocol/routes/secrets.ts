import { EXECUTE, READ, type Route } from './route.ts';

export const secretRoutes = {
  listSecrets: {
    ...READ,
    path: '/v1/secrets',
    summary:
      'List the secrets of applications with their version numbers, sorted by id. The response contains no values',
  },
  setSecrets: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/secrets',
    summary:
      'Set secrets of an application. Either all of the secrets are set, or none. No service is restarted. The request is safe to repeat',
  },
  revertSecret: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/secrets/:id/revert',
    summary:
      'Restore an earlier value of the secret APPLICATION:NAME. The request is safe to repeat',
  },
  removeSecret: {
    ...EXECUTE,
    method: 'DELETE',
    path: '/v1/secrets/:id',
    summary: 'Delete the secret APPLICATION:NAME with all its values, unless it is in use',
  },
} as const satisfies Record<string, Route>;
