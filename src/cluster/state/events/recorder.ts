/*
 * The event log: who did what to which task, node or other entity. tasks/change.ts and dirty-set.ts
 * report each new state to the recorder, so new commands need no code here. The log is stored with
 * the state, but no outcome depends on it.
 *
 * For each batch, `begin` is called first. Each command then calls `beginCommand`, and the events
 * that follow are attributed to that command.
 */

import { partsOf } from '../../../model/access/scope.ts';
import type { Command, Subject } from '../../../model/command.ts';
import { isUserActor } from '../../../model/event.ts';
import type { Revision } from '../../../model/ids.ts';
import { queueOf } from '../../../model/queue.ts';
import type { TaskSpec, TaskState } from '../../../model/task.ts';
import { EVENT_KINDS } from '../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { QUEUE_SEPARATOR } from '../../codec/event-writer.ts';
import {
  ALL_EVENTS_PREFIX,
  EVENT_LOG_KEY,
  type EventLogRecord,
  encodeRecord,
  type RecordChange,
  USER_EVENTS_PREFIX,
} from '../../codec/records.ts';
import type { NodeEntry, TaskEntry } from '../entries.ts';
import type { RecordLookup } from '../tasks/finished.ts';
import { EventLog, type Retention } from './log.ts';

export const DEFAULT_EVENT_RETENTION: Retention = { ageMs: 7 * 86_400_000, maxBytes: 1 << 30 };
/** Events by users are few, so they are kept longer. */
const USER_RETENTION: Retention = { ageMs: 400 * 86_400_000, maxBytes: 64 << 20 };

const NO_SEQ = -1;

export class EventRecorder {
  readonly all: EventLog;
  /** A second copy of the events that users made, which is kept longer. */
  readonly users: EventLog;
  /** The revision that began this timeline of the cluster; 0 in the first timeline. */
  timelineStart = 0;
  /** null while events are caused by time, not by a command. */
  #command: Command | null = null;
  /** This is undefined before the first event. */
  #commandOfLastEvent: Command | null | undefined;
  #actor: string | null = null;
  /** `#action` and `#byUser` are derived from the command at its first event. */
  #action = '';
  #byUser = false;
  #revision = 0;
  #at: ClusterTime = 0;
  /** The number of the next event within its batch. */
  #index = 0;
  /** The queuedSeq (the number in the order of submission) of the batch's first new task. */
  #nextSeq = 0;

  constructor(retention: Retention = DEFAULT_EVENT_RETENTION) {
    this.all = new EventLog(ALL_EVENTS_PREFIX, retention);
    this.users = new EventLog(USER_EVENTS_PREFIX, {
      ageMs: Math.max(retention.ageMs, USER_RETENTION.ageMs),
      maxBytes: USER_RETENTION.maxBytes,
    });
  }

  /** Called before a batch is applied. */
  begin(revision: Revision, at: ClusterTime, queuedSeq: number, lookup: RecordLookup): void {
    this.#command = null;
    this.#actor = null;
    this.#revision = revision;
    this.#at = at;
    this.#index = 0;
    this.#nextSeq = queuedSeq + 1;
    this.all.purge(at, lookup);
    this.users.purge(at, lookup);
  }

  /**
   * Attributes the following events to this command, and to `defaultActor` if it names no actor.
   */
  beginCommand(command: Command, defaultActor: string | null = null): void {
    this.#command = command;
    this.#actor = command.actor ?? defaultActor;
  }

  /** Records an event of `subject`, unless the current command has caused one. */
  endCommand({ kind, id }: Subject): void {
    if (this.#commandOfLastEvent !== this.#command) this.record(kind, id, null, null);
  }

  /** `before` is null for a new task. Omit `before` if the task has changed but kept its state. */
  recordTask(task: TaskEntry, before: TaskState | null = task.status.state): void {
    const { schedulingClass } = task;
    const { state } = task.status;
    // What a worker reports is an event only if it changes the state.
    if (before === state && this.#command?.type === 'report') return;

    this.#beginEvent();
    const handler = schedulingClass.run.type === 'handler' ? schedulingClass.run.name : null;
    const node = getNodeId(task, before);
    // Omit an inherited queuedSeq, or the writer would mistake this task for the one it replaced.
    const seq = task.status.inheritsSeq ? NO_SEQ : task.queuedSeq;
    const queue = task.own.links === null ? schedulingClass.queue : getEventQueues(task);
    const kind = EVENT_KINDS[task.options.kind];

    this.all.writer.task(kind, task.id, seq, handler, queue, node, before, state);
    if (this.#byUser)
      this.users.writer.task(kind, task.id, seq, handler, queue, node, before, state);
  }

  recordNode(node: NodeEntry): void {
    const before = node.recordedState;
    node.recordedState = node.state;
    this.record('node', node.id, before, node.state);
  }

  /** Records an event of any other entity, such as a token, a schedule or a manager. */
  record(
    kind: string,
    id: string,
    before: string | null,
    after: string | null,
    queue = kind === 'queue' ? id : null,
    node: string | null = null,
  ): void {
    this.#beginEvent();
    this.all.writer.other(kind, id, queue, before, after, node);
    if (this.#byUser) this.users.writer.other(kind, id, queue, before, after, node);
  }

  /** The records to write. */
  take(writeSeq: number): RecordChange[] {
    const taken = [...this.all.take(writeSeq), ...this.users.take(writeSeq)];
    if (taken.length === 0) return taken;

    const { all, users, timelineStart } = this;
    const record: EventLogRecord = { all: all.bounds, users: users.bounds, timelineStart };
    return [...taken, { key: EVENT_LOG_KEY, value: encodeRecord(record) }];
  }

  markDurable(writeSeq: number): void {
    this.all.markDurable(writeSeq);
    this.users.markDurable(writeSeq);
  }

  restore({ all, users, timelineStart }: EventLogRecord): void {
    this.all.restore(all);
    this.users.restore(users);
    this.timelineStart = timelineStart;
  }

  /** Writes position and author of the next event if they differ from those of the last one. */
  #beginEvent(): void {
    const command = this.#command;
    if (command !== this.#commandOfLastEvent) {
      this.#commandOfLastEvent = command;
      this.#action = actionOf(command);
      this.#byUser = command?.actor !== undefined && isUserActor(command.actor);
    }

    const index = this.#index++;
    this.#writeHead(this.all, index);
    if (this.#byUser) this.#writeHead(this.users, index);
  }

  #writeHead(log: EventLog, index: number): void {
    log.position(this.#revision, this.#at, index, this.#nextSeq);
    log.writer.actor(this.#actor, this.#action);
  }
}

/** The `queue` to record for a task. For a workflow it lists all its queues, its own first. */
export const getEventQueues = (spec: TaskSpec): string =>
  [...new Set([queueOf(spec), ...partsOf(spec).map(({ queue }) => queue)])].join(QUEUE_SEPARATOR);

function actionOf(command: Command | null): string {
  if (command === null) return 'deadline';
  return command.type === 'note' ? command.action : command.type;
}

/** The node of the current attempt, or of the one that has just ended. */
function getNodeId(
  { status: { state, attempts } }: TaskEntry,
  before: TaskState | null,
): string | null {
  const involvesNode = state === 'assigned' || before === 'assigned' || before === 'running';
  if (!involvesNode) return null;
  return attempts[attempts.length - 1]?.nodeId ?? null;
}
