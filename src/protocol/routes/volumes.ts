import { EXECUTE, READ, type Route } from './route.js';

export const volumeRoutes = {
  listVolumes: { ...READ, path: '/v1/volumes', summary: 'All volumes, sorted by name' },
  getVolume: { ...READ, path: '/v1/volumes/:id', summary: 'One volume, and what uses it' },
  createVolume: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/volumes/:id',
    summary: 'Create an empty volume on a node. Idempotent',
  },
  moveVolume: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/volumes/:id/move',
    summary: 'Switch a volume to the copy that a node already has. No data is copied. Idempotent',
  },
  deleteVolume: {
    ...EXECUTE,
    method: 'DELETE',
    path: '/v1/volumes/:id',
    summary:
      'Delete a volume with its data, unless it is in use. Waits up to 3 s for its worker to remove the files',
  },
} as const satisfies Record<string, Route>;
