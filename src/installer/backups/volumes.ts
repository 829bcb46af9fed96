/**
 * Brings back the volumes of a restored cluster. Only the volumes of machines that were reinstalled
 * or declared lost are restored. A machine that is merely away, or whose disk is not mounted, may
 * have newer data than any backup.
 *
 * A volume is `unavailable` if its node is lost, draining or removed, and `missing` if its node is
 * there but lacks the data. "The file" with the machines is cluster.yaml. A drill is a restore that
 * makes an independent copy of the cluster. A dump is a backup that a database has written, and
 * that its service must load again.
 */

import {
  describeTaskError,
  listRestoreWarnings,
  toRestoreRequest,
} from '../../client/resources/volumes.ts';
import { FINISHED } from '../../model/task.ts';
import { shell } from '../../model/text/shell.ts';
import type { RestorePlan } from '../../protocol/backups/volume-schemas.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { VolumeView } from '../../protocol/schemas/volumes.ts';
import { describeSizes } from '../../protocol/text/volumes.ts';
import { sleep, systemClock } from '../../shared/clock.ts';
import { formatTime, print } from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import type { ClusterApi } from '../api.ts';
import { ignore } from '../api.ts';
import type { Machine } from '../cluster-file.ts';
import { runsWorker } from '../layout.ts';
import type { RestoreRecord } from '../plan/facts.ts';

const POLL_MS = 500;
/** Several times the default lease, after which the leader gives a silent node up. */
const MAX_LEASE_WAIT_MS = 60_000;

export interface LostVolumesOptions {
  /** The machines of the file. */
  readonly machines: readonly Machine[];
  /** The names from --lost. */
  readonly lostNodes: readonly string[];
  /** The names from --skip-check. */
  readonly uncheckedVolumes?: readonly string[];
  /** The user's recovery keys, which decrypt the backups. */
  readonly keys: readonly string[];
  /** The paths from --recovery-key-file, which the printed commands need too. */
  readonly keyFiles: readonly string[];
}

export class LostVolumes {
  readonly #api: Pick<ClusterApi, 'call'>;
  readonly #record: RestoreRecord;
  readonly #options: LostVolumesOptions;
  /** The machines of the file that had no data when the restore began. */
  readonly #reinstalled: readonly string[];
  /** The nodes that will not return, so that their volumes need other nodes. */
  readonly #goneNodes: readonly string[];
  /** The names of the volumes that this run has dealt with, whether or not it has restored them. */
  readonly #tried = new Set<string>();

  constructor(api: Pick<ClusterApi, 'call'>, record: RestoreRecord, options: LostVolumesOptions) {
    this.#api = api;
    this.#record = record;
    this.#options = options;
    this.#reinstalled = record.reinstalled ?? [];
    // By restoring, the user says that the old managers are gone for good. A drill does not say
    // that.
    const managers = record.isDrill ? [] : record.managers.map(({ name }) => name);
    this.#goneNodes = [...managers, ...options.lostNodes].filter((name) => !this.#isInFile(name));
  }

  /** Returns the errors of the restores that have failed. A later run tries those again. */
  async restore(): Promise<unknown[]> {
    await this.#waitForOmittedNodes();
    const errors: unknown[] = await this.#checkLostNodes();
    await this.#warnOfUnknownSkipChecks();

    // One restore can fill several volumes, so the list is read again after each restore.
    for (;;) {
      const lost = (await this.#listVolumes()).filter((volume) => this.#isLost(volume));
      // `backup` is undefined if the volume declares nothing about backups. Its state is `off` if
      // the volume says `backup: false`, and such a volume is created empty.
      const untried = lost.filter(
        ({ name, backup }) => backup !== undefined && !this.#tried.has(name),
      );
      // A dump also fills the other volumes of its service, so the volumes with backups come first.
      const volume = untried.find(({ backup }) => backup?.state !== 'off') ?? untried[0];
      if (volume === undefined) return errors;

      this.#tried.add(volume.name);
      const error = await this.#restoreVolume(volume, lost);
      if (error !== null) errors.push(error);
    }
  }

  async #warnOfUnknownSkipChecks(): Promise<void> {
    const known = (await this.#listVolumes()).map(({ name }) => name);
    for (const name of this.#options.uncheckedVolumes ?? []) {
      if (!known.includes(name)) print(`--skip-check ${name}: no volume has that full name.`);
    }
  }

  /** Returns an error if the restore has failed in such a way that a later run should try again. */
  async #restoreVolume(
    volume: VolumeView,
    lost: readonly VolumeView[],
  ): Promise<QuorateError | null> {
    const { name, state, backup } = volume;
    try {
      // An earlier run may have begun this restore.
      const taskId =
        state === 'restoring' ? (backup?.taskId ?? null) : await this.#begin(volume, lost);
      if (taskId !== null) await this.#waitForTask(name, taskId);
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      // No later run can find a backup that was never made, so that is left to `describeBlocked`.
      if (error.code === 'backupNotFound') print(`The store has no backup of the volume ${name}.`);
      else if (error.code === 'storeNotSet')
        print(`The volume ${name} cannot be restored, because the cluster has no store.`);
      else
        return new QuorateError(
          error.code,
          `the volume ${name} was not restored: ${error.message}`,
        );
    }
    return null;
  }

