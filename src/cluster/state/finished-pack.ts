import { encodeFinishedPack, type FinishedHeader, taskInLines } from '../format/records.js';
import { taskLine } from '../format/task-line.js';
import { addToHead, type PackHead } from './pack-head.js';
import type { ClusterTime } from '../words/time.js';
import type { TaskId } from '../words/ids.js';
import type { Task, TaskState } from '../words/model.js';

/** Limits of a pack. PERF: the whole record is read to find one task. */
const FINISHED_PACK_TASKS = 64;
const PACK_BYTES = 32 << 10;

/** A pack of finished tasks that is not on disk yet. Tasks are encoded as they are added. */
export class NewPack implements FinishedHeader {
  readonly first: number;
  readonly head: PackHead;
  readonly ids: TaskId[] = [];
  readonly states: TaskState[] = [];
  readonly finishedAtMs: ClusterTime[] = [];
  readonly #lines: string[] = [];
  #length = 0;
  /** Replaces the lines when the pack is full, so that it waits for its write outside the heap. */
  #bytes: Uint8Array | null = null;

  constructor(head: PackHead) {
    this.first = head.first;
    this.head = head;
  }

  get marks(): readonly number[] | null {
    return this.head.marks;
  }

  get full(): boolean {
    return this.ids.length >= FINISHED_PACK_TASKS || this.#length >= PACK_BYTES;
  }

  add(task: Task): void {
    const line = taskLine(task);
    this.#lines.push(line);
    this.#length += Buffer.byteLength(line) + 1;
    this.ids.push(task.spec.id);
    this.states.push(task.state);
    this.finishedAtMs.push(task.finishedAtMs as ClusterTime);
    addToHead(this.head, task);
    if (this.full) this.#bytes = Buffer.from(this.#lines.splice(0).join('\n'));
  }

  /** The newest task with this id, or null. */
  find(id: TaskId): Task | null {
    const line = this.ids.lastIndexOf(id);
    if (line < 0) return null;
    return this.#bytes === null ? taskInLines(Buffer.from(this.#lines[line] as string), 0, 0) : taskInLines(this.#bytes, 0, line);
  }

  encode(): Uint8Array {
    return encodeFinishedPack(this, this.#bytes ?? Buffer.from(this.#lines.join('\n')));
  }
}
