/** Runs the seeds of a campaign in parallel, in child processes. */

import { type ChildProcess, fork } from 'node:child_process';
import { join } from 'node:path';
import { SimFailure } from '../support/simulated/failure.ts';
import { type RunOptions, type RunResult, runSeed } from './run.ts';

/**
 * The options sent to a child process. Planted bugs are excluded because functions cannot be
 * serialized.
 */
export type TaskOptions = Pick<RunOptions, 'profile' | 'faultsMs' | 'verbose'>;

/** Runs one seed at a time. */
export interface Runner {
  run(seed: number): Promise<RunResult>;
  close(): void;
}

/** The messages to and from a child process. */
export interface Task {
  readonly seed: number;
  readonly options: TaskOptions;
}
export interface Reply {
  readonly result: RunResult;
  /** A plain object, because serialization drops an Error's fields. */
  readonly failure: {
    readonly checker: string;
    readonly message: string;
    readonly at: number;
  } | null;
}

export function getRunners(jobs: number, options: TaskOptions): Runner[] {
  if (jobs === 1) return [{ run: (seed) => runSeed(seed, options), close: () => {} }];
  return Array.from({ length: jobs }, () => new ChildRunner(options));
}

class ChildRunner implements Runner {
  readonly #child: ChildProcess;
  readonly #options: TaskOptions;
  #waiting: { resolve(result: RunResult): void; reject(error: Error): void } | null = null;

  constructor(options: TaskOptions) {
    this.#options = options;
    // PERF: use a 32 MiB young generation. With 16 MiB, garbage collection takes a tenth of the
    // time.
    this.#child = fork(join(import.meta.dirname, 'child.ts'), {
      execArgv: [...process.execArgv, '--max-semi-space-size=32'],
    });

    this.#child.on('message', (message) => {
      const { result, failure } = message as Reply;
      const waiting = this.#waiting;
      this.#waiting = null;
      waiting?.resolve({
        ...result,
        failure:
          failure === null
            ? null
            : Object.assign(new SimFailure(failure.checker, failure.message), {
                at: failure.at,
              }),
      });
    });
    this.#child.on('exit', (code, signal) =>
      this.#waiting?.reject(
        new Error(`a process of the campaign ended (${signal ?? code}) in the middle of a seed`),
      ),
    );
  }

  run(seed: number): Promise<RunResult> {
    return new Promise((resolve, reject) => {
      this.#waiting = { resolve, reject };
      this.#child.send({ seed, options: this.#options } satisfies Task);
    });
  }

  close(): void {
    this.#child.disconnect();
  }
}

export interface Rerun {
  readonly first: RunResult;
  readonly again: RunResult;
}

export interface SeedBatch {
  readonly seeds: readonly number[];
  /** Every Nth seed is rerun, by a different runner if possible. 0 disables reruns. */
  readonly rerunEvery: number;
  /** Return false to start no further seeds. */
  readonly after: (result: RunResult) => boolean;
  readonly rerun: (rerun: Rerun) => void;
}

/** Distributes the seeds among the runners. Resolves when the last one has finished. */
export async function deal(
  runners: readonly Runner[],
  { seeds, rerunEvery, after, rerun }: SeedBatch,
): Promise<void> {
  const reruns: { readonly first: RunResult; readonly by: Runner }[] = [];
  let next = 0;
  let open = true;

  const loop = async (runner: Runner): Promise<void> => {
    while (open) {
      const at = reruns.findIndex(
        ({ by }) => by !== runner || runners.length === 1 || next >= seeds.length,
      );
      if (at >= 0) {
        const { first } = reruns.splice(at, 1)[0] as { readonly first: RunResult };
        rerun({ first, again: await runner.run(first.seed) });
        continue;
      }

      if (next >= seeds.length) return;
      const place = next++;
      const first = await runner.run(seeds[place] as number);
      if (!after(first)) open = false;
      else if (rerunEvery > 0 && place % rerunEvery === 0) reruns.push({ first, by: runner });
    }
  };

  await Promise.all(runners.map(loop));
}
