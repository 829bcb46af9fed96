/**
 * What a handler means: a plain async function on a machine that never fails, with each step
 * retried in place and its outcome passed through serialization. It runs once, stores nothing, and
 * imports nothing from src/.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { fail } from '../../../support/simulated/failure.ts';
import { Bank, type BankError } from './bank.ts';
import { interpret, type Job, type Machine } from './interpret.ts';
import { RETRY } from './programs.ts';

/**
 * The choices that such a machine leaves to timing, for the task with this path: which open call
 * ends next, and whether a timeout or a cancel comes first.
 */
export type Schedule = (path: string) => Turn[];

interface Turn {
  readonly name: string;
  readonly timesOut: boolean;
  readonly isCancelled: boolean;
  /** A fault has struck a step that runs at most once. No other step may show that. */
  readonly isInterrupted: boolean;
}

/** An error is given by its code, or else by its name. */
export type Result = { readonly value: unknown } | { readonly error: string };

const CHECK = 'the reference can take the same course';

const codedError = (code: string): Error => Object.assign(new Error(code), { code });

function retryInPlace(maxAttempts: number, body: () => unknown): () => unknown {
  for (let attempt = 1; ; attempt++)
    try {
      const value = body();
      return () => value;
    } catch (error) {
      if (attempt === maxAttempts || (error as BankError).nonRetryable)
        return () => Promise.reject(error);
    }
}

export class Reference {
  readonly bank = new Bank();
  /** What each call returned or threw, by `PATH NAME`. */
  readonly outcomes = new Map<string, string>();
  readonly #schedule: Schedule;

  constructor(schedule: Schedule) {
    this.#schedule = schedule;
  }

  /**
   * Resolves with null if the schedule ends before the function does, as for a cancelled child.
   * `chat` holds the values of the signals with that name, oldest first.
   */
  async run(job: Job, chat: unknown[] = []): Promise<Result | null> {
    const open = new Map<string, (turn: Turn) => void>();
    let hasSeenCancel = false;

    async function call(
      name: string,
      end: (turn: Turn) => unknown,
      isCancellable = !name.includes('.undo'),
    ) {
      const isTooLate = hasSeenCancel;
      const turn = await new Promise<Turn>((resolve) => open.set(name, resolve));
      if (!isCancellable || !(isTooLate || turn.isCancelled)) return end(turn);
      hasSeenCancel = true;
      throw codedError('cancelled');
    }

    const children: Promise<unknown>[] = [];
    let successor = null as Job | null;
    let checkpoint: unknown;
    const machine: Machine = {
      bank: this.bank,
      step: (name, { maxAttempts }, body) => {
        const end = retryInPlace(maxAttempts ?? RETRY.maxAttempts, () =>
          body(`${job.path} ${name}`),
        );
        return call(name, ({ isInterrupted }) =>
          isInterrupted && maxAttempts === 1
            ? Promise.reject(codedError('stepInterrupted'))
            : end(),
        );
      },
      continueAsNew: (name, next) => {
        if (!hasSeenCancel) successor = next;
        return call(name, () => {}, true);
      },
      limit: (limited) => limited(),
      sleep: (name) => call(name, () => {}),
      waitForSignal: (name, signal) =>
        call(name, ({ timesOut }) => {
          if (timesOut || signal !== 'chat' || chat.length === 0) throw codedError('signalTimeout');
          return chat.shift();
        }),
      runChildren: (name, jobs, allowFailure) => {
        const results = Promise.all(jobs.map((child) => this.run(child)));
        children.push(results);
        return call(name, async () =>
          (await results).map((result) => {
            if (result === null) throw codedError('childStillRuns');
            if ('value' in result) return result.value;
            if (allowFailure) return null;
            throw codedError('childFailed');
          }),
        );
      },
      setCheckpoint: (name, value) => {
        checkpoint = value;
        return call(name, () => {}, false);
      },
      getCheckpoint: () => checkpoint,
      nonCancellable: async (body) => body(),
      observe: (name, outcome) => this.outcomes.set(`${job.path} ${name}`, outcome),
    };

    const results: Result[] = [];
    interpret(job, machine).then(
      (value) => results.push({ value }),
      (error) => results.push({ error: error.code ?? error.name }),
    );
    const idle = () => nextTurn().then(() => Promise.all(children));
    await idle();

    for (const turn of this.#schedule(job.path)) {
      const { name } = turn;
      const end =
        open.get(name) ?? fail(CHECK, `${job.path} sees ${name}, which it has not called`);
      end(turn);
      await idle();
    }
    return results[0] ?? (successor && this.run(successor, chat));
  }
}
