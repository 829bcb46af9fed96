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
 * A task with 80 KB of variables is encoded and written again when it ends or is retried, which
 * costs as much as a hundred small tasks. So the budget also counts the size of each large task.
 *
 * The budget counts every text that may have been dropped from memory, whether this replica holds
 * the text or not, so all replicas stop at the same task (docs/decisions/cluster.md#texts-on-disk).
 */
import type { TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import { weighRecord } from '../sizes.ts';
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
/** Smaller tasks are limited well enough by their number. */
const LARGE_TASK_BYTES = 4 << 10;

/** Bounds the disk work of one batch of commands. */
export class PackBudget {
  readonly #tasks: TaskStore;
  readonly #packs = new Set<number>();
  readonly #finishedPacks = new Set<number>();
  /** The tasks whose size has been looked at. Null if sizes do not count. */
  readonly #measured: Set<TaskId> | null;
  #bytes = 0;

  constructor(tasks: TaskStore, { countsLargeTasks = false } = {}) {
    this.#tasks = tasks;
    this.#measured = countsLargeTasks ? new Set() : null;
  }

  get isSpent(): boolean {
    return this.#bytes >= PACK_BUDGET_BYTES;
  }

  /**
   * Counts the pack of an unfinished task. Returns its cost in bytes, or 0 if it was counted
   * before.
   */
  add(task: Task): number {
    this.#addIfLarge(task);
    const pack = packOf(task);
    if (this.#packs.has(pack)) return 0;
    this.#packs.add(pack);
    const textBytes = this.#tasks.getDroppableBytes(pack);
    const bytes = textBytes === 0 ? 0 : READ_BYTES + textBytes;
    this.#bytes += bytes;
    return bytes;
  }

  /** Counts the read of a finished task. */
  addFinished(task: Task): void {
    this.#addIfLarge(task);
    const pack = Math.floor(task.status.finishedSeq / FINISHED_PER_PACK);
    if (!this.#finishedPacks.has(pack)) this.#bytes += FINISHED_PACK_BYTES;
    this.#finishedPacks.add(pack);
  }

  #addIfLarge(task: Task): void {
    if (this.#measured === null || this.#measured.has(task.id)) return;
    this.#measured.add(task.id);
    const bytes = weighRecord(task);
    if (bytes >= LARGE_TASK_BYTES) this.#bytes += bytes;
  }
}
