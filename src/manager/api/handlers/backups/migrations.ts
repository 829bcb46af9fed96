/*
 * A restore takes a database back to the schema of its backup, but the services keep their
 * versions.
 */

import { listServicesOn } from '../../../../cluster/queries/backups.ts';
import type { ClusterState } from '../../../../cluster/state/state.ts';
import { inScope, type Scope } from '../../../../model/access/scope.ts';
import type { BackupName } from '../../../../model/backups/store.ts';
import type { RestoreSource } from '../../../../model/backups/volumes.ts';
import { toWallTime } from '../../../../model/dates.ts';
import { getVersion, type Service } from '../../../../model/service.ts';
import { shell } from '../../../../model/text/shell.ts';

/** Returns a warning for each service whose migration may be undone by restoring this backup. */
export function describeMigrations(
  state: ClusterState,
  name: string,
  { backup, content }: Pick<RestoreSource, 'backup' | 'content'>,
  scope: Scope,
): string[] {
  const servers = listServicesOn(state, [name]);
  const mayUseData = (service: Service): boolean =>
    servers.some((server) => {
      // The address of a database is often hidden in a secret, so any service of the same
      // application may be a client.
      const isBesideDatabase = content === 'dump.gz' && service.application === server.application;
      return isBesideDatabase || refersTo(service, server);
    });

  return [...state.services.byId.values()]
    .filter(
      (service) => !service.isRemoving && inScope(scope, service.queue) && mayUseData(service),
    )
    .filter((service) => hasMigratedSince(state, service, backup))
    .map(
      (service) =>
        `service ${service.id} has run its migration (beforeRollout) since the backup of ${name}. The restore undoes what that migration has changed in ${name}, and nothing will repeat the migration by itself. To repeat it after the restore, ${shell`run quorate services restart ${service.id} --migrate`}, or apply a version of the service that has the migration`,
    );
}

function refersTo(service: Service, { id }: Service): boolean {
  const references = getVersion(service).template.addresses ?? [];
  return service.dependsOn?.includes(id) || references.some((address) => address.service === id);
}

function hasMigratedSince(state: ClusterState, service: Service, backup: BackupName): boolean {
  const migration = service.lastMigration;
  if (migration === undefined) return false;

  // The time of a backup is rounded down to a second, so within that second we compare revisions.
  const afterBackupMs = toWallTime(state.clockSegments, migration.finishedAt) - backup.createdAt;
  const isSameSecond = afterBackupMs >= 0 && afterBackupMs < 1000;
  return isSameSecond ? migration.revision > backup.revision : afterBackupMs > 0;
}
