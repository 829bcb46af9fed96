/**
 * Serves the files that a task has collected. They lie on the node of the task's last attempt, and
 * the state has only their size and checksum. So each page is fetched from that worker, as a page
 * of a log is (log-chunks.ts).
 */

import { decodeOutput } from '../../../../client/tasks/output.ts';
import type { CollectedFiles, Task } from '../../../../model/task.ts';
import { shell } from '../../../../model/text/shell.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { FilesPage } from '../../../../protocol/schemas/files.ts';
import { hasJoined } from '../../../membership/address-book.ts';
import { tooManyCalls } from '../../../shared/errors.ts';
import { isSubmitterOrAdmin } from '../../../shared/roles.ts';
import { type CallContext, implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { requireTask } from '../read-consistency.ts';

/** Each reader can have 64 KiB in memory. http/log-pages.ts limits the larger pages. */
const MAX_READERS = 500;
/** How long another manager can take to respond. */
const RELAY_MS = 3000;

export function fileHandlers(options: HandlersOptions) {
  const { replica } = options;
  let readers = 0;

  return implement({
    getFiles: async ({ params: { id }, query: { from = 0, allowFailed = false } }, context) => {
      await replica.read();
      const { caller = null } = context;
      const task = requireTask(replica, id, caller);
      if (!isSubmitterOrAdmin(caller, task.options))
        throw new QuorateError(
          'permissionDenied',
          `the files of task ${id} can contain secrets, so only an admin or the token that has submitted the task may read them`,
        );

      const files = requireFiles(task, allowFailed);
      if (from >= files.bytes) return { data: '', sha256: files.sha256, next: null };

      if (readers >= MAX_READERS)
        throw tooManyCalls(`this manager has ${MAX_READERS} readers of files already`);
      readers += 1;
      return readPage(options, task, files, from, context).finally(() => readers--);
    },
  });
}

function requireFiles({ id, status, options }: Task, allowFailed: boolean): CollectedFiles {
  if (options.kind === 'workflow')
    throw new QuorateError(
      'filesNotFound',
      `${id} is a workflow or array, which has no files of its own: ask for those of its tasks`,
    );
  if (status.finishedAt === null)
    throw new QuorateError('taskNotFinished', `task ${id} has no files yet: wait for its end`);

  const files = status.result?.files;
  if (files === undefined)
    throw new QuorateError(
      'filesNotFound',
      `task ${id} has no files: only a task with 'collect' has them, if its command has written some`,
    );
  if (status.state !== 'succeeded' && !allowFailed)
    throw new QuorateError(
      'filesNotFound',
      `task ${id} has not succeeded, so its files may be incomplete: to get them anyway, set allowFailed (in Python, allow_failed)`,
    );
  return files;
}

async function readPage(
  options: HandlersOptions,
  task: Task,
  { bytes, sha256 }: CollectedFiles,
  from: number,
  context: CallContext,
): Promise<FilesPage> {
  const { replica, workerRequests } = options;
  const { id: taskId, status } = task;
  const { epoch } = status;
  const nodeId = status.nodeId as NonNullable<typeof status.nodeId>;
  const { signal, maxLogBytes: maxBytes } = context;

  const response = await workerRequests.log(
    nodeId,
    { taskId, epoch, from, waitMs: 0, isForFiles: true, ...(maxBytes && { maxBytes }) },
    signal,
    replica.state.access.nodeOwners.get(nodeId)?.token.id,
  );
  if (response === null)
    throw new QuorateError(
      'filesGone',
      `node ${nodeId} no longer has the files of task ${taskId}: run it again with '${shell`quorate rerun ${taskId}`}'`,
    );

  if (response === 'unconnected' && !context.forwarded) {
    const page = await askOtherManagers(options, task, from, context);
    if (page !== null) return page;
  }

  const data = typeof response === 'string' ? Buffer.alloc(0) : decodeOutput(response);
  if (data.length === 0)
    throw new QuorateError(
      'filesUnavailable',
      `node ${nodeId} has the files of task ${taskId}, and does not respond: try again when it is back`,
    );

  const next = from + data.length < bytes ? from + data.length : null;
  return maxBytes === undefined
    ? { data: data.toString('base64'), sha256, next }
    : { data: '', sha256, next, outputBytes: data };
}

/** Returns null if no other manager can reach the worker. */
async function askOtherManagers(
  { replica, config, call }: HandlersOptions,
  { id, status }: Task,
  from: number,
  { caller, signal }: CallContext,
): Promise<FilesPage | null> {
  // A manager of 0.15.0 refuses `allowFailed`, and can still serve a success.
  const query = status.state === 'succeeded' ? { from } : { from, allowFailed: true };
  const input = { params: { id }, query, body: null };
  const authorization = caller?.authorization ?? null;
  const limits = { timeoutMs: RELAY_MS, forwarded: true, authorization, signal };

  for (const manager of replica.members.book.managers) {
    if (manager.id === config.serverId || !hasJoined(manager) || signal.aborted) continue;

    const result = await call.call(manager.api, 'getFiles', input, limits);
    if (result.kind === 'ok') return result.response;
    if (result.kind === 'rejected' && result.problem.code === 'filesGone')
      throw new QuorateError('filesGone', result.problem.detail);
  }
  return null;
}
