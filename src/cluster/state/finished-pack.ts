import { encodeFinishedPack, type FinishedHeader, taskInLines } from '../codec/records.js';
import { encodeTask } from '../codec/task-record.js';
import { addToSummary, type PackSummary } from './pack-header.js';
import type { ClusterTime } from '../../model/time.js';
import type { TaskId } from '../../model/ids.js';
import type { Task, TaskState } from '../../model/model.js';

/** Limits of a pack. PERF: the whole record is read to find one task. */
const FINISHED_PACK_TASKS = 64;
const PACK_BYTES = 32 << 10;

/** A pack of finished tasks that is not on disk yet. Tasks are encoded as they are added. */
export class FinishedPackBuilder implements FinishedHeader {
  readonly first: number;
  readonly head: PackSummary;
  readonly ids: TaskId[] = [];
  readonly states: TaskState[] = [];
  readonly finishedAt: ClusterTime[] = [];
  /** The first `#length` bytes are the tasks, each followed by a line feed. */
  #bytes = Buffer.allocUnsafeSlow(PACK_BYTES + (4 << 10));
  #length = 0;

  constructor(head: PackSummary) {
    this.first = head.first;
    this.head = head;
  }

  get hashes(): readonly number[] | null {
    return this.head.hashes;
  }

  get full(): boolean {
    return this.ids.length >= FINISHED_PACK_TASKS || this.#length >= PACK_BYTES;
  }

  add(task: Task): void {
    const line = `${encodeTask(task)}\n`;
    // A UTF-16 unit takes three bytes at most.
    if (this.#length + 3 * line.length > this.#bytes.length) {
      const needed = this.#length + Buffer.byteLength(line);
      if (needed > this.#bytes.length) this.#bytes = Buffer.concat([this.#bytes], needed);
    }
    this.#length += this.#bytes.write(line, this.#length);
    this.ids.push(task.spec.id);
    this.states.push(task.state);
    this.finishedAt.push(task.finishedAt as ClusterTime);
    addToSummary(this.head, task);
  }

  /** The newest task with this id, or null. */
  find(id: TaskId): Task | null {
    const line = this.ids.lastIndexOf(id);
    return line < 0 ? null : taskInLines(this.#bytes, 0, line);
  }

  encode(): Uint8Array {
    return encodeFinishedPack(this, this.#bytes.subarray(0, this.#length - 1));
  }
}
