import type { Block, Command, Outcome } from '../../../src/model/command.js';
import { fail } from '../failure.js';

/**
 * A schedule according to the log, tracked without using the code of `apply`. The simulation uses
 * only intervals, so due times are easy to compute.
 */
interface Account {
  everyMs: number;
  missed: string;
  /** The next expected due time. */
  nextMs: number;
  paused: boolean;
}

const CHECK = 'a due time fires once';

/**
 * Independent bookkeeping for schedules: across leader changes, each due time fires once, never
 * early, and none is forgotten.
 */
export class ScheduleChecker {
  readonly stats = { runs: 0, madeUpFor: 0, leftOut: 0, pauses: 0, changes: 0 };
  readonly #accounts = new Map<string, Account>();

  block({ commands, atMs }: Block, outcomes: readonly Outcome[], index: number): void {
    for (const [at, command] of commands.entries())
      this.#command(command, outcomes[at] as Outcome, atMs, index);
  }

  /** Describes the schedules that are overdue at `atMs`. */
  late(atMs: number): string[] {
    return [...this.#accounts].flatMap(([id, { paused, nextMs }]) =>
      !paused && nextMs < atMs ? [`${id}, due at ${nextMs}, overdue by ${atMs - nextMs} ms`] : [],
    );
  }

  #command(command: Command, outcome: Outcome, atMs: number, index: number): void {
    if (outcome.code !== 'ok' && outcome.code !== 'scheduleRun') return;
    switch (command.type) {
      case 'putSchedule': {
        const { id, timetable, missed } = command.schedule;
        if (timetable.type !== 'every') return;
        const known = this.#accounts.get(id);
        if (known?.everyMs === timetable.everyMs) known.missed = missed;
        else {
          this.stats.changes++;
          this.#accounts.set(id, {
            everyMs: timetable.everyMs,
            missed,
            nextMs: command.dueAtMs as number,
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
      case 'resumeSchedule': {
        const account = this.#accounts.get(command.id) as Account;
        if (!account.paused) return;
        const { nextMs, everyMs } = account;
        const dueAtMs = command.dueAtMs as number;
        if (dueAtMs < nextMs || (dueAtMs - nextMs) % everyMs !== 0)
          fail(
            CHECK,
            `block ${index} resumes ${command.id} at ${dueAtMs}, but it was due at ${nextMs} before the pause`,
          );
        account.nextMs = dueAtMs;
        account.paused = false;
        return;
      }
      case 'runSchedule': {
        const account = this.#accounts.get(command.id);
        if (account === undefined || account.paused)
          fail(
            CHECK,
            `block ${index} runs ${command.id}, which is ${account === undefined ? 'gone' : 'paused'}`,
          );
        this.#run(command, account, atMs, index);
        return;
      }
      default:
    }
  }

  #run(
    { id, runs, leftOut, nextMs }: Extract<Command, { type: 'runSchedule' }>,
    account: Account,
    atMs: number,
    index: number,
  ): void {
    const { everyMs, missed } = account;
    const due = runs.map(({ dueAtMs }) => dueAtMs);
    const all: number[] = [];
    for (let each = account.nextMs; each < (nextMs as number); each += everyMs) all.push(each);
    // These are the due times before the next one, regardless of the leader's clock.
    if (nextMs !== account.nextMs + all.length * everyMs)
      fail(
        CHECK,
        `block ${index} sets the next run of ${id} to ${nextMs}, which is not a due time after ${account.nextMs}`,
      );
    const wanted = missed === 'one' ? all.slice(-1) : all.slice(0, all.length - leftOut);
    if (due.join() !== wanted.join())
      fail(
        CHECK,
        `block ${index} runs ${id} for the due times ${due.join()}; expected ${wanted.join()}`,
      );
    if ((all.at(-1) ?? 0) > atMs)
      fail(CHECK, `block ${index} runs ${id} at ${atMs}, before its due time ${all.at(-1)}`);
    this.stats.runs += due.length;
    this.stats.leftOut += leftOut;
    if (all.length > 1) this.stats.madeUpFor++;
    account.nextMs = nextMs as number;
  }
}
