/*
 * A reference model of docs/guides/workflows.md, with which tests compare the product.
 * `play` takes a list of actions, and returns which tasks may run and how the others have ended.
 * The model imports nothing and keeps no indexes. It knows neither purges nor restarts, because
 * those must not change any outcome.
 */

export type On =
  'succeeded' | 'succeededOrSkipped' | 'failed' | 'ranAndFailed' | 'finished' | 'always';
export type Outcome = 'succeeded' | 'failed' | 'cancelled' | 'skipped';

/**
 * Defines a task. With `size` it is an array, and with `members` (in topological order) it is a
 * workflow. The id of a member includes the id of its workflow.
 */
export interface Definition {
  readonly id: string;
  readonly needs: readonly { readonly id: string; readonly on: On }[];
  readonly allowFailure?: boolean;
  readonly failFast?: boolean;
  readonly unique?: { key: string; onConflict: 'reject' | 'ignore' | 'replace' | 'coalesce' };
  readonly size?: number;
  readonly maxParallel?: number;
  readonly members?: readonly Definition[];
}

/** backoff: the attempt fails, and another is left. wait: all backoffs and grace periods pass. */
export type Action =
  | { readonly type: 'submit'; readonly definition: Definition }
  | { readonly type: 'start'; readonly id: string }
  | { readonly type: 'report'; readonly id: string; readonly outcome: Outcome | 'backoff' }
  | { readonly type: 'cancel'; readonly id: string; readonly force: boolean }
  | { readonly type: 'retry'; readonly id: string; readonly dependents: boolean }
  | { readonly type: 'wait' };

/** How far a stop reaches, in rising order. */
const REACHES = ['failFast', 'cancel', 'all', 'force'] as const;
type Reach = (typeof REACHES)[number];
/** Which members a retry selects. The dependents of a retried member can run again in any case. */
type Selection = 'none' | 'failed' | 'all';

/** What is forgotten when a task is retried. */
class Life {
  end: { outcome: Outcome; at: number; hasRun: boolean; isOwn: boolean } | null = null;
  /** The dependencies that were still open when this task ended. */
  before: Task[] = [];
  isRunning = false;
  hasRun = false;
  isCancelled = false;
  isInBackoff = false;
  hasKey = false;
  /** The holder of the task's unique key, if the task waits to share that holder's outcome. */
  joined: Task | null = null;
  /** A later submit has taken its key meanwhile. */
  isOvertaken = false;
  /** Dependencies that ended before this time may still be retried. */
  graceSince = 0;
  keepsFollowers = false;
  stop: { reach: Reach; outcome: Outcome; isOwn: boolean; like?: Task } | null = null;
  retry: { todo: Task[]; selects: Selection; dependents: boolean; since: number } | null = null;
}

interface Task {
  readonly definition: Definition;
  readonly parent: Task | null;
  /** null unless it is a workflow or array. */
  members: Task[] | null;
  readonly submittedAt: number;
  /** When it was submitted or retried. Of two things that are due, the older task's comes first. */
  queuedAt: number;
  life: Life;
}

const wantsSuccess = (on: On): boolean => on.startsWith('succeeded');
const wantsFailure = (on: On): boolean => on === 'failed' || on === 'ranAndFailed';

function kindOf({ definition: { members, size } }: Task): string {
  if (members) return 'workflow';
  return size === undefined ? 'task' : 'array';
}

/** Whether the task has failed in a way that its `allowFailure` excuses. */
const isAllowed = ({ definition, life: { end } }: Task): boolean =>
  end?.outcome === 'failed' && end.isOwn && definition.allowFailure === true;

/** Whether the task, or something before it, has yet to end. */
const isOpen = ({ life }: Task): boolean => life.end === null || life.before.length > 0;
const replaces = ({ definition: { unique } }: Task): boolean =>
  unique?.onConflict === 'replace' || unique?.onConflict === 'coalesce';

export class Model {
  readonly #tasks = new Map<string, Task>();
  #clock = 0;

