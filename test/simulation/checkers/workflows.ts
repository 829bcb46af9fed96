import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { CommandBatch, Outcome } from '../../../src/model/command.ts';
import type { Event } from '../../../src/model/event.ts';
import type { TaskSpec } from '../../../src/model/task.ts';
import { isTaskEvent } from '../../../src/model/tasks/kind.ts';
import { fromTemplate } from '../../../src/model/workflow.ts';
import { fail } from '../../support/simulated/failure.ts';
import { isInstanceId } from './services.ts';
import { isChildId } from './steps.ts';

/** The other checkers know nothing of tasks that the cluster creates or ends by itself. */
export const isWorkflowId = (id: string): boolean => id.startsWith('wf-');

/** Whether the cluster creates or ends the task by itself. */
export const isManaged = (id: string): boolean =>
  isWorkflowId(id) || isInstanceId(id) || isChildId(id);

const GRACE_MS = 60_000;

interface Model {
  readonly id: string;
  readonly dependsOn: readonly { readonly id: string; readonly on: string }[];
  readonly parent: Model | null;
  /** null unless it is a workflow. */
  members: Model[] | null;
  readonly maxParallel: number;
  readonly allowFailure: boolean;
  readonly failFast: boolean;
  readonly hasKey: boolean;
  /** null until it is created. */
  state: string | null;
  isStopping: boolean;
  retriedAt: number;
}

const isFinished = (state: string | null | undefined): boolean =>
  state === 'succeeded' || state === 'failed' || state === 'cancelled';
const needsFailure = (on: string): boolean => on === 'failed' || on === 'ranAndFailed';
const isStopped = ({ parent, dependsOn }: Model): boolean =>
  parent?.isStopping === true && !dependsOn.some(({ on }) => on === 'always');
const isActive = ({ state }: Model): boolean => state === 'assigned' || state === 'running';

/**
 * Checks dependencies, workflows and arrays against a model that is built from the submits and the
 * events of tasks. The model never forgets a task, so it also shows that retention changes nothing.
 * It checks what must hold under any faults. The exact rules are in
 * test/support/cluster/workflow-model.ts.
 */
export class WorkflowChecker {
  readonly stats = {
    submitted: 0,
    released: 0,
    ended: 0,
    atMaxParallel: 0,
    reopened: 0,
    results: 0,
  };
  readonly #models = new Map<string, Model>();
  readonly #unfinished = new Set<Model>();
  /** The submits of this batch that no event has announced yet. */
  readonly #upcoming = new Map<string, TaskSpec>();
  #nowMs = 0;

  /** Called before the events of the batch. */
  batch({ at, commands }: CommandBatch, outcomes: readonly Outcome[]): void {
    this.#nowMs = Math.max(this.#nowMs, at);
    for (const [index, command] of commands.entries())
      if (command.type === 'submit' && outcomes[index]?.code === 'submitted')
        if (isWorkflowId(command.task.id)) this.#upcoming.set(command.task.id, command.task);
  }

  event({ kind, id, action, before, after }: Event): void {
    if (!isTaskEvent({ kind }) || after === null || !isWorkflowId(id)) return;

    if (before === null && this.#upcoming.has(id)) {
      this.#add(id, this.#upcoming.get(id), null);
      this.#upcoming.delete(id);
      this.stats.submitted++;
    }

    const task = this.#models.get(id);
    if (task === undefined) fail('workflows', `${id} appears, but no submit has it`);
    if ((kind === 'workflow') !== (task.members !== null))
      fail('workflows', `${id} has an event of the kind ${kind}`);
    if (before !== task.state) fail('workflows', `${id} was ${task.state}, and not ${before}`);
    if (after === 'assigned' && before === 'pending') this.#checkStart(task);

    const isEnd = isFinished(after) && task.members === null;
    const isStop = before === after && task.members !== null;
    if ((isEnd || isStop) && action === 'workflow') {
      const hasCause =
        task.hasKey ||
        task.parent?.isStopping ||
        (task.parent?.failFast && task.parent.members?.some(({ state }) => state === 'failed')) ||
        task.dependsOn.some(({ id, on }) => {
          const state = this.#models.get(id)?.state;
          return isFinished(state) && (state !== 'succeeded' || needsFailure(on));
        });
      if (!hasCause) fail('no task ends without a cause', `${id} is ended, but could still run`);
      this.stats.ended++;
    }

    if (isStop) task.isStopping = true;
    if (isFinished(after) && task.members !== null) this.#checkEnd(task, task.members, after);

    if (isFinished(before)) {
      if (before === 'succeeded' && task.parent === null && task.members === null)
        fail('workflows', `${id} runs again after its success`);
      if (isFinished(task.parent?.state))
        fail('workflows', `${id} runs again without its workflow`);
      task.retriedAt = this.#nowMs;
      task.isStopping = false;
      this.stats.reopened++;
    }

    task.state = after;
    if (isFinished(after)) this.#unfinished.delete(task);
    else this.#unfinished.add(task);
  }

  /** Called after the events of the batch. */
  settled({ graph, nowMs }: ClusterState): void {
    const CHECK = 'nothing is left waiting';
    if (graph.dueAt <= nowMs) return;

    for (const task of this.#unfinished) {
      const { id, members, dependsOn } = task;
      if (task.state !== 'pending') continue;
      if (members?.some(({ state }) => state === null)) fail(CHECK, `${id} is not whole`);

      const isViolated = dependsOn.some(
        (each) => !this.#isMet(each) && this.#models.get(each.id)?.state === 'failed',
      );
      const mustEnd = isStopped(task) || (isViolated && nowMs >= task.retriedAt + GRACE_MS);
      if (mustEnd && !task.isStopping) fail(CHECK, `${id} can never run, but is still pending`);

      const isFree =
        task.isStopping || (dependsOn.length === 0 && task.parent === null && !task.hasKey);
      if (isFree && members?.every(({ state }) => isFinished(state)))
        fail(CHECK, `all tasks of ${id} have finished, but it has not`);
    }
  }

