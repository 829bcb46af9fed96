/**
 * What the tests of refusals share. test/mutation/refusal-coverage/main.ts describes the check of
 * their coverage.
 */
import assert from 'node:assert/strict';
import { toTemplate } from '../../../src/cluster/commands/workflows/check-submit.ts';
import { stateBytes } from '../../../src/cluster/state/usage.ts';
import type { Token } from '../../../src/model/access/credentials.ts';
import type {
  Command,
  CommandOf,
  Outcome,
  ReportItem,
  ReportVerdict,
} from '../../../src/model/command.ts';
import { nodeId, scheduleId, type TaskId, taskId } from '../../../src/model/ids.ts';
import type { ScheduleSpec } from '../../../src/model/schedule.ts';
import {
  DEFAULT_UPDATE,
  type InstanceTemplate,
  type Service,
  type ServiceSettings,
} from '../../../src/model/service.ts';
import type { EntryWrite } from '../../../src/model/steps/history.ts';
import {
  type FullSpec,
  type TaskLinks,
  type TaskTemplate,
  WORKFLOW_RUN,
  type WorkflowSpec,
} from '../../../src/model/task.ts';
import { withOptions } from '../../../src/model/tasks/spec.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import { fromTemplate } from '../../../src/model/workflow.ts';
import { recordRefusal } from '../../mutation/refusal-coverage/probes.ts';
import { findMismatches } from '../pattern.ts';
import { Cluster, Replica, submit } from './replicas.ts';

export type Options = NonNullable<Parameters<typeof submit>[1]>;
export type Entry = EntryWrite<TaskTemplate>;
/** A pattern as for `t.match`. */
type Expected = { readonly code: Outcome['code']; readonly [field: string]: unknown };

export const A = taskId('a');
export const N = nodeId('n');
export const PROGRAM = { type: 'exec', argv: ['true'] } as const;
export const MOUNTS_V: Options = { run: PROGRAM, volumes: [{ name: 'v' }] };
export const FINAL = { error: 'it failed', nonRetryable: true };

/** A cluster with the node `n`. */
export class Story extends Cluster {
  constructor(at = 1_000_000) {
    super();
    this.at = at;
    const capabilities = {
      programs: true,
      containers: true,
      handlers: ['work'],
      features: [RELEASE_MARK],
    };
    this.register('n', { capacity: { slots: 16 }, capabilities });
  }

