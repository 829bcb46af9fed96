import { EXECUTE, LEADER_READ, READ, type Route } from './route.ts';

export const volumeRoutes = {
  listVolumes: { ...READ, path: '/v1/volumes', summary: 'All volumes, sorted by name' },
  getVolume: {
    ...READ,
    path: '/v1/volumes/:id',
    summary: 'Get one volume, with a list of what uses the volume',
  },
  createVolume: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/volumes/:id',
    summary: 'Create an empty volume on a node. The request is safe to repeat',
  },
  moveVolume: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/volumes/:id/move',
    summary:
      'Switch a volume to a copy that a node already has. No data is copied. The request is safe to repeat',
  },
  deleteVolume: {
    ...EXECUTE,
    method: 'DELETE',
    path: '/v1/volumes/:id',
    summary:
      'Delete a volume and its data, unless the volume is in use. The response waits up to 3 seconds for the worker to remove the files',
  },
  deleteVolumeCopy: {
    ...EXECUTE,
    method: 'DELETE',
    path: '/v1/volumes/:id/copies',
    summary:
      'Delete a copy of a volume that a node has set aside. The volume itself is not changed',
  },
  listVolumeBackups: {
    ...LEADER_READ,
    path: '/v1/volumes/:id/backups',
    summary:
      'List the backups of a volume, newest first. The list includes the backups of earlier volumes with the same name',
  },
  backUpVolume: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/volumes/:id/backups',
    summary: 'Submit a task that backs up a volume, unless the volume has such a task already',
  },
  planVolumeRestore: {
    ...EXECUTE,
    method: 'GET',
    path: '/v1/volumes/:id/restore',
    summary: 'Check whether a volume can be restored, and describe what the restore would do',
  },
  restoreVolume: {
    ...EXECUTE,
    method: 'POST',
    path: '/v1/volumes/:id/restore',
    summary: 'Submit a task that restores the volumes of a plan. The request is safe to repeat',
  },
} as const satisfies Record<string, Route>;