  /** What a user can do about each volume that is still not ready at the end of a restore. */
  async describeBlocked(): Promise<string[]> {
    const lines: string[] = [];
    for (const volume of await this.#listVolumes()) {
      const { name, nodeId, state, backup } = volume;
      if (state === 'ready') continue;

      // If no node suits, the printed command gets a placeholder.
      const suggestedNode = await this.#chooseNode(volume).catch(() => 'NODE');
      const command = this.#formatCommand(name, suggestedNode);
      const subject = state === 'unavailable' ? nodeId : `its data on ${nodeId}`;
      const remedy =
        backup?.last || backup?.state === 'off'
          ? `run ${command}`
          : `look for its backups with ${shell`quorate volumes backups ${name}`}. If the store has a backup, run ${command}. Otherwise you can begin with an empty volume: write backup: false for the volume in its file, run quorate apply --detach with that file, and then run ${command}`;
      lines.push(
        `The volume ${name} is ${state}, so its services are blocked. If ${subject} is gone for good, ${remedy}`,
      );
    }
    return lines;
  }

  /**
   * A volume may have been created after the cluster's backup. The restored cluster does not know
   * such a volume, so the next `quorate apply` would give its service an empty volume.
   */
  async describeUnknown(): Promise<string[]> {
    const { clusterId, createdAt } = this.#record;
    // The first page has the newest backups. If the store fails, an earlier error has said so.
    const page = await this.#api.call('listBackups').catch(() => null);

    const unknown = new Set<string>();
    for (const { source, createdAt: backedUpAt } of page?.backups ?? []) {
      if (source.volume !== null && source.clusterId === clusterId && backedUpAt > createdAt)
        unknown.add(source.volume.name);
    }
    for (const { name } of await this.#listVolumes()) unknown.delete(name);

    return Array.from(
      unknown,
      (name) =>
        `The store has a backup of the volume ${name}, which was created after the backup of the cluster. Before you let the cluster create volumes again, apply the file of that volume with --detach. If the volume's machine is gone for good, then run ${this.#formatCommand(name, 'NODE')}`,
    );
  }

  /**
   * Returns an error for each name from --lost that the cluster does not know. A mistyped name must
   * fail the run, because the restore then stays unfinished, and the corrected command is accepted.
   */
  async #checkLostNodes(): Promise<QuorateError[]> {
    const homes = new Set((await this.#listVolumes()).map(({ nodeId }) => nodeId));
    const withoutVolumes = this.#options.lostNodes.filter((id) => !homes.has(id));
    // The copy that a drill makes has no records of the original's nodes, so a drill cannot tell
    // whether a name is mistyped.
    if (this.#record.isDrill) {
      for (const id of withoutVolumes) print(`--lost ${id}: no volume is on a node of that name.`);
      return [];
    }

    const errors: QuorateError[] = [];
    for (const id of withoutVolumes) {
      const node = await this.#api
        .call('getNode', { params: { id } })
        .catch(ignore('nodeNotFound'));
      if (node === null) {
        const message = `--lost ${id}: the restored cluster has no such node. Look up the name with quorate nodes, and run this command again`;
        errors.push(new QuorateError('nodeNotFound', message));
      }
    }
    return errors;
  }

  async #listVolumes(): Promise<readonly VolumeView[]> {
    return (await this.#api.call('listVolumes')).volumes;
  }

  #isInFile(nodeId: string): boolean {
    return this.#options.machines.some(({ name }) => name === nodeId);
  }

  #isLost({ nodeId, state }: VolumeView): boolean {
    if (this.#goneNodes.includes(nodeId)) return state === 'unavailable' || state === 'restoring';
    return this.#reinstalled.includes(nodeId) && (state === 'missing' || state === 'restoring');
  }

  #formatCommand(name: string, nodeId: string): string {
    const keys = this.#options.keyFiles.flatMap((path) => ['--recovery-key-file', path]);
    return shell`quorate volumes restore ${name} ${['--node', nodeId, ...keys]}`;
  }

  /**
   * Waits until each node that has a ready volume, but is not in the file, has either sent a
   * heartbeat or been declared lost. Until its lease runs out, a dead node still appears as ready,
   * as it was in the backup.
   */
  async #waitForOmittedNodes(): Promise<void> {
    const untilMs = systemClock.nowMs() + MAX_LEASE_WAIT_MS;
    const ready = (await this.#listVolumes()).filter(({ state }) => state === 'ready');
    for (const id of new Set(ready.map(({ nodeId }) => nodeId))) {
      while (!this.#isInFile(id) && systemClock.nowMs() < untilMs) {
        // The leader knows the usage of a node only from a heartbeat.
        const { state, usage } = await this.#api.call('getNode', { params: { id } });
        if (state !== 'ready' || usage !== undefined) break;
        await sleep(systemClock, POLL_MS);
      }
    }
  }

