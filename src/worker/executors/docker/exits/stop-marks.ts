/**
 * Records that a container was sent its stop signal. A program may exit with 0 on that signal, with
 * only half of its work done. If another process of the worker adopts the container between the
 * signal and the exit, that process must know about the signal. A container's labels cannot be
 * changed, and an engine soon forgets its events. So the sender of the signal first puts a mark
 * into the container's name:
 *
 *   quorate-7.START               nobody has stopped the container
 *   quorate-7.interrupted.START   it was signalled, so its exit code says nothing about its work
 *   quorate-7.ignoring.START      it ignores the signal, so its exit counts unless it was killed
 *
 * START identifies the worker process that owns the container.
 *
 * The reaper marks containers in the same way (reaper.ts). Both the reaper and an adopting worker
 * address the container by its old name. So if both rename it at the same time, the second rename
 * fails, and no mark is lost.
 */

import type { DockerClient } from '../client.ts';
import { DockerApiError } from '../engine/errors.ts';

export type StopMark = 'interrupted' | 'ignoring';

const findMark = (name: string) =>
  (/\.(interrupted|ignoring)\./.exec(name)?.[1] ?? null) as StopMark | null;

/** Inserts a mark into a container name that does not have one yet. */
export const withMark = (name: string, mark: StopMark | null): string =>
  mark === null ? name : name.replace('.', `.${mark}.`);

/** Gives an adopted container this name, with the mark that it has. Returns that mark. */
export async function renameKeepingMark(
  docker: DockerClient,
  id: string,
  name: string,
): Promise<StopMark | null> {
  // A failed rename is repeated only if the reaper has changed the name in the meantime.
  let tried = '';
  for (;;) {
    const current = (await docker.containers.inspect(id)).Name.replace(/^\//, '');
    const mark = findMark(current);
    if (current === tried || current === withMark(name, mark)) return mark;
    tried = current;
    await docker.containers.rename(current, withMark(name, mark)).catch((error) => {
      if (!(error instanceof DockerApiError)) throw error;
    });
  }
}
