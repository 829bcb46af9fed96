import type { LogChunk } from '../../../client/tasks/logs.ts';

/** Finds out whether a part of the output that a reader has asked for has never arrived. */
export class LogGaps {
  readonly #isFollowing: boolean;
  #isLost = false;
  /** The runs whose output was unavailable when it was last asked for. */
  readonly #unavailable = new Set<string>();

  constructor({ follow = false }: { readonly follow?: boolean }) {
    this.#isFollowing = follow;
  }

  get hasGap(): boolean {
    return this.#isLost || this.#unavailable.size > 0;
  }

  noteLoss(): void {
    this.#isLost = true;
  }

  note(taskId: string, { epoch, skipped, missing }: LogChunk): void {
    if (skipped > 0) this.noteLoss();

    // A follower asks again, and then continues where the silent node had left off.
    if (missing !== null) this.#unavailable.add(`${taskId} ${epoch}`);
    else if (this.#isFollowing) this.#unavailable.delete(`${taskId} ${epoch}`);
  }

  /** Passes the chunks of a task's log on, and notes their gaps. */
  async *watch(taskId: string, chunks: AsyncIterable<LogChunk>): AsyncIterable<LogChunk> {
    for await (const chunk of chunks) {
      this.note(taskId, chunk);
      yield chunk;
    }
  }
}