  /** Asserts the outcome of a command, and that it changes nothing on any replica. */
  refuses(command: Command, expected: Expected): void {
    assert.deepEqual(...this.#compare(command, expected), 'a refused command changes nothing');
    assert.deepEqual(this.events, []);
  }

  /** For a refusal in the batch of `earlier`. The state must be as after a batch of only those. */
  refusesAfter(earlier: readonly Command[], command: Command, expected: Expected): void {
    const control = new Replica();
    for (const [key, value] of this.restarted.records) control.records.set(key, value);
    control.state = this.restarted.restore();
    control.apply({ at: this.at, commands: earlier }, this.index + 1);

    this.#expect([...earlier, command], expected);
    assert.equal(this.leader.dump(), control.dump(), 'a refused command changes nothing');
  }

  /** For a refusal that changes the state by design. The caller asserts how. */
  refusesWithEffect(command: Command, expected: Expected): void {
    assert.notDeepEqual(...this.#compare(command, expected), 'use `refuses`');
  }

  /** Applies the command, and describes the state after and before it. */
  #compare(command: Command, expected: Expected): [after: unknown, before: unknown] {
    const describe = () => ({
      // The revision of the cluster rises with every batch.
      records: this.leader
        .dump()
        .replace(/^m \{"revision":\d+/m, 'm {')
        .split('\n'),
      bytes: stateBytes(this.state),
    });

    if (this.state.nowMs < this.at) this.accepts({ type: 'tick' });
    const before = describe();
    this.#expect([command], expected);
    return [describe(), before];
  }

  #expect(commands: readonly Command[], expected: Expected): void {
    const outcome = recordRefusal(() => this.apply(...commands)).at(-1);
    assert.deepEqual(findMismatches(outcome, expected), [], JSON.stringify(outcome));
  }

  /** Applies one batch, and asserts that each of its commands succeeds. */
  accepts(...commands: Command[]): this {
    for (const outcome of this.apply(...commands))
      assert.ok('revision' in outcome, JSON.stringify(outcome));
    return this;
  }

  /** Submits a task, and starts it. */
  start(id: string, options: Options = {}): this {
    return this.accepts(submit(id, options)).run(id);
  }

  /** Starts a pending task on `n`. */
  run(id: string): this {
    assert.notDeepEqual(this.one(assign(id), 'assigned').epochs, [0], `${id} can start`);
    this.report(id, 'running');
    return this;
  }

  /** Ends the running task for good. */
  end(id: string, state: 'succeeded' | 'failed' | 'cancelled'): this {
    this.report(id, state, state === 'failed' ? FINAL : {});
    return this;
  }

  /** Appends to the history of a running task. */
  append(id: string, ...entries: Entry[]): this {
    assert.equal(this.write(id, entries), 'accepted');
    return this;
  }

  configure(settings: CommandOf<'updateSettings'>['settings']): this {
    return this.accepts({ type: 'updateSettings', settings });
  }

  /**
   * Sets the limit of the state to `factor` times its present size. With 1 the state is exactly
   * full, with 0.5 it is far above its limit, and with 9 it has plenty of room.
   */
  fill(factor = 1): this {
    return this.configure({ maxStateBytes: Math.ceil(stateBytes(this.state) * factor) });
  }

  /** This method and the next two only build a command. They do not apply it. */
  reportOf(reported: ReportItem, node = N): CommandOf<'report'> {
    return { type: 'report', nodeId: node, session: this.node(node).session, items: [reported] };
  }

  lossOf(node = N): CommandOf<'loseNode'> {
    return { type: 'loseNode', nodeId: node, session: this.node(node).session, reason: 'silent' };
  }

  reconcileOf(id: string, fields: Partial<CommandOf<'reconcileService'>['change']>) {
    const { revision } = this.state.services.byId.get(id) as Service;
    const nothing = { stop: [], forget: [], start: [], minHealthy: 0, failure: null };
    const change = { ...nothing, isDone: false, hasServed: false, ...fields };
    return { type: 'reconcileService', id, revision, change } as const;
  }

  /** Adds a pending instance, and returns its id. */
  addInstance(id: string, version = 1): TaskId {
    this.accepts(
      this.reconcileOf(id, { start: [{ version, nodeId: null, zone: null, restarts: 0 }] }),
    );
    return taskId(`${id}:${this.state.queuedSeq}`);
  }
}

export const times = <Item>(length: number, make: (index: number) => Item): Item[] =>
  Array.from({ length }, (_, index) => make(index));

export const stale = (reason: RegExp) => ({ code: 'stale', reason }) as const;
export const verdict = (expected: ReportVerdict) =>
  ({ code: 'reported', verdicts: [expected] }) as const;
export const STATE_FULL = { code: 'stateFull', of: 'tasks' } as const;

export const assign = (id: string, node = 'n'): Command => ({
  type: 'assign',
  pairs: [{ taskId: taskId(id), nodeId: nodeId(node) }],
});
export const cancel = (id: string) => ({ type: 'cancel', taskId: taskId(id), reason: '' }) as const;
export const retry = (id: string) => ({ type: 'retry', taskId: taskId(id) }) as const;
export const deleteTask = (id: string, retryWindowMs = 0): Command => ({
  type: 'deleteTask',
  taskId: taskId(id),
  retryWindowMs,
});
export const setQueue = (
  name: string,
  settings: CommandOf<'upsertQueue'>['settings'],
): Command => ({ type: 'upsertQueue', name, settings, merge: true });
export const putToken = (id: string, more: Partial<Token> = {}): Command => ({
  type: 'putToken',
  token: { id, name: id, role: 'worker', hash: 'h', createdAt: 0, expiresAt: null, ...more },
});
/** Submits the result of `job`, `workflow` or `array`. */
export const add = (task: FullSpec): Command => ({ type: 'submit', task });

/** In a workflow, ids that begin with a colon name its members. */
export function job(id: string, options: Options = {}, ...dependsOn: string[]): FullSpec {
  const { task } = submit(id, options) as CommandOf<'submit'>;
  return dependsOn.length === 0 ? task : withLinks(task, { dependsOn: dependsOn.map(taskId) });
}

export const withLinks = (spec: FullSpec, links: Partial<TaskLinks>): FullSpec =>
  withOptions(spec, { links: { dependsOn: [], ...spec.own.links, ...links } });

function createWorkflow(id: string, contents: Partial<WorkflowSpec>): FullSpec {
  const spec = fromTemplate({ id: taskId(id), kind: 'workflow', run: WORKFLOW_RUN, queue: 'work' });
  return withLinks(spec, { workflow: { digest: '', uses: [], ...contents } });
}

export const workflow = (id: string, ...members: FullSpec[]): FullSpec =>
  createWorkflow(id, { members: members.map(toTemplate) });

export const array = (id: string, length: number, options: Options = {}): FullSpec =>
  createWorkflow(id, {
    array: { from: 0, to: length - 1, maxParallel: length },
    template: toTemplate(job('', options)),
  });

/** The entry with which `owner` starts the child ID:0. */
export const children = (owner: string, id: string, child = job(':0')): Entry => ({
  kind: 'children',
  name: id,
  seen: 0,
  children: toTemplate(withLinks(workflow(id, child), { owner: taskId(owner), stepKey: 'key' })),
});

export const S = scheduleId('s');

/** The schedule `s`, which is due at the time of a new story. */
export const putSchedule = (more: Partial<ScheduleSpec> = {}): CommandOf<'upsertSchedule'> => ({
  type: 'upsertSchedule',
  schedule: {
    id: S,
    trigger: { type: 'every', everyMs: 1000 },
    overlap: 'allow',
    catchUp: 'all',
    task: job(''),
    ...more,
  },
  dueAt: 1_000_000,
});

/** As the API does, it gives the runs a unique key. */
export const SKIPS_OVERLAP = {
  overlap: 'skip',
  task: job('', { unique: { key: 's', onConflict: 'reject' } }),
} as const;

export const trigger = (id: string): Command => ({
  type: 'triggerSchedule',
  id: S,
  taskId: taskId(id),
});

export const program = (options: Options = {}): TaskTemplate =>
  toTemplate(job('', { run: PROGRAM, ...options }));

export const putService = (
  id: string,
  settings: Partial<ServiceSettings> = {},
  template: Partial<InstanceTemplate> = {},
): Command => ({
  type: 'upsertService',
  settings: {
    id,
    queue: id,
    replicas: 1,
    spreadBy: null,
    update: DEFAULT_UPDATE,
    route: null,
    ...settings,
  },
  template: { task: program(), ports: [], healthCheck: null, shutdownDelay: 0, ...template },
  tokenId: '',
});
