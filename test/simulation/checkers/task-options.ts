import type { Command, CommandBatch, Deadline, Outcome } from '../../../src/model/command.ts';
import { queueOf } from '../../../src/model/queue.ts';
import { FINISHED, type FullSpec, type Task } from '../../../src/model/task.ts';
import { optionsOf, withOptions } from '../../../src/model/tasks/spec.ts';
import { fail } from '../../support/simulated/failure.ts';
import type { Ledger } from './ledger.ts';

/** A task's options and its progress so far. */
interface TrackedTask {
  spec: FullSpec;
  readonly submittedAt: number;
  /** A worker has reported it as running or finished. */
  begun: boolean;
  alive: boolean;
  cancelRequested: boolean;
  /** Only a task that has not succeeded gives up its unique key when the task is deleted. */
  hasSucceeded: boolean;
  wasCancelled: boolean;
  /** The finishedSeq of its latest completion, or 0. */
  finishedSeq: number;
  /** The deadlines that have passed since the task was submitted or retried. */
  readonly passed: Set<Deadline>;
}

/**
 * Checks delays, deadlines, unique keys, retries of finished tasks, and pauses. Tracks them
 * independently of the cluster state, from the committed blocks and the records they changed.
 */
export class TaskOptionsChecker {
  readonly stats = {
    waited: 0,
    startMissed: 0,
    endMissed: 0,
    keysTaken: 0,
    replaced: 0,
    retried: 0,
    pauses: 0,
  };
  readonly #ledger: Ledger;
  readonly #tasks = new Map<string, TrackedTask>();
  /** The unfinished tasks for each unique key. */
  readonly #alive = new Map<string, Set<TrackedTask>>();
  /** For each key, the task that finished last and the time until which it holds the key. */
  readonly #heldKeys = new Map<string, { readonly id: string; readonly untilMs: number }>();
  /** The paused queues. A null member means that all tasks are paused. */
  readonly #paused = new Set<string | null>();
  /** The finished tasks that this block retries. */
  #retried: { readonly id: string; readonly finishedSeq: number }[] = [];
  #atMs = 0;

  constructor(ledger: Ledger) {
    this.#ledger = ledger;
  }

  block(block: CommandBatch, outcomes: readonly Outcome[], index: number): void {
    this.#atMs = Math.max(this.#atMs, block.at);
    for (let at = 0; at < outcomes.length; at++)
      this.#command(block.commands[at] as Command, outcomes[at] as Outcome, index);
  }

