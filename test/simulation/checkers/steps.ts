import type { Reader } from '../../../src/cluster/queries/workflows/workflows.ts';
import type { ClusterState } from '../../../src/cluster/state/state.ts';
import { readEntry } from '../../../src/cluster/state/steps/records.ts';
import type { CommandBatch, Outcome, ReportItem } from '../../../src/model/command.ts';
import { APPENDED_KINDS, type HistoryEntry } from '../../../src/model/steps/history.ts';
import type { Task } from '../../../src/model/task.ts';
import { fail } from '../../support/simulated/failure.ts';

/** Children and their workflows are the only tasks whose ids the cluster chooses. */
export const isChildId = (id: string): boolean => /^[0-9a-f]{8}-[0-9a-f-]{27}(:\d+)?$/.test(id);

/**
 * Checks the promises about steps. In ../steps/steps.ts, a step returns the epoch under which it
 * ran.
 */
export class StepChecker {
  readonly stats = { stored: 0, repeated: 0, replayed: 0, stale: 0, signals: 0, children: 0 };
  /** The epoch of each step whose write was accepted, by `TASK NAME`. */
  readonly #stored = new Map<string, number>();
  readonly #started = new Set<string>();
  /** Every accepted entry, as `KIND TASK NAME`. */
  readonly #accepted = new Set<string>();
  readonly #appended = new Set<string>();
  /** How many entries of each history were checked. `continueAsNew` begins another history. */
  readonly #lengths = new Map<number, number>();
  /** The epoch of each attempt that was open before this batch. */
  #open = new Map<string, number>();

  /** Called when the body of a step begins. */
  started(taskId: string, name: string, epoch: number): void {
    const key = `${taskId} ${name}`;
    const stored = this.#stored.get(key);
    // An older attempt may not know yet that it is stale.
    if (stored !== undefined && stored <= epoch)
      fail('a stored step never runs again', `epoch ${epoch} runs ${key}, stored by ${stored}`);
    if (this.#started.has(key)) this.stats.repeated++;
    this.#started.add(key);
  }

  /** Called when a handler gets the value of a step. */
  returned(taskId: string, name: string, value: number): void {
    const stored = this.#stored.get(`${taskId} ${name}`);
    if (value !== stored)
      fail('a stored step never runs again', `${taskId} ${name} gives ${value}, not ${stored}`);
    this.stats.replayed++;
  }

  /** Called after the batch was applied. */
  batch({ commands }: CommandBatch, outcomes: readonly Outcome[], reader: Reader): void {
    for (const [at, command] of commands.entries()) {
      const outcome = outcomes[at];
      if (command.type === 'signal' && outcome?.code === 'ok') this.stats.signals++;
      if (command.type !== 'report' || outcome?.code !== 'reported') continue;
      for (const [index, item] of command.items.entries())
        for (const entry of (item.state === 'running' && item.write?.entries) || [])
          if (outcome.verdicts[index] === 'accepted') this.#accept(item, entry);
          else this.stats.stale++;
    }

    this.#open = new Map();
    for (const task of reader.state.tasks.values()) {
      if (task.status.state !== 'pending') this.#open.set(task.id, task.status.epoch);
      this.#checkSteps(task, reader);
      this.#checkWaits(task, reader.state);
    }
  }

  #accept({ taskId, epoch }: ReportItem, { kind, name }: HistoryEntry): void {
    const key = `${taskId} ${name}`;
    if (this.#open.get(taskId) !== epoch)
      fail('a stale attempt writes nothing', `${kind} ${key} is accepted from epoch ${epoch}`);

    this.#accepted.add(`${kind} ${key}`);
    if (kind !== 'step' || this.#stored.has(key)) return;
    this.#stored.set(key, epoch);
    this.stats.stored++;
  }

  /** Checks the entries that are new since the last batch. */
  #checkSteps({ id, status: { history } }: Task, reader: Reader): void {
    if (history === null) return;
    for (let index = this.#lengths.get(history.id) ?? 0; index < history.length; index++) {
      const { kind, name, ref } = readEntry(reader, history, index).entry;
      const key = `${id} ${name}`;
      // Managers copy the input of `continueAsNew` to index 0, and note that a backoff is held.
      if ((index === 0 || ref !== undefined) && kind === 'note' && name === '') continue;

      if (kind === 'children') this.stats.children++;
      if (APPENDED_KINDS.some((each) => each === kind) && !this.#accepted.has(`${kind} ${key}`))
        fail('a stale attempt writes nothing', `${key} is stored, but was never accepted`);
      if (kind !== 'step') continue;

      const step = `${history.id} ${name}`;
      if (this.#appended.has(step)) fail('a step is stored once', `${key} has a second entry`);
      this.#appended.add(step);
    }
    this.#lengths.set(history.id, history.length);
  }

  #checkWaits({ id, status }: Task, { tasks, histories, nowMs }: ClusterState): void {
    const CHECK = 'nothing stays suspended without a reason';
    const { suspension, state, closing } = status;
    const waits = histories.listWaits(id);
    // After a retry, the next batch ends an overdue sleep, and the next attempt reopens children.
    const reopensChildren = status.history?.retriesChildren && (suspension?.until ?? 0) <= nowMs;
    for (const { kind, name, until, workflowId, line } of waits)
      if (
        workflowId === null
          ? until < nowMs && line === undefined && status.retriedAt < nowMs
          : !tasks.has(workflowId) && !reopensChildren
      )
        fail(CHECK, `${id} waits past the end of ${kind} ${name}`);

    if (suspension === null || closing !== null) return;
    if (state !== 'pending') fail(CHECK, `${id} is suspended, and ${state}`);
    if (suspension.until > nowMs && waits.length === 0) fail(CHECK, `${id} waits for nothing`);
  }
}
