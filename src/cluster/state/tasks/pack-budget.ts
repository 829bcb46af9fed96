/**
 * On disk, up to 16 consecutive unfinished tasks share one record, called a *pack*. The *texts* of
 * a task are its input, labels and headers. A replica may drop texts from memory, and must then
 * read them from the pack before it can rewrite that pack.
 *
 * Suppose that every 17th task of a large backlog fails at the same moment. Each of those tasks is
 * in a different pack, which must be read from disk and written again. So they cost 16 times as
 * much as consecutive tasks do, and a limit on the number of tasks does not bound the work. A
 * PackBudget therefore counts the packs, by their size.
 *
 * The budget counts every text that may have been dropped from memory, whether this replica holds
 * the text or not, so all replicas stop at the same task (docs/decisions/cluster.md#texts-on-disk).
 */
import type { Task } from '../../../model/task.ts';
import { packOf } from './pack-number.ts';
import type { TaskStore } from './unfinished.ts';

/** About 100 packs of tasks with 1 KiB. */
export const PACK_BUDGET_BYTES = 2 << 20;
/** What a read costs besides its texts. */
const READ_BYTES = 4 << 10;
/**
 * The packs of finished tasks may differ between replicas, so the budget assumes that this many
 * consecutive tasks form a pack.
 */
const FINISHED_PER_PACK = 32;
const FINISHED_PACK_BYTES = 16 << 10;

/** Bounds the disk work of one batch of commands. */
export class PackBudget {
  readonly #tasks: TaskStore;
  readonly #packs = new Set<number>();
  readonly #finishedPacks = new Set<number>();
  #bytes = 0;

  constructor(tasks: TaskStore) {
    this.#tasks = tasks;
  }

  get isSpent(): boolean {
    return this.#bytes >= PACK_BUDGET_BYTES;
  }

  /**
   * Counts the pack of an unfinished task. Returns its cost in bytes, or 0 if it was counted
   * before.
   */
  add(task: Task): number {
    const pack = packOf(task);
    if (this.#packs.has(pack)) return 0;
    this.#packs.add(pack);
    const textBytes = this.#tasks.getDroppableBytes(pack);
    const bytes = textBytes === 0 ? 0 : READ_BYTES + textBytes;
    this.#bytes += bytes;
    return bytes;
  }

  /** Counts the read of a finished task. */
  addFinished({ status }: Task): void {
    const pack = Math.floor(status.finishedSeq / FINISHED_PER_PACK);
    if (!this.#finishedPacks.has(pack)) this.#bytes += FINISHED_PACK_BYTES;
    this.#finishedPacks.add(pack);
  }
}
