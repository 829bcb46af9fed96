/** Drives the replicated state machine directly, and builds the commands that tests apply. */

import assert from 'node:assert/strict';
import { toStoredPayload } from '../../../src/cluster/codec/payload.ts';
import { decodePack, FINISHED_RANGE } from '../../../src/cluster/codec/records.ts';
import { applyBatch } from '../../../src/cluster/commands/apply.ts';
import { decodeBatch, encodeBatch } from '../../../src/cluster/commands/command-batch.ts';
import type { SpecRequest } from '../../../src/cluster/commands/tasks/spec.ts';
import { specFromRequest } from '../../../src/cluster/commands/tasks/spec.ts';
import { type EventLogFilter, EventTail } from '../../../src/cluster/queries/events.ts';
import { readHistory } from '../../../src/cluster/queries/steps/history.ts';
import { findTask } from '../../../src/cluster/queries/views.ts';
import { markDurable, takeChanges } from '../../../src/cluster/state/dirty-set.ts';
import type { EventLog } from '../../../src/cluster/state/events/log.ts';
import { RESTORE_RANGES, StateRestorer } from '../../../src/cluster/state/restore.ts';
import {
  type ApplyResult,
  type ClusterEvent,
  type ClusterState,
  createState,
  type RecordLookup,
} from '../../../src/cluster/state/state.ts';
import { closePack, type FinishedTasks } from '../../../src/cluster/state/tasks/finished.ts';
import { hasTexts, readTexts } from '../../../src/cluster/state/tasks/inputs-on-disk.ts';
import { payloadsOf, readPayload } from '../../../src/cluster/state/tasks/payloads.ts';
import type {
  Command,
  CommandBatch,
  LocalAttempt,
  Outcome,
  ReportItem,
} from '../../../src/model/command.ts';
import type { Event } from '../../../src/model/event.ts';
import { epoch, nodeId, revision, session, type TaskId, taskId } from '../../../src/model/ids.ts';
import type { Capabilities, NodeSpec } from '../../../src/model/node.ts';
import { NODE_SPEC } from '../../../src/model/node.ts';
import type { EntryWrite, HistoryWrite } from '../../../src/model/steps/history.ts';
import type {
  AttemptResult,
  FullTask,
  Resources,
  Task,
  TaskTemplate,
} from '../../../src/model/task.ts';
import type { PayloadReader } from '../../../src/model/tasks/payload.ts';
import { createSpec } from '../../../src/model/tasks/spec.ts';
import { type ClusterVersion, getNewestVersion, VERSIONS } from '../../../src/model/versions.ts';
import { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { encodeValue } from '../../../src/shared/payload.ts';
import { checkInvariants, checkPayloads } from '../invariants/state.ts';
import { liveRecords } from './live-records.ts';

/** A task for a handler without a name, with the default options. */
export const BLANK_SPEC = createSpec('' as TaskId, { type: 'handler', name: '' });

/** A cluster that has skipped 0.14.0 runs this build at this version, until its upgrade is finished. */
export const VERSION_10: ClusterVersion = { number: 10, release: '0.13.0', next: null };

/** The version during an upgrade from 0.14.0. */
export const VERSION_11: ClusterVersion = { number: 11, release: '0.14.0', next: null };

/** The version of a new cluster. */
export const NEWEST_VERSION: ClusterVersion = {
  number: getNewestVersion(VERSIONS),
  release: VERSIONS.releases.at(-1) as string,
  next: null,
};

/** A cluster state and the records it has written: a manager without log, disk or network. */
export class Replica {
  readonly records = new Map<string, Uint8Array>();
  #writes: {
    readonly writeSeq: number;
    readonly changes: ReturnType<typeof takeChanges>['changes'];
  }[] = [];

  /** Looks up a written record, such as a pack of finished tasks. */
  readonly finished = (key: string): Uint8Array | undefined => this.records.get(key);

  state: ClusterState = { ...createState(undefined, this.finished), version: NEWEST_VERSION };

  readonly readPayload: PayloadReader = (input) => readPayload(this.state, input, this.finished);

  apply(batch: CommandBatch, index: number): ApplyResult {
    const applied = this.applyUnchecked(batch, index);
    checkInvariants(this.state);
    return applied;
  }

  /** Skips the invariants, whose check scans the whole state. */
  applyUnchecked(batch: CommandBatch, index = this.state.revision + 1): ApplyResult {
    return applyBatch(this.state, batch, revision(index), this.finished);
  }

  /** Starts a write. Its records cannot be read yet. */
  take(): void {
    this.#writes.push(takeChanges(this.state));
  }

  /** Completes the oldest write. */
  durable(): void {
    const write = this.#writes.shift();
    if (write === undefined) return;
    for (const { key, value } of write.changes) {
      if (value === null) this.records.delete(key);
      else this.records.set(key, value);
    }
    markDurable(this.state, write.writeSeq);
  }

  /** Writes everything. */
  write(): void {
    this.take();
    while (this.#writes.length > 0) this.durable();
  }

  /** Writes everything, then restores the state from the records. */
  restart(): void {
    this.write();
    this.state = this.restore();
    checkInvariants(this.state);
    checkPayloads(this.records);
  }

  /** A new state from the written records. A start has `preloaded` the finished tasks. */
  restore(preloaded: FinishedTasks | null = null): ClusterState {
    const restore = new StateRestorer(createState(undefined, this.finished));
    const keys = [...this.records.keys()].sort();
    for (const { gte, lt } of RESTORE_RANGES) {
      if (preloaded !== null && gte === FINISHED_RANGE.gte) {
        restore.addFinished(preloaded, this.finished);
        continue;
      }
      for (const key of keys)
        if (key >= gte && key < lt) restore.add(key, this.records.get(key) as Uint8Array);
    }
    return restore.finish();
  }

  /** The whole state as text, including finished tasks. Has no side effects. */
  dump(): string {
    const text = liveRecords(this.state).map(
      ({ key, value }) => `${key} ${Buffer.from(value as Uint8Array).toString('utf8', 1)}`,
    );

    const ids = new Set<TaskId>(
      [...this.state.finished.unflushed.values()].flatMap((pack) => pack.header.ids),
    );
    for (const [key, value] of this.records)
      if (key >= FINISHED_RANGE.gte && key < FINISHED_RANGE.lt)
        for (const task of decodePack(value)) ids.add(task.id);

    const tasks: Task[] = [...this.state.tasks.values()];
    for (const id of [...ids].sort()) {
      if (this.state.tasks.has(id)) continue;
      const task = findTask(this.state, id, this.finished);
      if (task === null) continue;
      text.push(`finished ${JSON.stringify(task)}`);
      tasks.push(task);
    }

    for (const payload of tasks.flatMap(payloadsOf).sort((a, b) => a.id - b.id))
      text.push(`payload ${payload.id} ${JSON.stringify(this.readPayload(payload))}`);

    const reader = { state: this.state, lookup: this.finished };
    const withHistory = tasks.filter(({ status }) => status.history);
    withHistory.sort((a, b) => a.queuedSeq - b.queuedSeq);
    for (const task of withHistory)
      text.push(JSON.stringify(readHistory(reader, task, { from: 0, valuesFrom: 0 }, 1 << 16)));
    return text.join('\n');
  }
}

/** Reads a whole event log, in small steps. */
export function changesIn(
  log: EventLog,
  lookup: RecordLookup,
  filter: EventLogFilter = {},
): Event[] {
  const tail = new EventTail(log, log.begin, filter, lookup);
  const changes: Event[] = [];
  for (let steps = 0; !tail.atEnd; steps++) {
    assert.ok(steps < 100_000, 'a tail comes to the end');
    changes.push(...tail.next(7));
  }
  return changes;
}

/** One unchecked replica, for large states. The time of a batch in `apply` is its log index. */
export const bare = () => {
  const replica = new Replica();
  const { state, records } = replica;
  const applyAt = (at: number, ...commands: Command[]) => replica.applyUnchecked({ at, commands });
  const apply = (...commands: Command[]) => applyAt(state.revision + 1, ...commands);
  return { state, records, apply, applyAt };
};

/**
 * Applies commands to three replicas, which must agree after every step: a leader, a follower that
 * decodes each batch from bytes and writes its state, and a replica that restarts, drops its texts
 * and begins a new pack of finished tasks after every batch.
 */
export class Cluster {
  static readonly codes = new Set<Outcome['code']>();
  readonly leader = new Replica();
  readonly follower = new Replica();
  readonly restarted = new Replica();
  index = 0;
  at = 1_000_000;
  /** The events of the latest batch. */
  events: ClusterEvent[] = [];

  get state(): ClusterState {
    return this.leader.state;
  }

  /** Lasts as long as the leader's state, like that of a leadership. */
  get scheduler(): Scheduler {
    return (this.state.queues.observer as Scheduler | null) ?? new Scheduler(this.state).attach();
  }

  apply(...commands: Command[]): Outcome[] {
    this.index++;
    const batch: CommandBatch = { at: this.at, commands };
    const { outcomes, events } = this.leader.apply(batch, this.index);

    const bytes = encodeBatch(batch);
    for (const replica of [this.follower, this.restarted]) {
      assert.deepEqual(
        replica.apply(decodeBatch(bytes), this.index),
        { outcomes, events },
        'every replica comes to the same outcomes and events',
      );
    }

    this.follower.write();
    this.restarted.restart();
    closePack(this.restarted.state.finished);
    this.restarted.state.tasks.texts.dropAndSetBudget(0);
    const dump = this.leader.dump();
    assert.equal(this.follower.dump(), dump, 'a follower has the same state');
    assert.equal(this.restarted.dump(), dump, 'a restarted replica has the same state');

    this.events = events;
    for (const { code } of outcomes) Cluster.codes.add(code);
    return outcomes;
  }

  /** Applies one command, asserts that its outcome has `code`, and returns the outcome. */
  one<Code extends Outcome['code']>(
    command: Command,
    code: Code,
  ): Extract<Outcome, { code: Code }> {
    const [outcome] = this.apply(command);
    assert.equal(outcome?.code, code, JSON.stringify(outcome));
    return outcome as Extract<Outcome, { code: Code }>;
  }

  /** Advances the clock. The state notices only when the next batch is applied. */
  wait(ms: number): this {
    this.at += ms;
    return this;
  }

  submit(id: string, request: Partial<SpecRequest> = {}) {
    return this.one(submit(id, request), 'submitted');
  }

  register(id: string, options: Parameters<typeof register>[1] = {}) {
    return this.one(register(id, options), 'registered');
  }

  /** Makes a plan and applies it. Returns the node of each placed task. */
  place(pairsMax = 1000): Record<string, string> {
    const pairs = this.scheduler.plan(pairsMax);
    const { epochs } = this.one({ type: 'assign', pairs }, 'assigned');
    assert.ok(
      epochs.every((given) => given > 0),
      'a new plan fits',
    );
    return Object.fromEntries(pairs.map((pair) => [pair.taskId, pair.nodeId]));
  }

  /** Reports as the node that holds the attempt, with the current session and epoch. */
  report(id: string, state: ReportItem['state'], result: Partial<AttemptResult> = {}): string {
    const task = this.task(id);
    const node = this.state.nodes.get(task.status.nodeId ?? nodeId(''));
    assert.ok(node !== undefined, `task ${id} is on a node`);
    return this.reportAs(node.id, node.session, id, task.status.epoch, state, result);
  }

  /** Appends to the history as the current attempt, and returns the verdict. */
  write(
    id: string,
    entries: readonly EntryWrite<TaskTemplate>[],
    rest: Partial<HistoryWrite<TaskTemplate>> = {},
  ): string {
    const write = { seq: this.index, entries, values: [], ...rest };
    return this.#reportWith(id, 'running', { write });
  }

  /** Begins `waits`, and ends the current attempt, which has seen the whole history. */
  suspend(id: string, waits: readonly EntryWrite<TaskTemplate>[] = []): void {
    assert.equal(this.write(id, waits), 'accepted');
    const length = this.task(id).status.history?.length ?? 0;
    this.#reportWith(id, 'released', { suspend: { length } });
  }

  #reportWith(id: string, state: ReportItem['state'], fields: object): string {
    const { nodeId: node, epoch: current } = this.task(id).status;
    assert.ok(node !== null, `task ${id} is on a node`);
    const items = [{ ...item(id, current, state), ...fields }];
    const command = {
      type: 'report',
      nodeId: node,
      session: this.node(node).session,
      items,
    } as const;
    return this.one(command, 'reported').verdicts[0] as string;
  }

  reportAs(
    node: string,
    ofSession: number,
    id: string,
    ofEpoch: number,
    state: ReportItem['state'],
    result: Partial<AttemptResult> = {},
  ): string {
    const outcome = this.one(
      {
        type: 'report',
        nodeId: nodeId(node),
        session: session(ofSession),
        items: [item(id, ofEpoch, state, result)],
      },
      'reported',
    );
    return outcome.verdicts[0] as string;
  }

  task(id: string): FullTask {
    const task = findTask(this.state, taskId(id), this.leader.finished);
    assert.ok(task !== null, `there is a task ${id}`);
    return hasTexts(task) ? task : readTexts(this.state, task);
  }

  node(id: string) {
    const node = this.state.nodes.get(nodeId(id));
    assert.ok(node !== undefined, `there is a node ${id}`);
    return node;
  }

  /** The state of a task, such as 'pending'. */
  stateOf(id: string): string {
    return this.task(id).status.state;
  }
}