  /**
   * Chooses the node on which to restore a volume. That is the volume's own node if it is
   * available. Otherwise it is the first machine of the file that has the space and suits the
   * volume's services.
   */
  async #chooseNode({ name, nodeId, state }: VolumeView): Promise<string> {
    if (state !== 'unavailable') return nodeId;

    const reasons: string[] = [];
    for (const id of this.#listReplacements(nodeId)) {
      try {
        await this.#api.call('planVolumeRestore', { params: { id: name }, query: { nodeId: id } });
        return id;
      } catch (error) {
        if (!(error instanceof QuorateError)) throw error;
        // The node has passed its checks by the time that the backup is looked for.
        if (error.code === 'backupNotFound') return id;
        if (error.code !== 'volumeConflict' && error.code !== 'nodeNotFound') throw error;
        reasons.push(error.message);
      }
    }
    throw new QuorateError(
      'volumeConflict',
      ['no machine of the file can take it', ...new Set(reasons)].join('; '),
    );
  }

  /**
   * The nodes that could take the volumes of a lost node, best first. The first lost node prefers
   * the first new machine, the second lost node the second machine, and so on. So volumes that
   * shared a node stay together, and the volumes of different nodes stay apart.
   */
  #listReplacements(lostNodeId: string): Set<string> {
    const nodes = this.#options.machines.filter(runsWorker).map(({ name }) => name);
    const oldManagers = this.#record.managers.map(({ name }) => name);
    const newNodes = nodes.filter(
      (id) => this.#reinstalled.includes(id) && !oldManagers.includes(id),
    );
    if (newNodes.length === 0) return new Set(nodes);

    const firstChoice = Math.max(0, this.#goneNodes.indexOf(lostNodeId)) % newNodes.length;
    // The set keeps only the first occurrence of each node.
    return new Set([...newNodes.slice(firstChoice), ...newNodes, ...nodes]);
  }

  /**
   * Returns the id of the task that restores the volume, or null if the restore is left to the
   * user.
   */
  async #begin(volume: VolumeView, lost: readonly VolumeView[]): Promise<string | null> {
    const { name } = volume;
    const nodeId = await this.#chooseNode(volume);
    const command = this.#formatCommand(name, nodeId);
    const plan = await this.#api.call('planVolumeRestore', {
      params: { id: name },
      query: { nodeId },
    });

    const survivor = plan.volumes.find(
      (planned) => planned.replaces && !lost.some((other) => other.name === planned.name),
    );
    if (survivor !== undefined)
      throw new QuorateError(
        'volumeConflict',
        `that would also replace the volume ${survivor.name}, which is not lost. If you want that, run ${command}`,
      );
    if (plan.volumes.some(({ hasOtherCopy }) => hasOtherCopy))
      throw new QuorateError(
        'volumeConflict',
        `${sanitize(plan.warnings.join('. Also, '))}. If you want the backup, run ${command}`,
      );

    for (const planned of plan.volumes) this.#tried.add(planned.name);
    // The service that loads a dump has the real cluster's environment. A database could then write
    // to the real archive of its log, for example, and a rehearsal must never do that unasked.
    if (this.#record.isDrill && plan.volumes.some(({ isDump }) => isDump)) {
      print(
        `The drill does not load the dump of the volume ${name}, because that would start its service with the environment of the real cluster. If that is harmless, make sure that the copy has the service's secrets, and run ${command}`,
      );
      return null;
    }

    printPlan(plan, nodeId);

    const { keys, uncheckedVolumes = [] } = this.#options;
    const request = await toRestoreRequest(plan, keys, uncheckedVolumes);
    return (await this.#api.call('restoreVolume', request)).taskId;
  }

  async #waitForTask(name: string, id: string): Promise<void> {
    for (; ; await sleep(systemClock, POLL_MS)) {
      const task = await this.#api.call('getTask', { params: { id } });
      if (!FINISHED.has(task.state)) continue;
      if (task.state !== 'succeeded')
        throw new QuorateError('volumeTaskFailed', describeTaskError(id, task));

      for (const warning of listRestoreWarnings(task)) print(`Warning: ${sanitize(warning)}.`);
      return print(`The volume ${name} is ready.`);
    }
  }
}

function printPlan(plan: RestorePlan, nodeId: string): void {
  for (const { name, backup, ...sizes } of plan.volumes) {
    print(
      backup === null
        ? `Creating the volume ${name} empty on ${nodeId}, because its file says backup: false.`
        : `Restoring the volume ${name} on ${nodeId} as it was at ${formatTime(backup.createdAt)}, from the backup ${backup.id}.`,
    );
    for (const line of describeSizes(sizes)) print(sanitize(line));
  }

  for (const warning of plan.warnings) print(`Warning: ${sanitize(warning)}.`);
  for (const id of plan.temporaryServices ?? [])
    print(`A temporary instance of ${id} will be started on the restored data.`);
}