  /** The ids whose results a task gets, in order. */
  expectResults(id: string): string[] {
    const task = this.#models.get(id) as Model;
    const owner = /:\d+$/.test(id) ? (task.parent as Model) : task;
    const leaves = (each: Model): string[] =>
      each.members === null ? [each.id] : each.members.flatMap(leaves);
    this.stats.results++;
    return owner.dependsOn.flatMap((each) => leaves(this.#models.get(each.id) as Model));
  }

  #add(id: string, spec: TaskSpec | undefined, parent: Model | null): Model {
    const links = spec?.own.links;
    const { array, members, failFast = false } = links?.workflow ?? {};
    const model: Model = {
      id,
      dependsOn: (links?.dependsOn ?? []).map((each) => {
        const { id, on } = typeof each === 'string' ? { id: each, on: 'succeeded' } : each;
        return { id: id.startsWith(':') ? parent?.id + id : id, on };
      }),
      parent,
      members: members === undefined && array === undefined ? null : [],
      maxParallel: array?.maxParallel ?? Number.POSITIVE_INFINITY,
      allowFailure: spec?.options.allowFailure === true,
      failFast,
      hasKey: spec?.own.unique != null,
      state: null,
      isStopping: false,
      retriedAt: Number.NEGATIVE_INFINITY,
    };
    this.#models.set(id, model);

    for (const member of members ?? [])
      model.members?.push(this.#add(id + member.id, fromTemplate(member), model));
    for (let index = array?.from ?? 0; index <= (array?.to ?? -1); index++)
      model.members?.push(this.#add(`${id}:${index}`, undefined, model));
    return model;
  }

  /** Events do not tell a skip from a cancel, nor why a task has failed. */
  #isMet({ id, on }: Model['dependsOn'][number]): boolean {
    const { state, allowFailure } = this.#models.get(id) ?? {};
    if (state === 'failed' && on.startsWith('succeeded')) return allowFailure === true;
    return on === 'succeeded' ? state === on : isFinished(state);
  }

  /** A dependency of the task or its workflows that is not met. */
  #findUnmet(task: Model): string | undefined {
    const own = task.dependsOn.find((each) => !this.#isMet(each));
    return own?.id ?? (task.parent === null ? undefined : this.#findUnmet(task.parent));
  }

  #checkStart(task: Model): void {
    const CHECK = 'nothing starts early';
    const { id, parent, members, dependsOn } = task;
    const unmet = this.#findUnmet(task);
    if (unmet !== undefined)
      fail(CHECK, `${id} starts while ${unmet} is ${this.#models.get(unmet)?.state}`);
    if (members !== null) fail(CHECK, `workflow ${id} is assigned to a node`);

    const triggers = dependsOn.filter(({ on }) => needsFailure(on));
    if (
      triggers.length > 0 &&
      triggers.every(({ id }) => this.#models.get(id)?.state === 'succeeded')
    )
      fail(CHECK, `${id} starts without a failure`);
    if (isStopped(task) || (parent !== null && isStopped(parent)))
      fail(CHECK, `${id} starts in a cancelled workflow`);

    const active = (parent?.members?.filter(isActive).length ?? 0) + 1;
    if (active > (parent?.maxParallel ?? active)) fail(CHECK, `${id} starts as one of ${active}`);
    if (active === parent?.maxParallel) this.stats.atMaxParallel++;
    if (dependsOn.length > 0) this.stats.released++;
  }

  #checkEnd({ id, isStopping }: Model, members: readonly Model[], state: string): void {
    const open = members.find((member) => !isFinished(member.state));
    if (open !== undefined) fail('workflows', `${id} ends while ${open.id} is ${open.state}`);

    const failures = members.filter((member) => member.state === 'failed');
    const isWrong =
      state === 'failed' ? failures.length === 0 : failures.some((each) => !each.allowFailure);
    if (isWrong && (!isStopping || state === 'succeeded'))
      fail(
        'workflows',
        `${id} is ${state}, and its tasks are ${members.map((each) => each.state)}`,
      );
  }
}

/** The batch as the other checkers see it. */
export function withoutWorkflows(
  { at, commands }: CommandBatch,
  outcomes: readonly Outcome[],
): [CommandBatch, Outcome[]] {
  const isPlain = ({ taskId }: { readonly taskId: string }): boolean => !isManaged(taskId);
  const kept = commands.flatMap((command, index): [typeof command, Outcome][] => {
    const outcome = outcomes[index] as Outcome;
    if (command.type === 'assign' && outcome.code === 'assigned') {
      const epochs = outcome.epochs.filter((_, at) => isPlain(command.pairs[at] as never));
      return [
        [
          { ...command, pairs: command.pairs.filter(isPlain) },
          { ...outcome, epochs },
        ],
      ];
    }
    if (command.type === 'report' && outcome.code === 'reported') {
      const verdicts = outcome.verdicts.filter((_, at) => isPlain(command.items[at] as never));
      return [
        [
          { ...command, items: command.items.filter(isPlain) },
          { ...outcome, verdicts },
        ],
      ];
    }
    if (outcome.code === 'registered')
      return [[command, { ...outcome, keep: outcome.keep.filter(isPlain) }]];

    const targetId = 'taskId' in command ? command.taskId : '';
    const id = command.type === 'submit' ? command.task.id : targetId;
    return isManaged(id) ? [] : [[command, outcome]];
  });

  return [{ at, commands: kept.map(([command]) => command) }, kept.map(([, outcome]) => outcome)];
}
