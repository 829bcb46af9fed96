import type { StoredBackup } from '../../model/backups/store.ts';
import { shell } from '../../model/text/shell.ts';
import type { RestorePlan, VolumeBackupStatus } from '../../protocol/backups/volume-schemas.ts';
import { fromProblem, QuorateError } from '../../protocol/errors.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import type { SetAsideView, VolumeDeletion, VolumeView } from '../../protocol/schemas/volumes.ts';
import { type Caller, isRejectedRepeat } from '../caller.ts';
import { checkOptions } from '../check-options.ts';
import { copyValue } from '../copy-value.ts';
import { createList, type List } from '../list.ts';
import type { OperationResult } from '../transport/retry.ts';

/**
 * For the calls that wait for a task which backs up or restores volumes.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface VolumeTaskOptions {
  /** Called with the id of the task, with which you can read the task's log or cancel the task. */
  readonly onTask?: (taskId: string) => void;
}

/** How much longer than other calls a manager may take if it has to ask the store. */
const STORE_WAIT = '15s';

/**
 * Builds the request that carries out a plan. Each backup is encrypted with its own file key, which
 * its header holds in encrypted form. This decrypts those keys, so that the recovery keys need not
 * be sent. Throws recoveryKeyWrong or backupDamaged.
 */
export async function toRestoreRequest(
  plan: RestorePlan,
  recoveryKeys: readonly string[],
  skipCheck: readonly string[],
) {
  const { openBackupKey } = await import('../../backups/file-key.ts');
  const volumes = [];
  // A volume without a `backup` is created empty, so it has no header and needs no key.
  for (const { name, replaces, backup, header } of plan.volumes)
    volumes.push({
      name,
      replacedId: replaces?.id ?? null,
      backupId: backup?.id ?? null,
      ...(skipCheck.includes(name) && { skipCheck: true }),
      fileKey: backup && openBackupKey(backup, Buffer.from(header ?? '', 'base64'), recoveryKeys),
    });

  const body = { nodeId: plan.nodeId, volumes, ...(plan.isTest && { test: true }) };
  return { params: { id: volumes[0]?.name ?? '' }, body };
}

/**
 * Why a backup or a restore has failed. If the worker has added a line of advice, that line comes
 * last.
 */
export function describeTaskError(taskId: string, { result }: Pick<TaskView, 'result'>): string {
  const [reason, ...advice] = `${result?.error}`.split('\n');
  return [`${reason}. See ${shell`quorate logs ${taskId}`}`, ...advice].join('.\n');
}

/** The warnings that the worker has written into the log of a restore. */
export function listRestoreWarnings({ result }: Pick<TaskView, 'result'>): string[] {
  return [...new Set(result?.output?.match(/(?<=^warning: ).*/gm))];
}

