import type { Command, CommandBatch, Outcome } from '../../../src/model/command.ts';
import { fail } from '../../support/simulated/failure.ts';

/**
 * A schedule according to the log, tracked without using the code of `apply`. The simulation uses
 * only intervals, so due times are easy to compute.
 */
interface Account {
  everyMs: number;
  catchUp: string;
  /** The next expected due time. */
  nextDueAt: number;
  paused: boolean;
  /** Whether more runs were missed than its last command could take. */
  hasBacklog?: boolean;
  /** The last block in which it fired, or started a missed run. */
  progressIndex?: number;
}

const CHECK = 'a due time fires once';

/**
 * Independent bookkeeping for schedules: across leader changes, each due time fires once, never
 * early, and none is forgotten.
 */
export class ScheduleChecker {
  readonly stats = { runs: 0, madeUpFor: 0, missedRuns: 0, pauses: 0, changes: 0 };
  readonly #accounts = new Map<string, Account>();

  block({ commands, at: atMs }: CommandBatch, outcomes: readonly Outcome[], index: number): void {
    for (const [at, command] of commands.entries())
      this.#command(command, outcomes[at] as Outcome, atMs, index);
  }

  /** Returns a function that lists the schedules whose backlog has not advanced since this call. */
  watchBacklogs(): () => string[] {
    const before = [...this.#accounts].map(([id, { progressIndex }]) => ({ id, progressIndex }));
    return () =>
      before.flatMap(({ id, progressIndex }) => {
        const now = this.#accounts.get(id);
        return now?.hasBacklog && !now.paused && now.progressIndex === progressIndex ? [id] : [];
      });
  }

  /** Describes the schedules without a backlog that are overdue at `at`. */
  late(atMs: number): string[] {
    return [...this.#accounts].flatMap(([id, { paused, nextDueAt, hasBacklog }]) =>
      !paused && !hasBacklog && nextDueAt < atMs
        ? [`${id}, due at ${nextDueAt}, overdue by ${atMs - nextDueAt} ms`]
        : [],
    );
  }

  #command(command: Command, outcome: Outcome, atMs: number, index: number): void {
    if (outcome.code !== 'ok' && outcome.code !== 'scheduleRun') return;
    switch (command.type) {
      case 'upsertSchedule': {
        const { id, trigger, catchUp } = command.schedule;
        if (trigger.type !== 'every') return;
        const known = this.#accounts.get(id);
        if (known?.everyMs === trigger.everyMs) known.catchUp = catchUp;
        else {
          this.stats.changes++;
          this.#accounts.set(id, {
            everyMs: trigger.everyMs,
            catchUp,
            nextDueAt: command.dueAt as number,
            paused: known?.paused ?? false,
          });
        }
        return;
      }
      case 'removeSchedule':
        this.#accounts.delete(command.id);
        return;
      case 'pauseSchedule':
        (this.#accounts.get(command.id) as Account).paused = true;
        this.stats.pauses++;
        return;
      case 'resumeSchedule':
        (this.#accounts.get(command.id) as Account).paused = false;
        return;
      case 'catchUpSchedule':
        (this.#accounts.get(command.id) as Account).progressIndex = index;
        return;
      case 'runSchedule': {
        const account = this.#accounts.get(command.id);
        if (account === undefined) fail(CHECK, `block ${index} runs ${command.id}, which is gone`);
        if (account.paused && outcome.code === 'scheduleRun' && outcome.submitted.length > 0)
          fail(CHECK, `block ${index} runs ${command.id}, which is paused`);
        this.#run(command, account, atMs, index);
        return;
      }
      default:
    }
  }

  #run(
    { id, runs, missedRuns, nextDueAt }: Extract<Command, { type: 'runSchedule' }>,
    account: Account,
    atMs: number,
    index: number,
  ): void {
    const { everyMs, catchUp } = account;
    const due = runs.map(({ dueAt }) => dueAt);
    const dueTimes: number[] = [];
    for (let dueTime = account.nextDueAt; dueTime < (nextDueAt as number); dueTime += everyMs)
      dueTimes.push(dueTime);

    // These are the due times before the next one, regardless of the leader's clock.
    if (nextDueAt !== account.nextDueAt + dueTimes.length * everyMs)
      fail(
        CHECK,
        `block ${index} sets the next run of ${id} to ${nextDueAt}, which is not a due time after ${account.nextDueAt}`,
      );

    const wanted =
      catchUp === 'latest' ? dueTimes.slice(-1) : dueTimes.slice(0, dueTimes.length - missedRuns);
    if (due.join() !== wanted.join())
      fail(
        CHECK,
        `block ${index} runs ${id} for the due times ${due.join()}; expected ${wanted.join()}`,
      );
    if (due.length + missedRuns !== dueTimes.length)
      fail(CHECK, `block ${index} drops due times of ${id} without counting them`);
    if ((dueTimes.at(-1) ?? 0) > atMs)
      fail(CHECK, `block ${index} runs ${id} at ${atMs}, before its due time ${dueTimes.at(-1)}`);

    this.stats.runs += due.length;
    this.stats.missedRuns += missedRuns;
    if (dueTimes.length > 1) this.stats.madeUpFor++;
    account.nextDueAt = nextDueAt as number;
    account.hasBacklog = due.length > 1 && account.nextDueAt <= atMs;
    account.progressIndex = index;
  }
}