  /** `ready` means that it may start now. A workflow or array is `waiting` until it ends. */
  get states(): Record<string, Outcome | 'running' | 'stopping' | 'ready' | 'waiting'> {
    const stateOf = (task: Task) => {
      const { end, isRunning, isCancelled, isInBackoff } = task.life;
      if (end !== null) return end.outcome;
      if (isRunning) return isCancelled ? 'stopping' : 'running';
      const mayStart =
        !task.members && !isInBackoff && this.#mayStart(task) && this.#hasPlace(task);
      return mayStart ? 'ready' : 'waiting';
    };
    return Object.fromEntries(Array.from(this.#tasks, ([id, task]) => [id, stateOf(task)]));
  }

  /** Returns whether the action is accepted. */
  apply(action: Action): boolean {
    const isAccepted = this.#act(action);
    this.#settle();
    return isAccepted;
  }

  #act(action: Action): boolean {
    if (action.type === 'submit') return this.#submit(action.definition);
    if (action.type === 'wait') {
      for (const { life } of this.#unfinished()) life.isInBackoff = false;
      for (const { life } of this.#unfinished()) {
        life.graceSince = 0;
        this.#settle();
      }
      return true;
    }

    const task = this.#get(action.id);
    const { life } = task;
    if (action.type === 'retry') return this.#retry(task, action.dependents);
    if (life.end !== null) return false;

    if (action.type === 'cancel') this.#cancel(task, action.force);
    else if (action.type === 'start') Object.assign(life, { isRunning: true, hasRun: true });
    else if (life.isCancelled && action.outcome !== 'succeeded') this.#end(task, 'cancelled');
    else if (action.outcome === 'backoff')
      Object.assign(life, { isRunning: false, isInBackoff: true });
    else this.#end(task, action.outcome);
    return true;
  }

  #get = (id: string): Task => this.#tasks.get(id) as Task;
  #unfinished = (): Task[] =>
    [...this.#tasks.values()]
      .filter(({ life }) => life.end === null)
      .sort((a, b) => a.queuedAt - b.queuedAt);
  #needs = ({ definition }: Task) =>
    definition.needs.map(({ id, on }) => ({ task: this.#get(id), on }));

  #submit(definition: Definition): boolean {
    const submittedAt = ++this.#clock;
    const create = (each: Definition, parent: Task | null): Task => ({
      definition: each,
      parent,
      members: null,
      submittedAt,
      queuedAt: ++this.#clock,
      life: new Life(),
    });

    const root = create(definition, null);
    if (definition.unique) {
      const newest = this.#claimants(root).at(-1);
      const joins = newest !== undefined && !replaces(root) && !this.#isBeingCancelled(newest);
      if (joins || this.#isRefused(root)) return false;
      this.#takeKey(root);
    }

    const created = [root];
    for (const task of created) {
      const { id, members, size } = task.definition;
      const elements = Array.from({ length: size ?? 0 }, (_, n) => ({
        id: `${id}:${n}`,
        needs: [],
      }));
      if (kindOf(task) !== 'task')
        task.members = (members ?? elements).map((each) => create(each, task));
      created.push(...(task.members ?? []));
      this.#tasks.set(id, task);
    }
    return true;
  }

  // Rule 1: when a task runs.

  /** Whether the task's dependencies let it run, make it wait, or end it with an outcome. */
  #verdict(task: Task): 'run' | 'wait' | Outcome {
    const needs = this.#needs(task);
    const unmet = needs
      .filter((need) => wantsSuccess(need.on) && !isAllowed(need.task))
      .flatMap(({ task: { life } }) => life.end ?? [])
      .filter(({ outcome }) => outcome === 'failed' || outcome === 'cancelled');
    const final = unmet.filter(({ at }) => at > task.life.graceSince);
    if (final.length > 0)
      return final.some(({ outcome }) => outcome === 'failed') ? 'failed' : 'cancelled';
    if (unmet.length > 0 || needs.some((need) => isOpen(need.task))) return 'wait';

    const hasFailedFast = task.parent?.life.stop?.reach === 'failFast';
    const triggers = needs.filter(({ on }) => wantsFailure(on));
    const isTriggered = triggers.some((trigger) => {
      const { end } = trigger.task.life;
      if (trigger.on === 'ranAndFailed' && !end?.hasRun) return false;
      return end?.outcome === 'failed' || (hasFailedFast && end?.outcome === 'cancelled');
    });
    const isAfterSkip = needs.some(
      (need) => need.on === 'succeeded' && need.task.life.end?.outcome === 'skipped',
    );
    return isAfterSkip || (triggers.length > 0 && !isTriggered) ? 'skipped' : 'run';
  }

  /** Whether everything but its own key lets the task start. */
  #isReady(task: Task): boolean {
    const { parent } = task;
    if (this.#verdict(task) !== 'run') return false;
    if (parent === null) return true;
    const { retry } = parent.life;
    const isHeld = retry !== null && kindOf(parent) === 'workflow' && task.queuedAt > retry.since;
    return !isHeld && this.#stopOf(task) === null && this.#mayStart(parent);
  }

  #mayStart = (task: Task): boolean =>
    this.#isReady(task) && (!task.definition.unique || this.#claimants(task)[0] === task);

  /** `maxParallel` counts running attempts. The oldest elements that are due get the free places. */
  #hasPlace(task: Task): boolean {
    const others = (task.parent?.members ?? []).filter(
      ({ life, queuedAt }) =>
        !life.end && (life.isRunning || (!life.isInBackoff && queuedAt < task.queuedAt)),
    );
    return others.length < (task.parent?.definition.maxParallel ?? Number.POSITIVE_INFINITY);
  }

  // Rule 2: how tasks and workflows end.

  #settle(): void {
    do {
      for (const { life } of this.#tasks.values()) {
        if (!life.before.some(isOpen)) life.before = [];
      }
    } while (this.#unfinished().some((task) => this.#advance(task)));
  }

  /** Does the one thing that is due for the task. Returns whether there was any. */
  #advance(task: Task): boolean {
    const { life, members } = task;
    const stop = this.#stopOf(task);
    if (life.isRunning) {
      if (stop === null || (life.isCancelled && stop.reach !== 'force')) return false;
      return this.#cancel(task, stop.reach === 'force');
    }

    if (life.retry !== null && this.#continueRetry(task)) return true;
    if (task.definition.unique && !life.hasKey && !life.stop && this.#isReady(task))
      if (life.joined?.life.end !== null) return this.#lookAtKey(task);

    if (
      members?.every((each) => each.life.end) &&
      !life.retry &&
      (life.stop || this.#mayStart(task))
    )
      return this.#endWorkflow(task, members);

    if (stop?.like) {
      const twin = stop.like.members?.[task.parent?.members?.indexOf(task) as number];
      return this.#end(task, twin?.life.end?.outcome ?? stop.outcome, true, true);
    }

    const verdict = stop?.outcome ?? this.#verdict(task);
    if (verdict === 'run' || verdict === 'wait') return false;
    if (members === null) return this.#end(task, verdict, false);
    return this.#stop(task, {
      reach: stop?.reach === 'force' ? 'force' : 'all',
      outcome: verdict,
      isOwn: false,
    });
  }

  #end(task: Task, outcome: Outcome, isOwn = true, hasRun = task.life.hasRun): true {
    const { life, parent } = task;
    life.before = this.#needs(task)
      .map((need) => need.task)
      .filter(isOpen);
    life.end = { outcome, at: ++this.#clock, hasRun, isOwn };
    life.isRunning = false;

    const isFailure = outcome === 'failed' && (isOwn || hasRun) && !isAllowed(task);
    if (isFailure && parent?.definition.failFast && parent.life.stop === null) {
      parent.life.stop = { reach: 'failFast', outcome: 'cancelled', isOwn: true };
      parent.life.retry = null;
    }
    return true;
  }

  #endWorkflow(task: Task, members: readonly Task[]): true {
    const { stop } = task.life;
    const outcomes = members
      .filter((each) => !isAllowed(each))
      .map(({ life }) => life.end?.outcome);
    const isComplete = outcomes.length > 0 && outcomes.every((each) => each === 'succeeded');
    const hasRun = members.some(({ life }) => life.end?.hasRun);
    if (stop !== null && stop.reach !== 'failFast' && !stop.like && !isComplete)
      return this.#end(task, stop.outcome, stop.isOwn, hasRun && stop.outcome === 'cancelled');

    const worst = (['failed', 'cancelled'] as const).find((each) => outcomes.includes(each));
    return this.#end(task, worst ?? 'succeeded', true, hasRun);
  }

  // Rule 3: what a cancel and failFast stop.

  #cancel(task: Task, force: boolean): true {
    if (task.members)
      this.#stop(task, { reach: force ? 'force' : 'cancel', outcome: 'cancelled', isOwn: true });
    else if (task.life.isRunning && !force) task.life.isCancelled = true;
    else this.#end(task, 'cancelled');
    return true;
  }

  /** Stops a workflow or array. Returns false if an earlier stop already reaches as far. */
  #stop(task: Task, wanted: NonNullable<Life['stop']>): boolean {
    const { life } = task;
    const reach = wanted.reach === 'cancel' && !this.#mayStart(task) ? 'all' : wanted.reach;
    if (life.stop && REACHES.indexOf(life.stop.reach) >= REACHES.indexOf(reach)) return false;
    life.stop = { ...(life.stop && life.stop.reach !== 'failFast' ? life.stop : wanted), reach };
    life.retry = null;
    life.hasKey &&= this.#claimants(task)[0] === task;
    return true;
  }

  /** The stop of its workflow, unless the task survives that. */
  #stopOf({ parent, definition: { needs } }: Task): Life['stop'] {
    const stop = parent?.life.stop ?? null;
    if (stop?.reach === 'failFast' && needs.some(({ on }) => !wantsSuccess(on))) return null;
    return stop?.reach === 'cancel' && needs.some(({ on }) => on === 'always') ? null : stop;
  }