/**
 * `client.volumes`: named directories whose data outlives a task.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export class VolumesApi {
  readonly #caller: Caller;
  readonly #waitFor: (taskId: string) => Promise<TaskView>;

  constructor(caller: Caller, waitFor: (taskId: string) => Promise<TaskView>) {
    this.#waitFor = waitFor;
    this.#caller = caller;
  }

  /** All volumes, sorted by name. */
  list(): List<VolumeView> {
    return this.#caller.list('listVolumes', {}, (page) => page.volumes);
  }

  /**
   * The data of replaced volumes that nodes have set aside, sorted by name. Each copy has its node,
   * its path and its size in bytes, and stays until you call `deleteCopy` with the copy's `id`.
   */
  listSetAside(): List<SetAsideView> {
    return this.#caller.list('listVolumes', {}, (page) => page.setAside ?? []);
  }

  /** A volume, and what uses it. Throws QuorateError volumeNotFound. */
  get(name: string): Promise<VolumeView> {
    return this.#caller.request('getVolume', { params: { id: name } });
  }

  /**
   * Begins to create an empty volume on this node. Needs the role execute.
   *
   * @throws QuorateError nodeNotFound; volumeConflict if it exists on another node.
   */
  create(name: string, nodeId: string): Promise<VolumeView> {
    return this.#caller.request('createVolume', { params: { id: name }, body: { nodeId } });
  }

  /**
   * Switches the volume to the copy that this node already has. No data is copied. The call waits
   * up to 3 s for the worker to find a new copy. Needs the role execute.
   * @throws QuorateError volumeNotFound, nodeNotFound; volumeConflict if the node has no copy, if a
   * task still runs on the volume, or if the copy may lack data and `allowOutdated` is not set.
   */
  async move(
    name: string,
    nodeId: string,
    options: { readonly allowOutdated?: boolean } = {},
  ): Promise<VolumeView> {
    checkOptions('volumes.move', options, { allowOutdated: 'boolean' });
    return this.#caller.request('moveVolume', {
      params: { id: name },
      body: { nodeId, ...options },
    });
  }

  /**
   * Deletes a volume, and waits up to 3 s for its worker to remove the files. In the result, `data`
   * is `removed`, `pending` (for example, because the node is down) or `left` (the worker could not
   * remove the files). In the last two cases, `detail` says where the files are. If the node is
   * down, the files will be erased when the node returns. Needs the role execute.
   *
   * @throws QuorateError volumeNotFound; volumeConflict if a service, schedule or task names it.
   */
  async delete(name: string): Promise<VolumeDeletion> {
    return toDeletion(await this.#caller.execute('deleteVolume', { params: { id: name } }));
  }

  /**
   * Deletes a copy that `listSetAside` lists, and returns the same as `delete`. The volume itself
   * is not changed. Needs the role execute.
   *
   * @throws QuorateError volumeNotFound; volumeConflict if the copy's node is down.
   */
  async deleteCopy(name: string, id: string): Promise<VolumeDeletion> {
    const input = { params: { id: name }, query: { copy: id } };
    return toDeletion(await this.#caller.execute('deleteVolumeCopy', input));
  }

  /**
   * Backs a volume up now, in the way that its file declares, and resolves with the backup's id,
   * time and size when the store has the backup. Needs the role execute.
   *
   * @throws QuorateError storeNotSet; volumeConflict if the volume declares no backups, is not
   * ready, or is being restored; volumeTaskFailed if the task has failed.
   */
  async backup(
    name: string,
    options: VolumeTaskOptions = {},
  ): Promise<NonNullable<VolumeBackupStatus['last']>> {
    checkOptions('volumes.backup', options, { onTask: true });

    const { onTask } = options;
    const submit = () => this.#caller.request('backUpVolume', { params: { id: name } });
    let task = await submit();
    // A backup that is already running may lack what was written just before this call.
    if (task.hasBegunEarlier) {
      await this.#waitFor(task.taskId);
      task = await submit();
    }

    await this.#waitForSuccess(task.taskId, onTask);
    const last = (await this.get(name)).backup?.last;
    if (last == null)
      throw new QuorateError(
        'volumeTaskFailed',
        `the store or the file of ${name} was changed during its backup`,
      );
    return last;
  }

  /**
   * The backups of a volume, newest first. The list includes the backups of earlier volumes that
   * had the same name, and the volume need not exist.
   */
  listBackups(name: string): List<StoredBackup> {
    const limits = this.#caller.limitsFor(STORE_WAIT);
    const read = () => this.#caller.pages('listVolumeBackups', { params: { id: name } }, limits);
    return createList(read, (page) => page.backups);
  }

  /**
   * Checks whether a volume can be restored, and returns what `restore` would do. It changes
   * nothing. By default, the newest backup is restored on the volume's own node. With `test`, the
   * plan is for a rehearsal in isolation, which stops and replaces nothing. Needs the role execute.
   *
   * @throws QuorateError backupNotFound, backupDamaged; volumeConflict if the node lacks space or
   * cannot run the volume's services.
   */
  async planRestore(
    name: string,
    options: { readonly nodeId?: string; readonly backup?: string; readonly test?: boolean } = {},
  ): Promise<RestorePlan> {
    checkOptions('volumes.planRestore', options, { nodeId: true, backup: true, test: 'boolean' });
    const { test, ...choice } = options;
    const query = test ? ({ ...choice, test: 'true' } as const) : choice;
    const input = { params: { id: name }, query };
    return this.#caller.request('planVolumeRestore', input, this.#caller.limitsFor(STORE_WAIT));
  }

  /**
   * Carries out a plan from `planRestore`, and resolves when the volumes have their restored data.
   * The plan's services are stopped meanwhile, and the old data is set aside. `recoveryKeys` never
   * leave this process: the cluster gets only the keys of the plan's backups. Needs the role
   * execute.
   *
   * Each restored dump is checked before the switch, unless `skipCheck` has the full name of its
   * volume. `warnings` says what could not be checked. A plan for a test resolves if the test
   * passes. If the worker cannot hide a volume's old directory from the program that loads a dump,
   * or the network from the program that checks it, the restore fails unless `allowUnisolated` is true.
   *
   * @throws QuorateError recoveryKeyWrong; volumeConflict if the plan is outdated; volumeTaskFailed
   * if the task has failed or was cancelled. No data is deleted in any of these cases.
   */
  async restore(
    plan: RestorePlan,
    options: VolumeTaskOptions & {
      readonly recoveryKeys: readonly string[];
      readonly skipCheck?: readonly string[];
      readonly allowUnisolated?: boolean;
    },
  ): Promise<{ readonly warnings: string[] }> {
    checkOptions('volumes.restore', options, {
      recoveryKeys: true,
      skipCheck: true,
      allowUnisolated: true,
      onTask: true,
    });
    const { recoveryKeys, skipCheck = [], allowUnisolated, onTask } = copyValue(options);
    const { params, body } = await toRestoreRequest(copyValue(plan), recoveryKeys, skipCheck);
    const { taskId } = await this.#caller.request(
      'restoreVolume',
      { params, body: { ...body, ...(allowUnisolated && { allowUnisolated }) } },
      this.#caller.limitsFor(STORE_WAIT),
    );
    return { warnings: listRestoreWarnings(await this.#waitForSuccess(taskId, onTask)) };
  }

  async #waitForSuccess(taskId: string, onTask: VolumeTaskOptions['onTask']): Promise<TaskView> {
    onTask?.(taskId);
    const task = await this.#waitFor(taskId);
    if (task.state === 'succeeded') return task;

    const end = task.state === 'failed' ? 'has failed' : 'was cancelled';
    throw new QuorateError(
      'volumeTaskFailed',
      `task ${taskId} ${end}: ${describeTaskError(taskId, task)}`,
    );
  }
}

function toDeletion(result: OperationResult<'deleteVolume' | 'deleteVolumeCopy'>): VolumeDeletion {
  if (result.kind === 'ok') return { data: result.response.data, detail: result.response.detail };

  // If an earlier request had no response, "not found" means that it has deleted the data.
  const wasDeletedEarlier = isRejectedRepeat(result, 'volumeNotFound');
  if (!wasDeletedEarlier) throw fromProblem(result.problem);
  return { data: 'pending', detail: 'its worker has not confirmed that the files are removed' };
}
