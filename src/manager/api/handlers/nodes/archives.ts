/**
 * Serves the archive of a task to the worker that runs one of its attempts. No route gives an archive
 * to anybody else, because it may hold secrets.
 */

import type { ClusterState, TaskEntry } from '../../../../cluster/state/state.ts';
import { getArchiveSha256 } from '../../../../model/tasks/archive.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { ResponseOf } from '../../../../protocol/http.ts';
import type { Replica } from '../../../replica/replica.ts';

/** A multiple of four, so that each page is valid base64 by itself. */
const PAGE_CHARS = 1 << 20;
const MAX_OPEN_ARCHIVES = 4;

export class ArchivePages {
  readonly #replica: Replica;
  /** PERF: the archives that are being read, by hash. The disk can only return a whole archive. */
  readonly #open = new Map<string, string>();

  constructor(replica: Replica) {
    this.#replica = replica;
  }

  read(task: TaskEntry, page: number): ResponseOf<'readArchive'> {
    const { state, readPayload } = this.#replica;
    const payload = state.archives.get(findOwner(state, task).id)?.payload;
    if (payload?.sha256 !== getArchiveSha256(task))
      throw new QuorateError('taskNotFound', `the cluster has no files for task ${task.id}`);

    const { sha256 } = payload;
    const whole = this.#open.get(sha256) ?? readPayload(payload).data;
    const end = (page + 1) * PAGE_CHARS;
    const isLast = end >= whole.length;

    this.#open.delete(sha256);
    if (!isLast) this.#open.set(sha256, whole);
    if (this.#open.size > MAX_OPEN_ARCHIVES)
      this.#open.delete(this.#open.keys().next().value as string);
    return { data: whole.slice(page * PAGE_CHARS, end), isLast };
  }
}

/** The array and the workflow around a running task are unfinished too. */
function findOwner(state: ClusterState, task: TaskEntry): TaskEntry {
  const parent = task.own.links?.parent && state.tasks.get(task.own.links.parent);
  return parent ? findOwner(state, parent) : task;
}
