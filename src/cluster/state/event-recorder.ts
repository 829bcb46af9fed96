import { WORKER_OF_NODE } from '../codec/event-writer.js';
import {
  encodeHistory,
  HISTORY_KEY,
  type HistoryRecord,
  PEOPLE_PREFIX,
  RECORD_PREFIX,
} from '../codec/records.js';
import { ANONYMOUS_ACTOR, isUserActor } from '../../model/event.js';
import type { Command } from '../../model/command.js';
import type { ClusterTime } from '../../model/time.js';
import type { Revision } from '../../model/ids.js';
import type { TaskState } from '../../model/model.js';
import { ChangeLog, type Retention } from './event-log.js';
import type { NodeEntry, TaskEntry } from './entries.js';
import type { FinishedLookup } from './finished.js';

export const CHANGES_KEPT: Retention = { ageMs: 7 * 86_400_000, bytesMax: 1 << 30 };
/** Changes by people are few, so they are kept longer. */
const PEOPLE_RETENTION: Retention = { ageMs: 400 * 86_400_000, bytesMax: 64 << 20 };

/**
 * The record of changes: who did what to which task, node or other thing. dirty-set.ts reports
 * everything that it marks as changed, so new commands need no code here. The record is stored with
 * the state, but no outcome depends on it.
 */
export class History {
  readonly all: ChangeLog;
  /** A second copy of the changes that people made, which is kept longer. */
  readonly people: ChangeLog;
  /** The revision that began this era of the cluster; 0 in the first era. */
  eraBegan = 0;
  /** null while changes are caused by time, not by a command. */
  #command: Command | null = null;
  /** The command of the last change. */
  #lastCommand: Command | null | undefined;
  #by: string | null = null;
  #verb = '';
  #byPerson = false;
  #revision = 0;
  #atMs: ClusterTime = 0;
  #place = 0;
  #nextSeq = 0;

  constructor(kept: Retention = CHANGES_KEPT) {
    this.all = new ChangeLog(RECORD_PREFIX, kept);
    this.people = new ChangeLog(PEOPLE_PREFIX, {
      ageMs: Math.max(kept.ageMs, PEOPLE_RETENTION.ageMs),
      bytesMax: PEOPLE_RETENTION.bytesMax,
    });
  }

  /** Called before a block is applied. */
  begin(revision: Revision, atMs: ClusterTime, queuedSeq: number, lookup: FinishedLookup): void {
    this.#command = null;
    this.#revision = revision;
    this.#atMs = atMs;
    this.#place = 0;
    this.#nextSeq = queuedSeq + 1;
    this.all.forget(atMs, lookup);
    this.people.forget(atMs, lookup);
  }

  /** Attributes the following changes to this command. */
  by(command: Command): void {
    this.#command = command;
  }

  /**
   * Called after a command. Records it if a person sent it and it changed nothing that has a state.
   */
  done(command: Command): void {
    if (command.actor === undefined || this.#lastCommand === command) return;
    const { kind, id } = subjectOf(command);
    this.other(kind, id, null, null);
  }

  task(task: TaskEntry): void {
    const { state, noted: before, spec, requirement } = task;
    // A report of progress does not change the state.
    if (before === state && this.#command?.type === 'report') return;
    task.noted = state;
    this.#begin();
    const handler = requirement.run.type === 'handler' ? requirement.run.name : null;
    const node = nodeOf(task, before);
    this.all.writer.task(spec.id, task.queuedSeq, handler, node, before, state);
    if (this.#byPerson)
      this.people.writer.task(spec.id, task.queuedSeq, handler, node, before, state);
  }

  node(node: NodeEntry): void {
    const before = node.noted;
    node.noted = node.state;
    this.other('node', node.id, before, node.state);
  }

  /** Records a change of any other thing, such as a token, a schedule or a manager. */
  other(kind: string, id: string, before: string | null, after: string | null): void {
    this.#begin();
    this.all.writer.other(kind, id, before, after);
    if (this.#byPerson) this.people.writer.other(kind, id, before, after);
  }

  /** The records to write. */
  take(mark: number): { readonly key: string; readonly value: Uint8Array | null }[] {
    const taken = [...this.all.take(mark), ...this.people.take(mark)];
    if (taken.length > 0)
      taken.push({
        key: HISTORY_KEY,
        value: encodeHistory({
          all: this.all.numbers,
          people: this.people.numbers,
          eraBegan: this.eraBegan,
        }),
      });
    return taken;
  }

  durable(mark: number): void {
    this.all.durable(mark);
    this.people.durable(mark);
  }

  restore({ all, people, eraBegan }: HistoryRecord): void {
    this.all.restore(all);
    this.people.restore(people);
    this.eraBegan = eraBegan;
  }

  /** Writes position and author of the next change if they differ from those of the last one. */
  #begin(): void {
    const command = this.#command;
    if (command !== this.#lastCommand) {
      this.#lastCommand = command;
      this.#by = command === null ? null : byOf(command);
      this.#verb =
        command === null ? DEADLINE : command.type === 'note' ? command.action : command.type;
      this.#byPerson = command?.actor !== undefined && isUserActor(command.actor);
    }
    const place = this.#place++;
    this.#writeHead(this.all, place);
    if (this.#byPerson) this.#writeHead(this.people, place);
  }

  #writeHead(log: ChangeLog, place: number): void {
    log.position(this.#revision, this.#atMs, place, this.#nextSeq);
    log.writer.actor(this.#by, this.#verb);
  }
}

/** The verb of changes that a deadline caused. */
const DEADLINE = 'deadline';

/** The node of the current attempt, or of the one that has just ended. */
function nodeOf({ state, attempts }: TaskEntry, before: TaskState | null): string | null {
  return state === 'assigned' || before === 'assigned' || before === 'running'
    ? (attempts[attempts.length - 1]?.nodeId ?? null)
    : null;
}

function byOf(command: Command): string | null {
  if (command.actor !== undefined) return command.actor;
  switch (command.type) {
    case 'submit':
      return command.task.submittedBy === '' ? ANONYMOUS_ACTOR : command.task.submittedBy;
    case 'report':
    case 'registerNode':
      return WORKER_OF_NODE;
    default:
      return null;
  }
}

/**
 * Derives the thing from the fields of a command and its type: `pauseSchedule` with an id changes
 * that schedule.
 */
function subjectOf(command: Command): { readonly kind: string; readonly id: string } {
  const { type, taskId, nodeId, id, name } = command as { readonly type: string } & {
    readonly [name: string]: unknown;
  };
  if (typeof taskId === 'string') return { kind: 'task', id: taskId };
  if (typeof nodeId === 'string') return { kind: 'node', id: nodeId };
  const kind = type.replace(/^[a-z]+/, '') || 'cluster';
  return { kind: kind.charAt(0).toLowerCase() + kind.slice(1), id: String(id ?? name ?? '') };
}
