import type { Command, Outcome } from '../../../src/model/command.ts';
import type { Task, TaskSpec } from '../../../src/model/task.ts';
import { fail } from '../../support/simulated/failure.ts';

const DATE_OPTIONS = ['runAt', 'startDeadline', 'deadline'] as const;

interface Dates {
  /** The dates that were given, or 0. */
  readonly given: Record<(typeof DATE_OPTIONS)[number], number>;
  /** The cluster times of its last record, and how far the date was ahead of them. */
  runAt: number;
  readonly startDeadline: number;
  aheadMs: number;
  finishedAt: number | null;
  /** An update has made it due at once since its last record. */
  isDueNow: boolean;
}

/**
 * The part of the ledger that follows the dates of tasks through corrections of the clock. A
 * simulated cluster has so few tasks that one block corrects them all.
 */
export class DatesChecker {
  readonly #tasks = new Map<string, Dates>();
  /** The unfinished tasks with dates. */
  readonly #unfinished = new Map<string, Dates>();
  #aheadMs = 0;
  #atMs = 0;

  submitted({ id, own, options: { correctedMs: aheadMs } }: TaskSpec): void {
    const { runAt, startDeadline, deadline } = own;
    const given = { runAt, startDeadline, deadline };
    for (const name of DATE_OPTIONS) given[name] &&= given[name] + aheadMs;
    this.#tasks.set(id, {
      given,
      runAt,
      startDeadline,
      aheadMs,
      finishedAt: null,
      isDueNow: false,
    });
    this.#enqueued(id);
  }

  /** A new or retried task gets the corrections that it has missed. */
  #enqueued(id: string): void {
    const dates = this.#tasks.get(id) as Dates;
    if (dates.runAt > (dates.finishedAt ?? this.#atMs))
      dates.runAt = dates.given.runAt - this.#aheadMs;
    dates.finishedAt = null;
  }

  forget(id: string): void {
    this.#tasks.delete(id);
    this.#unfinished.delete(id);
  }

  command(command: Command, outcome: Outcome): void {
    if (command.type === 'setClock') this.#aheadMs = command.aheadMs;
    const isRetried = command.type === 'retry' && outcome.code === 'ok';
    if (isRetried && this.#tasks.get(command.taskId)?.finishedAt) this.#enqueued(command.taskId);

    if (command.type !== 'updateTask' || command.runAt === undefined || outcome.code !== 'ok')
      return;

    const dates = this.#tasks.get(command.taskId) as Dates;
    const date = command.runAt + (command.correctedMs ?? this.#aheadMs);
    dates.isDueNow = command.runAt === 0 || date - this.#aheadMs <= this.#atMs;
    dates.given.runAt = date;
    dates.runAt = date - this.#aheadMs;
  }

  beginBlock(atMs: number): void {
    this.#atMs = atMs;
  }

  record({ id, own, options, status }: Task, index: number): void {
    const dates = this.#tasks.get(id) as Dates;
    const { given } = dates;
    const aheadMs = options.correctedMs;

    // A correction moves neither a start time that has passed, nor the end of a schedule's
    // `startWithin`. So their expected dates follow the clock.
    if (dates.isDueNow) dates.runAt = Math.min(own.runAt, this.#atMs);
    if (dates.runAt <= (dates.finishedAt ?? this.#atMs))
      given.runAt = dates.runAt && dates.runAt + aheadMs;
    if (options.scheduleId !== '') given.startDeadline &&= dates.startDeadline + aheadMs;

    for (const name of DATE_OPTIONS) {
      const date = own[name] && own[name] + aheadMs;
      if (date !== given[name])
        fail('dates', `block ${index} moves the ${name} of ${id} from ${given[name]} to ${date}`);
    }

    const { finishedAt } = status;
    Object.assign(dates, { runAt: own.runAt, aheadMs, finishedAt, isDueNow: false });
    if (finishedAt === null && DATE_OPTIONS.some((name) => own[name] !== 0))
      this.#unfinished.set(id, dates);
    else this.#unfinished.delete(id);
  }

  /** Called after all changed records of the block. */
  settled(index: number): void {
    for (const [id, { aheadMs }] of this.#unfinished)
      if (aheadMs !== this.#aheadMs)
        fail('dates', `after block ${index}, ${id} lacks a correction of the clock`);
  }
}
