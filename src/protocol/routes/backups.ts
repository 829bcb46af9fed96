import { ADMIN, CLUSTER_READ, MANAGER, type Route } from './route.ts';

export const backupRoutes = {
  getBackupStore: {
    ...CLUSTER_READ,
    path: '/v1/backup-store',
    summary:
      'The store for backups, and the last backup in it. The response contains no credentials',
  },
  setBackupStore: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/backup-store',
    summary:
      'Set the store for backups. Unless nothing changes, every manager that can be reached first writes and reads a probe. Idempotent',
  },
  removeBackupStore: {
    ...ADMIN,
    method: 'DELETE',
    path: '/v1/backup-store',
    summary:
      'Stop the backups to the store, and forget its credentials. No backup is deleted. Idempotent',
  },
  probeBackupStore: {
    ...MANAGER,
    method: 'POST',
    path: '/v1/backup-store/probe',
    where: 'local',
    readOnly: true,
    summary: 'The leader asks another manager whether that manager can use a store',
  },
  createBackup: {
    ...ADMIN,
    method: 'POST',
    path: '/v1/backups',
    summary:
      'Upload a backup to the store now. While `backup` is null in the response, repeat the request with the `revision` of that response',
  },
  listBackups: {
    ...ADMIN,
    method: 'GET',
    path: '/v1/backups',
    summary:
      'List the backups in the store, newest first. The list includes other clusters that share the prefix',
  },
  deleteBackup: {
    ...ADMIN,
    method: 'DELETE',
    path: '/v1/backups/:id',
    summary: 'Delete a backup from the store',
  },
} as const satisfies Record<string, Route>;