export const handler = { type: 'handler', name: 'work', input: null } as const;

/** A submit command. As in the API, a large or binary input becomes a payload. */
export function submit(id: string, request: Partial<SpecRequest> = {}): Command {
  const task = specFromRequest({ run: handler, ...request }, taskId(id));
  const encoded = request.run?.type === 'handler' && encodeValue(request.run.input);
  const input = typeof encoded === 'object' ? toStoredPayload(encoded) : task.input;
  return { type: 'submit', task: { ...task, input } };
}

/** For tasks whose inputs and results are all small. */
export const readInline: PayloadReader = () => assert.fail('the task has no payload');

/** For tasks whose texts are all in memory. */
export const readHeld = (task: Task): FullTask =>
  hasTexts(task) ? task : assert.fail('the task has its texts');

export function register(
  id: string,
  {
    labels = {},
    capabilities = null,
    devices = {},
    secrets = [],
    capacity = {},
    incarnation = 'first',
    held = [],
    ...spec
  }: Partial<Omit<NodeSpec, 'capacity'>> & {
    labels?: Record<string, string>;
    capabilities?: Capabilities | null;
    capacity?: Partial<Resources>;
    incarnation?: string;
    stoppedIncarnation?: string;
    held?: readonly [string, number][];
  },
): Command {
  return {
    ...NODE_SPEC,
    ...spec,
    type: 'registerNode',
    nodeId: nodeId(id),
    labels,
    capabilities,
    capacity: { cpuMillis: 4000, memoryMiB: 8000, slots: 4, ...capacity },
    devices,
    secrets,
    limits: false,
    incarnation,
    metrics: null,
    held: held.map(
      ([heldId, ofEpoch]): LocalAttempt => ({ taskId: taskId(heldId), epoch: epoch(ofEpoch) }),
    ),
  };
}

/** An empty result. */
export const NOTHING: AttemptResult = {
  exitCode: null,
  signal: null,
  output: '',
  outputTruncated: false,
  stdoutMasked: false,
  outputHasGap: false,
  outputOffset: 0,
  outputSegments: [],
  outputBase64: null,
  value: null,
  error: null,
  errors: [],
  nonRetryable: false,
};

/** What a worker reports about one attempt. */
export const item = (
  id: string,
  ofEpoch: number,
  state: ReportItem['state'],
  result: Partial<AttemptResult> = {},
): ReportItem =>
  state === 'running'
    ? { taskId: taskId(id), epoch: epoch(ofEpoch), state, progress: null }
    : { taskId: taskId(id), epoch: epoch(ofEpoch), state, result: { ...NOTHING, ...result } };
