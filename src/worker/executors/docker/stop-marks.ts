/**
 * A program may exit with 0 on its stop signal, with half of its work done. If another process of
 * the worker adopts its container in between, it must know of that signal. Labels cannot change, and
 * an engine soon forgets its events, so the sender first puts a mark into the container's name:
 *
 *   quorate-7.START               nobody has stopped it
 *   quorate-7.interrupted.START   its exit code says nothing
 *   quorate-7.ignoring.START      it ignores the signal, so its exit counts unless it was killed
 *
 * The reaper does the same (reaper.ts). It and an adopting worker address the container by its old
 * name, so the second of two simultaneous renames fails, and no mark is lost.
 */
import { DockerApiError, type DockerClient } from './client.js';

export type StopMark = 'interrupted' | 'ignoring';

const findMark = (name: string) =>
  (/\.(interrupted|ignoring)\./.exec(name)?.[1] ?? null) as StopMark | null;

/** `name` has no mark. */
export const withMark = (name: string, mark: StopMark | null): string =>
  mark === null ? name : name.replace('.', `.${mark}.`);

/** Gives an adopted container this name, with the mark that it has. Returns that mark. */
export async function renameKeepingMark(
  docker: DockerClient,
  id: string,
  name: string,
): Promise<StopMark | null> {
  for (let tried = ''; ; ) {
    const current = (await docker.inspect(id)).Name.replace(/^\//, '');
    const mark = findMark(current);
    if (current === tried || current === withMark(name, mark)) return mark;
    tried = current;
    await docker.rename(current, withMark(name, mark)).catch((error) => {
      if (!(error instanceof DockerApiError)) throw error;
    });
  }
}
