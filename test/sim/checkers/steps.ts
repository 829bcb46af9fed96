import type { ClusterState } from '../../../src/cluster/state/state.js';
import type { CommandBatch, Outcome } from '../../../src/model/command.js';
import type { TaskId } from '../../../src/model/ids.js';
import type { Task } from '../../../src/model/model.js';
import { fail } from '../failure.js';

/** Children and their workflows are the only tasks whose ids the cluster chooses. */
export const isChildId = (id: string): boolean => /^[0-9a-f]{8}-[0-9a-f-]{27}(:\d+)?$/.test(id);

/** Checks the promises about steps. The value of each step is the epoch under which it ran. */
export class StepChecker {
  readonly stats = { stored: 0, repeated: 0, replayed: 0, stale: 0, signals: 0, children: 0 };
  /** The value of each step whose write was accepted, by `TASK NAME`. */
  readonly #stored = new Map<string, number>();
  readonly #started = new Set<string>();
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
  batch({ commands }: CommandBatch, outcomes: readonly Outcome[], state: ClusterState): void {
    for (const [at, command] of commands.entries()) {
      const outcome = outcomes[at];
      if (command.type === 'signal' && outcome?.code === 'ok') this.stats.signals++;
      if (command.type !== 'report' || outcome?.code !== 'reported') continue;
      for (const [index, item] of command.items.entries()) {
        if (item.state !== 'running' || item.checkpoint?.kind !== 'step') continue;
        const key = `${item.taskId} ${item.checkpoint.name}`;
        if (outcome.verdicts[index] !== 'accepted') this.stats.stale++;
        else if (this.#open.get(item.taskId) !== item.epoch)
          fail('a stale attempt writes nothing', `${key} is accepted from epoch ${item.epoch}`);
        else if (!this.#stored.has(key)) {
          this.#stored.set(key, item.epoch);
          this.stats.stored++;
        }
      }
    }
    this.#open = new Map();
    for (const task of state.tasks.values()) {
      if (task.status.state !== 'pending') this.#open.set(task.id, task.status.epoch);
      this.#checkSteps(task);
      if (task.status.suspension !== null) this.#checkSuspension(task, state);
    }
  }

  #checkSteps({ id, status }: Task): void {
    for (const { kind, name, payload } of status.checkpoints)
      if (kind === 'step' && Number(payload) !== this.#stored.get(`${id} ${name}`))
        fail('a stale attempt writes nothing', `${id} has ${name} of epoch ${payload}`);
  }

  #checkSuspension({ id, status }: Task, { tasks, nowMs }: ClusterState): void {
    const CHECK = 'nothing stays suspended without a reason';
    const { checkpoints, suspension, state } = status;
    if (state !== 'pending') fail(CHECK, `${id} is suspended, and ${state}`);
    if (suspension === null || suspension.until <= nowMs) return;
    if (suspension.waitsFor.length === 0) fail(CHECK, `${id} waits for nothing`);
    for (const index of suspension.waitsFor) {
      const { kind, name, until, workflowId } = checkpoints[index] ?? {};
      const hasEnded =
        kind === 'children'
          ? !tasks.has(workflowId as TaskId)
          : (until ?? 0) < suspension.until ||
            checkpoints.some((each) => each.kind === 'signal' && each.name === name);
      if (hasEnded) fail(CHECK, `${id} sleeps past the end of ${kind} ${name}`);
      if (kind === 'children') this.stats.children++;
    }
  }
}