  // Rule 4: unique keys.

  /** The holder of the task's key, and the task that waits for it. */
  #claimants = ({ definition: { unique } }: Task): Task[] =>
    this.#unfinished()
      .filter(({ life, definition }) => life.hasKey && definition.unique?.key === unique?.key)
      .sort((a, b) => a.submittedAt - b.submittedAt);

  /** A submit with `ignore` follows such a task instead of joining it. */
  #isBeingCancelled(task: Task): boolean {
    const { isCancelled, stop } = task.life;
    const isCancelledWorkflow = stop?.outcome === 'cancelled' && stop.reach !== 'failFast';
    return isCancelled || isCancelledWorkflow || this.#stopOf(task) !== null;
  }

  #isRefused = (task: Task): boolean =>
    this.#claimants(task).some(
      (rival) => task.definition.unique?.onConflict === 'reject' || kindOf(rival) !== kindOf(task),
    );

  #lookAtKey(task: Task): true {
    const { life, members, definition } = task;
    const shared = life.joined?.life.end;
    const rivals = this.#claimants(task);
    const newest = rivals.at(-1);
    const mustWait = !replaces(task) || (members && definition.unique?.onConflict === 'coalesce');
    const fail = (): void => {
      if (members) this.#stop(task, { reach: 'all', outcome: 'failed', isOwn: true });
      else this.#end(task, 'failed');
    };

    const hasSameElements = life.joined?.definition.size === definition.size;
    if (shared?.hasRun && shared.outcome !== 'cancelled' && hasSameElements) {
      const { outcome } = shared;
      if (members)
        this.#stop(task, { reach: 'force', outcome, isOwn: true, like: life.joined as Task });
      else this.#end(task, outcome, true, true);
    } else if (this.#isRefused(task)) fail();
    else if (replaces(task) && (life.isOvertaken || (newest?.submittedAt ?? 0) > task.submittedAt))
      this.#cancel(task, false);
    else if (mustWait && rivals.some((rival) => this.#awaited(rival, task).has(task))) fail();
    else if (newest !== undefined && !replaces(task)) life.joined = newest;
    else this.#takeKey(task);
    return true;
  }

  #takeKey(task: Task, isRetry = false): void {
    const { unique } = task.definition;
    const [holder, waiter] = isRetry ? [] : this.#claimants(task);
    const hasBegun = holder?.life.isRunning || holder?.members;
    const keepsHolder =
      !replaces(task) || (unique?.onConflict === 'coalesce' && (hasBegun || waiter));
    for (const rival of [waiter, keepsHolder ? undefined : holder]) {
      task.life.isInBackoff ||= rival?.life.isInBackoff === true;
      if (rival) this.#cancel(rival, false);
      if (
        rival &&
        unique?.onConflict === 'coalesce' &&
        !task.parent &&
        !task.members &&
        kindOf(task) === 'task'
      )
        task.queuedAt = rival.queuedAt;
    }

    Object.assign(task.life, { hasKey: true, joined: null });
    for (const { definition, life, submittedAt } of this.#unfinished())
      if (definition.unique?.key === unique?.key && submittedAt < task.submittedAt)
        life.isOvertaken = true;
  }

  /** What must end before `from` can. It includes `task` even if that only has to start. */
  #awaited(from: Task, task?: Task): Set<Task> {
    const inheritedConditionsOf = ({ parent }: Task): Task[] => {
      if (parent === null) return [];
      return parent === task ? [parent] : conditionsOf(parent);
    };
    const conditionsOf = (waiter: Task): Task[] => [
      ...this.#needs(waiter).map((need) => need.task),
      ...(waiter.life.joined ? [waiter.life.joined] : []),
      ...(waiter.life.hasKey
        ? this.#claimants(waiter).filter((other) => other.submittedAt < waiter.submittedAt)
        : []),
      ...inheritedConditionsOf(waiter),
    ];

    const reached = new Set([from]);
    for (const waiter of reached)
      for (const next of waiter.life.end
        ? waiter.life.before
        : [...(waiter.members ?? []), ...conditionsOf(waiter)])
        reached.add(next);
    return reached;
  }

  /** A retry may close a cycle, which the members that have joined a holder find by looking again. */
  #recheckJoins(retried: Task): void {
    for (const { life } of this.#awaited(retried))
      if (life.joined?.life.end === null) life.joined = null;
  }

  // Rule 5: what a retry runs again.

  #retry(task: Task, dependents: boolean): boolean {
    const { end, stop, isCancelled } = task.life;
    if (end === null && (stop !== null || isCancelled)) return false;
    if (end?.outcome === 'succeeded' && !task.members?.some(isAllowed)) return false;
    if (end !== null && !this.#reopenOnRequest(task, dependents)) return false;

    task.life.isInBackoff = false;
    this.#beginRetry(task, end?.outcome === 'skipped' ? 'all' : 'failed', dependents);
    return true;
  }

  #reopenOnRequest(task: Task, dependents: boolean): boolean {
    const {
      parent,
      definition: { unique },
    } = task;
    const mayJoin = parent !== null && unique?.onConflict === 'ignore';
    if (unique && !mayJoin && this.#claimants(task).length > 0) return false;

    if (parent !== null) {
      const { end, stop } = parent.life;
      if (end?.outcome === 'succeeded' && task.life.end?.outcome !== 'failed') return false;
      if (end === null ? stop !== null : !this.#reopenOnRequest(parent, dependents)) return false;
      if (parent.definition.failFast && dependents) this.#beginRetry(parent, 'failed', false);
      else if (kindOf(parent) === 'workflow') this.#beginRetry(parent, 'none', false, task);
    }

    this.#reopen(task, !dependents);
    task.life.graceSince = this.#clock;
    if (unique && parent === null) this.#takeKey(task, true);
    if ([...this.#tasks.values()].some((each) => this.#isWaitingFor(each, task)))
      this.#recheckJoins(task);
    return true;
  }

  #isWaitingFor = (waiter: Task, task: Task): boolean =>
    waiter.life.end
      ? waiter.life.before.includes(task)
      : waiter.life.joined === task || this.#needs(waiter).some((need) => need.task === task);

  #reopen(task: Task, mayKeepFollowers: boolean): void {
    task.life = Object.assign(new Life(), { keepsFollowers: mayKeepFollowers && isAllowed(task) });
    task.queuedAt = ++this.#clock;
  }

  /** A retry in progress is widened. */
  #beginRetry({ members, life }: Task, wanted: Selection, dependents: boolean, after?: Task): void {
    if (members === null) return;
    const { retry } = life;
    const rest = members.slice(members.indexOf(after as Task) + 1);
    life.retry = {
      todo: retry !== null && retry.todo.length > rest.length ? retry.todo : rest,
      selects:
        (['all', 'failed'] as const).find((each) => each === wanted || each === retry?.selects) ??
        'none',
      dependents: dependents || retry?.dependents === true,
      since: retry?.since ?? this.#clock,
    };
  }

  /** Visits the next member. Returns false if it has to wait until a member has ended. */
  #continueRetry(workflow: Task): boolean {
    const { life, members } = workflow;
    const { todo, selects, dependents, since } = life.retry as NonNullable<Life['retry']>;
    if (members?.some((each) => each.life.retry && !each.life.end)) return false;
    const [member] = todo;
    if (member === undefined) {
      life.retry = null;
      this.#recheckJoins(workflow);
      return true;
    }

    const { end, isRunning, stop } = member.life;
    const rerun = this.#needs(member).filter(
      ({ task }) => task.parent === member.parent && task.queuedAt > since,
    );
    const isOutdated = selects === 'all' || rerun.some(({ task }) => !task.life.keepsFollowers);
    const isSelected =
      end?.outcome === 'skipped'
        ? rerun.length > 0
        : end?.outcome !== 'succeeded' && (rerun.length > 0 || selects === 'failed');
    if (end === null && ((isOutdated && isRunning) || ((isOutdated || isSelected) && stop)))
      return false;

    todo.shift();
    const needs = this.#needs(member).map(({ task }) => task);
    if (isOutdated) member.life.joined = null;
    if (!isOutdated && !isSelected) {
      if (end !== null && needs.some(isOpen)) member.life.before = needs.filter(isOpen);
      return true;
    }

    if (end !== null) {
      this.#reopen(member, !isOutdated && !dependents);
      const outside = needs.filter(({ parent }) => parent !== workflow);
      if (outside.some(({ life }) => life.end && life.end.outcome !== 'succeeded'))
        member.life.graceSince = this.#clock;
    }

    this.#beginRetry(
      member,
      isOutdated || end?.outcome === 'skipped' ? 'all' : 'failed',
      dependents,
    );
    return true;
  }
}

/** The state of every task after these actions. */
export function play(actions: readonly Action[]): Model['states'] {
  const model = new Model();
  for (const action of actions) model.apply(action);
  return model.states;
}
