/*
 * Keeps the output of a handler's earlier attempts. Suppose that a handler logs some lines, and
 * then sleeps for a day. When the handler continues, it does not log those lines again, and the
 * node that has them may be gone. So the state keeps them.
 */

import type { TaskId } from '../../../model/ids.ts';
import { type AttemptLog, NEW_STATUS } from '../../../model/task.ts';
import { attemptLogBytes } from '../sizes.ts';

/** The limits for one task. The oldest logs lose their text first. */
const MAX_LOGS = 1000;
const MAX_OUTPUT_BYTES = 64 << 10;

export type AttemptLogRecord = readonly [TaskId, AttemptLog];

const toRecordId = (id: TaskId, { index }: AttemptLog): string =>
  `${id}/${String(index).padStart(12, '0')}`;
const outputBytes = ({ tail }: AttemptLog): number =>
  tail === null
    ? 0
    : Buffer.byteLength(tail.output) +
      tail.outputSegments.length +
      (tail.outputTimes?.length ?? 0) +
      (tail.outputBase64?.length ?? 0);

/** Each log is a record of its own, so that a suspension writes only the new lines. */
export class AttemptLogs {
  /** The size of all logs. */
  bytes = 0;
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<string, AttemptLogRecord | null>();
  readonly #byTask = new Map<TaskId, { readonly logs: AttemptLog[]; outputBytes: number }>();

  /** The logs of a task, oldest first. */
  get(id: TaskId): readonly AttemptLog[] {
    return this.#byTask.get(id)?.logs ?? NEW_STATUS.logs;
  }

  *records(): Generator<[string, AttemptLogRecord]> {
    for (const [id, { logs }] of this.#byTask) {
      for (const log of logs) yield [toRecordId(id, log), [id, log]];
    }
  }

  /** Adds the newest log of a task, and makes room for it. */
  add(id: TaskId, log: AttemptLog): void {
    const entry = this.#byTask.get(id) ?? { logs: [], outputBytes: 0 };
    const { logs } = entry;
    this.#byTask.set(id, entry);
    logs.push(log);
    entry.outputBytes += this.#recordChange(id, log, 1);

    if (logs.length > MAX_LOGS) {
      const oldest = logs.shift() as AttemptLog;
      entry.outputBytes += this.#recordChange(id, oldest, -1);
    }

    // Drop the text (`tail`) of the oldest logs until the rest fits. The new log keeps its text.
    for (const [index, old] of logs.entries()) {
      if (entry.outputBytes <= MAX_OUTPUT_BYTES || old === log) break;
      if (old.tail === null) continue;
      logs[index] = { ...old, tail: null };
      entry.outputBytes += this.#recordChange(id, old, -1);
      entry.outputBytes += this.#recordChange(id, logs[index], 1);
    }
  }

  /** Removes the logs of a task, and returns them. */
  take(id: TaskId): readonly AttemptLog[] {
    const logs = this.get(id);
    for (const log of logs) this.#recordChange(id, log, -1);
    this.#byTask.delete(id);
    return logs;
  }

  /** Accounts for a log that is added (1) or removed (-1). Returns the change in output bytes. */
  #recordChange(id: TaskId, log: AttemptLog, sign: 1 | -1): number {
    this.bytes += sign * attemptLogBytes(log);
    this.dirty.set(toRecordId(id, log), sign === 1 ? [id, log] : null);
    return sign * outputBytes(log);
  }
}
