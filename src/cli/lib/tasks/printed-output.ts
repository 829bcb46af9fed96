/*
 * `quorate run -- pg_dump shop > dump.sql` prints a task's log, and a log is not always what the
 * program wrote. Secrets are masked in it, a slow reader misses a part, and a retry begins the
 * output again. This file finds out whether any of that has happened.
 */
import type { Client } from '../../../client/client.ts';
import type { LogChunk } from '../../../client/tasks/logs.ts';
import { decodeOutput } from '../../../client/tasks/output.ts';
import { VERSIONS } from '../../../model/versions.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';

interface PrintedAttempt {
  /** The bytes of stdout and stderr together, as in the positions of a log. */
  bytes: number;
  hasStdout: boolean;
}

const TASKS_AT_ONCE = 500;
const MASK = '***';
const MASKED = `a secret in it may have been replaced by ${MASK}`;

export class PrintedOutput {
  /** The attempts of each task, by their epochs. */
  readonly #tasks = new Map<string, Map<number | undefined, PrintedAttempt>>();
  #hasStars = false;
  /** The last characters of stdout, because a chunk can end within the stars. */
  #end = '';

  /** Passes the chunks of a task's log on, and counts them. */
  async *count(taskId: string, chunks: AsyncIterable<LogChunk>): AsyncIterable<LogChunk> {
    const attempts = this.#tasks.getOrInsert(taskId, new Map());
    for await (const chunk of chunks) {
      const attempt = attempts.getOrInsert(chunk.epoch, { bytes: 0, hasStdout: false });
      attempt.bytes += chunk.bytes.length;
      attempt.hasStdout ||= chunk.stream === 'stdout' && chunk.bytes.length > 0;
      if (chunk.stream === 'stdout') this.#lookForStars(chunk.bytes);
      yield chunk;
    }
  }

  #lookForStars(bytes: Buffer): void {
    const text = this.#end + bytes.toString('latin1');
    this.#hasStars ||= text.includes(MASK);
    this.#end = text.slice(-MASK.length);
  }

  /** Yields the finished tasks whose logs were counted, unless they have been deleted since. */
  async *fetchTasks(client: Client, signal: AbortSignal): AsyncGenerator<TaskView> {
    const ids = [...this.#tasks.keys()];
    while (ids.length > 0) {
      // PERF: unlike `getTask`, the waits share their requests.
      const waits = ids.splice(0, TASKS_AT_ONCE).map((id) => client.waitFor(id, { signal }));
      for (const wait of await Promise.allSettled(waits)) {
        if (wait.status === 'fulfilled') yield wait.value;
        else if (wait.reason.code !== 'taskNotFound') throw wait.reason;
      }
    }
  }

  /** Says how the printed stdout differs from that of the task's last attempt, or returns null. */
  findDifference({ id, attempts, result }: TaskView): string | null {
    if (result === null) return null;
    const printed = this.#tasks.get(id);
    const lastEpoch = attempts.at(-1)?.epoch;

    const isJoined = printed
      ?.entries()
      .some(([epoch, { hasStdout }]) => hasStdout && epoch !== lastEpoch);
    if (isJoined) return 'it also has the output of an earlier attempt';

    const writtenBytes = result.outputOffset + decodeOutput(result).length;
    const printedBytes = printed?.get(lastEpoch)?.bytes ?? 0;
    if (printedBytes < writtenBytes || result.outputHasGap) return 'the log has a gap';

    return result.stdoutMasked ? MASKED : null;
  }

  /** Under a cluster version without `stdoutMasked`, only the stars show a masked secret. */
  async findUnreportedMask(client: Client, { secrets }: TaskView): Promise<string | null> {
    if (!this.#hasStars || secrets.length === 0) return null;

    const { clusterVersion } = await client.cluster.get();
    return clusterVersion.number < (VERSIONS.results.stdoutMasked as number) ? MASKED : null;
  }
}
