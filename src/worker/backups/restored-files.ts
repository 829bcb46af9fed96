/*
 * Puts the dumps of volumes with `restore: { file }` in place. No instance runs on those volumes
 * yet.
 */
import { chown, mkdir, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { Assignment } from '../../protocol/schemas/workers.js';
import type { RestoredFile } from '../resources/attempt-resources.js';
import type { RestoreContext } from './context.js';
import { prepareTemporaryRun } from './temporary-instance.js';

/** `assignment` is that of the service's temporary instance. */
export async function putFiles(
  context: RestoreContext,
  assignment: Assignment,
  files: readonly RestoredFile[],
): Promise<void> {
  if (files.length === 0) return;
  if (assignment.run.type === 'container') return putByEngine(context, assignment, files);

  const user = context.volumes.execUser;
  for (const { directory, path, read } of files) {
    await mkdir(join(directory, dirname(path)), { recursive: true });
    await writeFile(join(directory, path), read(), { flag: 'wx' });
    if (user === null) continue;

    // The program's user gets the file, and each directory above the file within the volume.
    for (let entry = path; entry !== '.'; entry = dirname(entry))
      await chown(join(directory, entry), user.uid, user.gid);
  }
}

/** If the container executor is given `restoredFiles`, it writes those files instead of running. */
async function putByEngine(
  context: RestoreContext,
  serviceAssignment: Assignment,
  restoredFiles: readonly RestoredFile[],
): Promise<void> {
  const { signal } = context;
  const { assignment, executor, hooks, resources, mask } = await prepareTemporaryRun(
    context,
    serviceAssignment,
    { isOffline: true },
  );
  signal.throwIfAborted();
  const run = executor.start(assignment, hooks, { ...resources, restoredFiles });

  const stop = (): void => run.stop('cancelled', 0);
  signal.addEventListener('abort', stop);
  const { state, result } = await run.done;
  signal.removeEventListener('abort', stop);

  if (state !== 'succeeded')
    throw new Error(
      `the dump could not be saved in the new volume: ${mask.text(result.error ?? state)}`,
    );
}
