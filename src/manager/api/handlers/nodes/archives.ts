/**
 * Serves the archive of a task to the worker that runs one of its attempts. No route gives an archive
 * to anybody else, because it may hold secrets.
 */

import type { ClusterState, TaskEntry } from '../../../../cluster/state/state.ts';
import { getArchiveSha256 } from '../../../../model/tasks/archive.ts';
import type { EncodedPayload, Payload } from '../../../../model/tasks/payload.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { ResponseOf } from '../../../../protocol/http.ts';
import type { Replica } from '../../../replica/replica.ts';

/**
 * Small enough for a slow link, which the worker's heartbeats share. A multiple of four, so that each
 * page is valid base64 by itself.
 */
const PAGE_CHARS = 256 << 10;

export class ArchivePages {
  readonly #replica: Replica;
  /**
   * PERF: the archives that were read last, by hash. The disk can only return a whole archive, and a
   * hundred nodes may ask for each of its pages. The garbage collector decides how long they stay.
   */
  readonly #recent = new Map<string, WeakRef<EncodedPayload>>();

  constructor(replica: Replica) {
    this.#replica = replica;
  }

  read(task: TaskEntry, page: number): ResponseOf<'readArchive'> {
    const { state } = this.#replica;
    const payload = state.archives.get(findOwner(state, task).id)?.payload;
    if (payload?.sha256 !== getArchiveSha256(task))
      throw new QuorateError('taskNotFound', `the cluster has no files for task ${task.id}`);

    const { data } = this.#load(payload);
    const end = (page + 1) * PAGE_CHARS;
    return { data: data.slice(page * PAGE_CHARS, end), isLast: end >= data.length };
  }

  #load(payload: Payload): EncodedPayload {
    const recent = this.#recent.get(payload.sha256)?.deref();
    if (recent !== undefined) return recent;

    for (const [sha256, reference] of this.#recent)
      if (reference.deref() === undefined) this.#recent.delete(sha256);
    const loaded = this.#replica.readPayload(payload);
    this.#recent.set(payload.sha256, new WeakRef(loaded));
    return loaded;
  }
}

/** The array and the workflow around a running task are unfinished too. */
function findOwner(state: ClusterState, task: TaskEntry): TaskEntry {
  const parent = task.own.links?.parent && state.tasks.get(task.own.links.parent);
  return parent ? findOwner(state, parent) : task;
}
