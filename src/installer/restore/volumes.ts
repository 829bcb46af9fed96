/**
 * Brings back the volumes of a restored cluster. Only the volumes of reinstalled machines are restored.
 * A machine that is merely away, or whose disk is not mounted, may have newer data than any backup.
 */
import { toRestoreRequest } from '../../client/resources/volumes.js';
import { FINISHED } from '../../model/model.js';
import { QuorateError } from '../../protocol/errors.js';
import type { VolumeView } from '../../protocol/schemas/volumes.js';
import { sleep, systemClock } from '../../shared/clock.js';
import { formatTime, print } from '../../terminal/output.js';
import { sanitize } from '../../terminal/text.js';
import type { ClusterApi } from '../api.js';
import type { RestoreRecord } from '../facts.js';

const POLL_MS = 500;

type Api = Pick<ClusterApi, 'call'>;

/** Returns the errors of the restores that have failed. A later run tries those again. */
export async function restoreVolumes(
  api: Api,
  { reinstalled = [], isDrill }: RestoreRecord,
  keys: readonly string[],
): Promise<unknown[]> {
  const listLost = async (): Promise<VolumeView[]> =>
    (await api.call('listVolumes')).volumes.filter(
      ({ nodeId, state }) =>
        reinstalled.includes(nodeId) && (state === 'missing' || state === 'restoring'),
    );
  const errors: unknown[] = [];
  const tried = new Set<string>();
  for (;;) {
    const lost = await listLost();
    // A dump also fills the other volumes of its service, so the volumes with backups come first.
    const volume = lost
      .filter(({ name, backup }) => backup !== undefined && !tried.has(name))
      .sort((a, b) => Number(a.backup?.state === 'off') - Number(b.backup?.state === 'off'))[0];
    if (volume === undefined) return errors;
    const { name, state, backup } = volume;
    tried.add(name);
    try {
      // An earlier run may have begun this restore.
      const taskId =
        state === 'restoring'
          ? (backup?.taskId ?? null)
          : await begin(api, name, lost, { keys, isDrill }, tried);
      if (taskId !== null) await waitForTask(api, name, taskId);
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      // No later run can find a backup that was never made, so that is left to `describeBlockedVolume`.
      if (error.code === 'backupNotFound') print(`The store has no backup of the volume ${name}.`);
      else
        errors.push(
          new QuorateError(error.code, `the volume ${name} was not restored: ${error.message}`),
        );
    }
  }
}

/** Returns the id of the task that restores the volume, or null if the restore is left to the user. */
async function begin(
  api: Api,
  name: string,
  lost: readonly VolumeView[],
  { keys, isDrill }: { readonly keys: readonly string[]; readonly isDrill: boolean },
  tried: Set<string>,
): Promise<string | null> {
  const plan = await api.call('planVolumeRestore', { params: { id: name } });
  const survivor = plan.volumes.find(
    (each) => each.replaces && !lost.some((other) => other.name === each.name),
  );
  if (survivor !== undefined)
    throw new QuorateError(
      'volumeConflict',
      `that would also replace the volume ${survivor.name}, which is not lost. If you want that, run quorate volumes restore ${name}`,
    );
  if (plan.volumes.some(({ hasOtherCopy }) => hasOtherCopy))
    throw new QuorateError(
      'volumeConflict',
      `${sanitize(plan.warnings.join('. Also, '))}. If you want the backup, run quorate volumes restore ${name}`,
    );
  // The service that loads a dump has the real cluster's environment. A database could then write to
  // the real archive of its log, for example, and a rehearsal must never do that unasked.
  if (isDrill && plan.volumes.some(({ isDump }) => isDump)) {
    for (const each of plan.volumes) tried.add(each.name);
    print(
      `The drill does not load the dump of the volume ${name}, because that would start its service with the environment of the real cluster.`,
    );
    return null;
  }
  for (const { name: each, backup } of plan.volumes) {
    tried.add(each);
    print(
      backup === null
        ? `Creating the volume ${each} empty on ${plan.nodeId}, because its file says backup: false.`
        : `Restoring the volume ${each} on ${plan.nodeId} as it was at ${formatTime(backup.createdAt)}, from the backup ${backup.id}.`,
    );
  }
  for (const warning of plan.warnings) print(`Warning: ${sanitize(warning)}.`);
  return (await api.call('restoreVolume', await toRestoreRequest(plan, keys))).taskId;
}

async function waitForTask(api: Api, name: string, id: string): Promise<void> {
  for (; ; await sleep(systemClock, POLL_MS)) {
    const { state, result } = await api.call('getTask', { params: { id } });
    if (state === 'succeeded') return print(`The volume ${name} is ready.`);
    if (FINISHED.has(state))
      throw new QuorateError('volumeTaskFailed', `${result?.error}. See quorate logs ${id}`);
  }
}

/** What a user can do about a volume that is still not ready at the end of a restore. */
export function describeBlockedVolume({ name, nodeId, state, backup }: VolumeView): string {
  const command = `quorate volumes restore ${name}${state === 'unavailable' ? ' --node NODE' : ''}`;
  const condition =
    state === 'unavailable'
      ? `If ${nodeId} is gone for good, `
      : `If its data on ${nodeId} is gone for good, `;
  const remedy =
    backup?.last || backup?.state === 'off'
      ? `run ${command}`
      : `look for its backups with quorate volumes backups ${name}. If the store has a backup, run ${command}. Otherwise you can begin with an empty volume: write backup: false for the volume in its file, run quorate apply --detach with that file, and then run ${command}`;
  return `The volume ${name} is ${state}, so its services are blocked. ${condition}${remedy}`;
}