  #command(command: Command, outcome: Outcome, index: number): void {
    switch (command.type) {
      case 'submit':
        this.#submit(command.task, outcome, index);
        return;
      case 'runSchedule':
      case 'catchUpSchedule':
      case 'triggerSchedule':
        if (outcome.code === 'scheduleRun')
          for (const task of outcome.submitted) this.#submitted(task, index);
        return;
      case 'assign':
        if (outcome.code === 'assigned')
          command.pairs.forEach(({ taskId }, at) => {
            if ((outcome.epochs[at] as number) > 0) this.#assigned(taskId, index);
          });
        return;
      case 'report':
        if (outcome.code !== 'reported') return;
        command.items.forEach((item, at) => {
          const { taskId, state } = item;
          const task = this.#tasks.get(taskId);
          if (
            task !== undefined &&
            outcome.verdicts[at] === 'accepted' &&
            (state !== 'released' || 'postpone' in item)
          ) {
            task.begun = true;
            task.hasSucceeded = state === 'succeeded';
          }
        });
        return;
      case 'pause':
      case 'resume':
        if (outcome.code !== 'ok') return;
        if (command.type === 'resume') this.#paused.delete(command.queue);
        else {
          this.#paused.add(command.queue);
          this.stats.pauses++;
        }
        return;
      case 'updateTask': {
        const task = this.#tasks.get(command.taskId);
        if (outcome.code === 'ok' && task !== undefined && command.runAt !== undefined)
          task.spec = withOptions(task.spec, { runAt: command.runAt, delay: 0 });
        return;
      }
      case 'deleteTask': {
        const task = this.#tasks.get(command.taskId);
        if (outcome.code === 'ok' && task !== undefined) this.#deleted(task);
        return;
      }
      case 'retry': {
        const task = this.#tasks.get(command.taskId);
        if (outcome.code === 'uniqueConflict')
          this.#checkKeyHolder(outcome.holder, outcome.key, command.taskId, index);
        if (outcome.code === 'ok' && task !== undefined && !task.alive)
          this.#retried.push({ id: command.taskId, finishedSeq: task.finishedSeq });
        return;
      }
      default:
    }
  }

  #submit(spec: FullSpec, outcome: Outcome, index: number): void {
    const { id } = spec;
    const { unique } = spec.own;
    if (outcome.code === 'uniqueConflict')
      this.#checkKeyHolder(outcome.holder, outcome.key, id, index);
    if (outcome.code === 'existing' && outcome.taskId !== id)
      this.#checkKeyHolder(outcome.taskId, unique?.key ?? '', id, index);

    if (outcome.code === 'deadlineExceeded') {
      const soonestMs = Math.max(this.#atMs, spec.own.runAt, this.#atMs + spec.own.delay);
      if (spec.own[outcome.deadline] === 0 || spec.own[outcome.deadline] > soonestMs)
        fail(
          'deadlines',
          `block ${index} refuses ${id}, which can still meet its ${outcome.deadline}`,
        );
      return;
    }
    if (outcome.code === 'submitted') this.#submitted(spec, index);
  }

  #submitted(spec: FullSpec, index: number): void {
    const { id } = spec;
    const { unique } = spec.own;
    const task: TrackedTask = {
      spec,
      submittedAt: this.#atMs,
      begun: false,
      alive: true,
      cancelRequested: false,
      hasSucceeded: false,
      wasCancelled: false,
      finishedSeq: 0,
      passed: new Set(),
    };
    this.#tasks.set(id, task);
    if (unique === null) return;

    const kept = this.#heldKeys.get(unique.key);
    const wasCancelled = kept !== undefined && this.#tasks.get(kept.id)?.wasCancelled;
    const mustYield =
      unique.onConflict === 'reject' || (unique.onConflict === 'ignore' && !wasCancelled);
    if (kept !== undefined && kept.untilMs > this.#atMs && mustYield)
      fail(
        'unique',
        `block ${index} accepts ${id}, although ${kept.id} holds the unique key ${unique.key} until ${kept.untilMs}`,
      );
    this.#join(task, unique.key);
  }

  #deleted(task: TrackedTask): void {
    // The task may have finished in this block, and in that case it leaves no record.
    if (task.alive) this.#leave(task);
    const { id, own } = task.spec;
    if (own.unique === null || task.hasSucceeded) return;
    if (this.#heldKeys.get(own.unique.key)?.id === id) this.#heldKeys.delete(own.unique.key);
  }

  #leave(task: TrackedTask, isReplaced = false): void {
    const {
      id,
      own: { unique },
    } = task.spec;
    task.alive = false;
    if (unique === null) return;
    this.#alive.get(unique.key)?.delete(task);
    if (this.#alive.get(unique.key)?.size === 0 && !isReplaced)
      this.#heldKeys.set(unique.key, { id, untilMs: task.submittedAt + unique.ttl });
  }

  #join(task: TrackedTask, key: string): void {
    const alive = this.#alive.get(key) ?? new Set();
    this.#alive.set(key, alive.add(task));
    this.#heldKeys.delete(key);
  }

  /**
   * Checks that `holder` really holds `key`, after `id` was refused or deduplicated for that
   * reason.
   */
  #checkKeyHolder(holder: string, key: string, id: string, index: number): void {
    const task = this.#tasks.get(holder);
    const kept = this.#heldKeys.get(key);
    const isKeptAfterEnd = kept?.id === holder && kept.untilMs > this.#atMs;
    if (task?.spec.own.unique?.key !== key || !(task.alive || isKeptAfterEnd))
      fail(
        'unique',
        `block ${index} rejects ${id} because of ${holder}, which does not hold the unique key ${key}`,
      );
    this.stats.keysTaken++;
  }

  #assigned(id: string, index: number): void {
    const task = this.#tasks.get(id);
    if (task === undefined) return;

    const { spec, submittedAt, begun } = task;
    const { runAt, delay, startDeadline, deadline, unique } = spec.own;
    const soonestMs = Math.max(runAt, delay === 0 ? 0 : submittedAt + delay);
    if (soonestMs > submittedAt) this.stats.waited++;
    if (this.#atMs < soonestMs)
      fail(
        'delays',
        `block ${index} assigns ${id} at ${this.#atMs}, but it is delayed until ${soonestMs}`,
      );

    if (startDeadline !== 0 && !begun && this.#atMs >= startDeadline)
      fail(
        'deadlines',
        `block ${index} assigns ${id} at ${this.#atMs}, past its startDeadline of ${startDeadline}`,
      );
    if (deadline !== 0 && this.#atMs >= deadline)
      fail(
        'deadlines',
        `block ${index} assigns ${id} at ${this.#atMs}, past its deadline of ${deadline}`,
      );

    if (spec.options.kind === 'job' && (this.#paused.has(null) || this.#paused.has(queueOf(spec))))
      fail('pauses', `block ${index} assigns ${id}, which is paused`);
    for (const other of unique === null ? [] : (this.#alive.get(unique.key) ?? []))
      if (other !== task && this.#ledger.accounts.get(other.spec.id)?.open === true)
        fail(
          'unique',
          `block ${index} assigns ${id} while ${other.spec.id}, which has the same unique key, has an open attempt`,
        );
  }

  /**
   * Called for every task whose record changed in block `index`. `now` is null if the task was
   * removed.
   */
  record(id: string, record: Task | null, index: number): void {
    const task = this.#tasks.get(id);
    if (task === undefined || record === null) return;

    // EXCUSE(deadline-by-a-wrong-clock): this block may have corrected a deadline that had passed.
    if (task.alive) this.#notePassedDeadlines(task);
    else task.passed.clear();

    // The ledger has checked these times, which a correction of the clock moves.
    const { runAt, startDeadline, deadline } = record.own;
    task.spec = withOptions(task.spec, { runAt, startDeadline, deadline });
    this.#notePassedDeadlines(task);
    const { unique, maxAttempts } = optionsOf(task.spec);
    task.cancelRequested = record.status.cancelRequested;
    task.hasSucceeded = record.status.state === 'succeeded';
    task.wasCancelled = record.status.state === 'cancelled';

    const alive = !FINISHED.has(record.status.state);
    const ended = !alive && record.status.finishedSeq !== task.finishedSeq;
    if (alive && !task.alive && unique !== null) this.#join(task, unique.key);
    task.alive = alive;
    if (!ended) return;

    task.finishedSeq = record.status.finishedSeq;
    this.#leave(task, record.status.replacedBy !== null);

    const atMs = record.status.finishedAt as number;
    if (record.status.state === 'succeeded' && deadline !== 0 && atMs >= deadline)
      fail(
        'deadlines',
        `block ${index} accepts the success of ${id} at ${atMs}, past its deadline of ${deadline}`,
      );

    if (record.status.state !== 'failed') return;
    const error = record.status.result?.error ?? '';
    if (error.startsWith('startDeadline: ')) {
      this.stats.startMissed++;
      const hasStarted = task.begun && record.status.rejections.length === 0;
      if (hasStarted || !task.passed.has('startDeadline'))
        fail(
          'deadlines',
          `block ${index} fails ${id} at ${atMs} for missing its startDeadline of ${startDeadline}, although it ${task.begun ? 'had started' : 'still has time'}`,
        );
    } else if (error.startsWith('deadline: ')) {
      this.stats.endMissed++;
      if (!task.passed.has('deadline'))
        fail(
          'deadlines',
          `block ${index} fails ${id} at ${atMs} for missing its deadline of ${deadline}, although it still has time`,
        );
    } else if (record.status.attempts.at(-1)?.outcome === 'lost') {
      // EXCUSE(lost-prefetched-task): prefetch.ts checks which losses are excused.
      const excused = record.status.prefetch === 'lost' ? 1 : 0;
      if (
        !error.startsWith('poisonous: ') &&
        maxAttempts > 1 &&
        record.status.lostAttempts - excused !== task.spec.options.maxLostAttempts
      )
        fail(
          'retries',
          `block ${index} fails ${id} after only ${record.status.lostAttempts} lost attempts`,
        );
    } else if (
      record.status.attempt - record.status.lostAttempts !== maxAttempts &&
      record.status.result?.nonRetryable !== true
    )
      fail(
        'retries',
        `block ${index} fails ${id} after ${record.status.attempt} of ${maxAttempts} attempts`,
      );
  }

  #notePassedDeadlines({ spec, passed }: TrackedTask): void {
    for (const name of ['startDeadline', 'deadline'] as const)
      if (spec.own[name] !== 0 && spec.own[name] <= this.#atMs) passed.add(name);
  }

  /** Called after all changed records of the block. */
  settled(index: number): void {
    for (const { id, finishedSeq } of this.#retried) {
      const task = this.#tasks.get(id) as TrackedTask;
      if (!task.alive && task.finishedSeq === finishedSeq)
        fail('retries', `block ${index} accepts a retry of ${id}, but leaves the task finished`);
      this.stats.retried++;
    }
    this.#retried = [];

    for (const [key, alive] of this.#alive) {
      if (alive.size < 2) continue;
      const [first, second] = [...alive].sort(
        (a, b) => Number(b.cancelRequested) - Number(a.cancelRequested),
      ) as [TrackedTask, TrackedTask];
      const mode = second.spec.own.unique?.onConflict;
      const mayWait = mode === 'coalesce' || (mode === 'replace' && first.cancelRequested);
      if (alive.size > 2 || !mayWait)
        fail(
          'unique',
          `after block ${index}, the unique key ${key} is held by several tasks: ${[...alive].map(({ spec }) => spec.id).join(' and ')}`,
        );
      this.stats.replaced++;
    }
  }
}
