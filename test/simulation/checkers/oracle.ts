import type { Entry } from '../../../raft/entry.ts';
import { EventReader } from '../../../src/cluster/codec/event-reader.ts';
import {
  ALL_EVENTS_PREFIX,
  decodeFinishedHeader,
  EVENT_LOG_KEY,
  PAYLOAD_RANGE,
  USER_EVENTS_PREFIX,
} from '../../../src/cluster/codec/records.ts';
import { applyBatch } from '../../../src/cluster/commands/apply.ts';
import { decodeBatch } from '../../../src/cluster/commands/command-batch.ts';
import { EventTail } from '../../../src/cluster/queries/events.ts';
import { findTask, type TaskSnapshot, taskView } from '../../../src/cluster/queries/views.ts';
import { markDurable, takeChanges } from '../../../src/cluster/state/dirty-set.ts';
import { DEFAULT_EVENT_RETENTION } from '../../../src/cluster/state/events/recorder.ts';
import { type ClusterState, createState } from '../../../src/cluster/state/state.ts';
import { readTexts } from '../../../src/cluster/state/tasks/inputs-on-disk.ts';
import { getSlot } from '../../../src/cluster/state/tasks/pack-header.ts';
import { readPayload } from '../../../src/cluster/state/tasks/payloads.ts';
import type { Command, CommandBatch, Outcome } from '../../../src/model/command.ts';
import type { Event } from '../../../src/model/event.ts';
import type { TaskId } from '../../../src/model/ids.ts';
import { revision } from '../../../src/model/ids.ts';
import {
  type AttemptResult,
  type FullSpec,
  type Json,
  revisionOf,
  type Task,
} from '../../../src/model/task.ts';
import { isTaskEvent } from '../../../src/model/tasks/kind.ts';
import { type PayloadReader, readValue } from '../../../src/model/tasks/payload.ts';
import { createTask, withOptions } from '../../../src/model/tasks/spec.ts';
import { decodeValue, expand } from '../../../src/shared/payload.ts';
import { decodeToJson } from '../../../src/shared/payload-holders.ts';
import { liveRecords } from '../../support/cluster/live-records.ts';
import { checkInvariants, checkPayloads } from '../../support/invariants/state.ts';
import { SimFailure } from '../../support/simulated/failure.ts';
import { checkReadable } from '../world/builds.ts';
import { DeploymentChecker } from './deployments.ts';
import { EventChecker } from './events.ts';
import { Ledger, type Submit } from './ledger.ts';
import { ManifestChecker, withParts } from './manifests.ts';
import { PlaceChecker } from './places.ts';
import { PrefetchChecker } from './prefetch.ts';
import { QueueChecker } from './queues.ts';
import { ReadChecker } from './reads.ts';
import { getShare, RecordDigest, type Share } from './record-digest.ts';
import { RepeatChecker } from './repeats.ts';
import { RolloutChecker } from './rollouts.ts';
import { ScheduleChecker } from './schedules.ts';
import { ServiceChecker } from './services.ts';
import { StepChecker } from './steps.ts';
import { TaskOptionsChecker } from './task-options.ts';
import { VersionChecker } from './versions.ts';
import { isManaged, WorkflowChecker, withoutWorkflows } from './workflows.ts';

const DIGESTS_KEPT = 4000;

/**
 * The expected cluster state: every committed entry applied once, in order, by the production
 * `apply`. Managers are compared with it at equal revisions. It reports every change to the ledger
 * and the read checker.
 */
export class Oracle {
  readonly state: ClusterState = createState();
  readonly ledger = new Ledger();
  readonly asked = new TaskOptionsChecker(this.ledger);
  readonly reads = new ReadChecker();
  readonly schedules = new ScheduleChecker();
  readonly queues = new QueueChecker();
  readonly prefetch = new PrefetchChecker();
  readonly workflows = new WorkflowChecker();
  readonly steps = new StepChecker();
  /** What each event has added to the digest of all records, oldest first. */
  readonly eventShares: (EventPosition & { atMs: number; share: ReturnType<typeof getShare> })[] =
    [];
  readonly places = new PlaceChecker();
  readonly services = new ServiceChecker();
  readonly versions = new VersionChecker();
  readonly rollouts = new RolloutChecker();
  readonly deployments = new DeploymentChecker();
  readonly repeats = new RepeatChecker();
  readonly manifests = new ManifestChecker();
  readonly events = new EventChecker();
  /** The records that a disk must hold, including those of finished tasks. */
  readonly records = new Map<string, Uint8Array>();
  readonly stats = { invariantChecks: 0 };
  readonly #all = new RecordDigest();
  readonly #live = new RecordDigest();
  /** Each record's share of the digests, and its lines if it is a pack of tasks. */
  readonly #known = new Map<
    string,
    { readonly share: Share; readonly lines: ReadonlySet<string> | null }
  >();
  /** The digests of the records after each log index. */
  readonly #digests = new Map<number, Digests>();
  /** The revision at which each call has taken effect, by the call's key. */
  readonly #calls = new Map<string, number>();
  /** The digests of a disk with no applied block. */
  readonly empty: Digests = { all: this.#all.text, live: this.#live.text };

  readonly finished = (key: string): Uint8Array | undefined => this.records.get(key);
  readonly #readPayload: PayloadReader = (input) => readPayload(this.state, input, this.finished);
  readonly #tail = new EventTail(
    this.state.recorder.all,
    { revision: 0, index: 0 },
    {},
    this.finished,
  );

  commit(entry: Entry): void {
    if (entry.kind === 'command') {
      let block: CommandBatch;
      try {
        block = decodeBatch(entry.data);
      } catch (error) {
        throw new SimFailure('apply', `the committed entry ${entry.index} does not decode`, {
          cause: error,
        });
      }

      checkReadable(block, this.state.version.number, entry.index);
      let outcomes: readonly Outcome[];
      try {
        ({ outcomes } = applyBatch(this.state, block, revision(entry.index), this.finished));
        // PERF: this check scans the whole state, so a large state is not checked after every
        // block.
        if (this.state.tasks.size < 40 || entry.index % 8 === 0) {
          checkInvariants(this.state);
          this.stats.invariantChecks++;
        }
      } catch (error) {
        throw new SimFailure(
          'invariants',
          `block ${entry.index} (${block.commands.map((command) => command.type).join(', ')}): ${error instanceof Error ? error.message : String(error)}`,
          { cause: error },
        );
      }

      this.deployments.batch(block, outcomes, this.state);
      this.manifests.batch(block, outcomes, this.state);
      [block, outcomes] = withParts(block, outcomes);
      block = {
        ...block,
        commands: block.commands.map((command) => this.#withoutPayloads(command)),
      };

      this.#checkBlock(block, outcomes, entry);

      const touched = getTasks(block, outcomes);
      this.#checkEvents(touched);

      const { changes, writeSeq: mark } = takeChanges(this.state);
      for (const change of changes) this.#record(change.key, change.value, touched);
      markDurable(this.state, mark);
      if (block.commands.some(({ type }) => type === 'purge' || type === 'deleteTask'))
        checkPayloads(this.records);

      for (const id of touched) this.#changed(id as TaskId, entry.index);
      this.ledger.dates.settled(entry.index);
      this.asked.settled(entry.index);
      this.workflows.settled(this.state);
    }

    this.#digests.set(entry.index, { all: this.#all.text, live: this.#live.text });
    this.#digests.delete(entry.index - DIGESTS_KEPT);
  }

  /** A repeated call gets the revision of its first try, and must change nothing, like a tick. */
  #withoutRepeatedCalls(block: CommandBatch, outcomes: readonly Outcome[]): CommandBatch {
    const commands = block.commands.map((command, position): Command => {
      const outcome = outcomes[position] as Outcome;
      if (command.call === undefined || !('revision' in outcome)) return command;
      if (this.#calls.get(command.call.key) === outcome.revision) return { type: 'tick' };

      this.#calls.set(command.call.key, outcome.revision);
      return command;
    });
    return { ...block, commands };
  }

  #checkBlock(committed: CommandBatch, outcomes: readonly Outcome[], entry: Entry): void {
    const block = this.#withoutRepeatedCalls(committed, outcomes);
    this.steps.batch(block, outcomes, { state: this.state, lookup: this.finished });
    const plain = withoutWorkflows(block, outcomes);
    this.workflows.batch(block, outcomes);
    this.ledger.block(...plain, entry.index);
    this.places.batch(this.state);
    this.services.batch(block, this.state);
    this.versions.batch(block, outcomes, this.state);
    this.rollouts.batch(block, outcomes, this.state);
    this.repeats.batch(block, outcomes, this.state);
    this.queues.batch(block, outcomes, this.state);
    this.prefetch.batch(block, outcomes, this.state, this.finished);
    this.schedules.block(block, outcomes, entry.index);
    this.asked.block(...plain, entry.index);
  }

  /** Shows the new events to the checkers, and adds the tasks that the cluster manages to `touched`. */
  #checkEvents(touched: Set<string>): void {
    while (!this.#tail.atEnd) {
      for (const change of this.#tail.next(1000)) {
        const share = getShare(...changeRecord(change));
        this.#all.put(share);
        this.eventShares.push({
          revision: change.revision,
          index: change.index,
          atMs: this.state.nowMs,
          share,
        });

        if (change.actor === 'team' && (change.queue ?? 'work') !== 'work')
          throw new SimFailure('scopes', `a scoped caller has changed ${change.id}`);
        this.events.committed(change);
        // A preemption does not change the state of the task.
        if (change.after === 'preempted') continue;
        this.queues.event(change);
        this.workflows.event(change);
        if (isTaskEvent(change) && isManaged(change.id)) touched.add(change.id);
      }
    }
  }

  /** Returns undefined if the index is not committed yet, or is too old. */
  digestsAt(index: number): Digests | undefined {
    return index === 0 ? this.empty : this.#digests.get(index);
  }

  #record(key: string, value: Uint8Array | null, touched: Set<string>): void {
    if (isHistory(key)) {
      // Changes are counted one by one, because disks may split packs differently.
    } else if (key.startsWith(PAYLOAD_RANGE.gte)) {
      // Payloads and histories are on disk only.
      const before = this.records.get(key);
      if (before !== undefined) this.#all.add(key, before, -1);
      if (value !== null) this.#all.add(key, value, 1);
    } else if (key.startsWith('f/')) {
      // Slots are counted one by one, for the same reason.
      for (const [record, sign] of [
        [this.records.get(key), -1],
        [value, 1],
      ] as const)
        for (const { seq, id, line } of record == null ? [] : finishedLines(record)) {
          touched.add(id);
          this.#all.add(`f/${seq}`, line, sign);
        }
    } else {
      const before = this.#known.get(key);
      if (before !== undefined) {
        this.#all.put(before.share, -1);
        this.#live.put(before.share, -1);
      }
      if (value === null) this.#known.delete(key);
      else {
        const share = getShare(key, value);
        this.#all.put(share);
        this.#live.put(share);
        const lines = key.startsWith('t/') ? new Set(getLines(value)) : null;
        // Only the tasks whose line changed. A task that left the pack has finished and is handled
        // with the finished tasks.
        if (lines !== null)
          for (const line of lines)
            if (before?.lines?.has(line) !== true) touched.add(idOfLine(line));
        this.#known.set(key, { share, lines });
      }
    }

    if (value === null) this.records.delete(key);
    else this.records.set(key, value);
  }

  #changed(id: TaskId, index: number): void {
    const stored = findTask(this.state, id, this.finished);
    if (isManaged(id)) {
      this.reads.changed(
        id,
        stored === null ? index : revisionOf(stored),
        stored && this.#view(stored),
      );
      return;
    }

    if (stored === null) {
      if (!this.ledger.accounts.has(id)) return;
      this.ledger.record(id, null, index);
      this.reads.changed(id, index, null);
      return;
    }

    const spec = this.#withText(readTexts(this.state, stored));
    const task = createTask(spec, stored.submitted, stored.queuedSeq, {
      ...stored.status,
      result: this.#withValue(stored.status.result),
    });
    this.ledger.record(id, task, index);
    this.asked.record(id, task, index);
    this.reads.changed(id, revisionOf(task), this.#view(stored));
  }

  /** The checkers see every input as text, however it is stored. */
  #withText(spec: FullSpec): FullSpec {
    const { input } = spec;
    const text = typeof input === 'string' ? input : expand(this.#readPayload(input)).toString();
    return { ...withOptions(spec, {}), input: text };
  }

  #withoutPayloads(command: Command): Command {
    if (command.type === 'submit') {
      const { input } = command.task;
      const encoding = typeof input === 'string' ? undefined : input.encoding;
      const submit: Submit = { ...command, task: this.#withText(command.task), encoding };
      return submit;
    }
    if (command.type !== 'report') return command;
    const items = command.items.map((item) =>
      item.state === 'running'
        ? item
        : { ...item, result: this.#withValue(item.result) as AttemptResult },
    );
    return { ...command, items };
  }

  #withValue(stored: AttemptResult | null): AttemptResult | null {
    if (stored?.payload === undefined) return stored;
    const { payload, ...result } = stored;
    return { ...result, value: decodeValue(readValue(payload, this.#readPayload)) as Json };
  }

  #view(task: Task): TaskSnapshot {
    const view = taskView(readTexts(this.state, task), this.#readPayload);
    decodeToJson(view);
    return view;
  }
}

/** `live` covers the state in memory. `all` also covers finished tasks and their order. */
export interface Digests {
  readonly all: string;
  readonly live: string;
}

const isHistory = (key: string): boolean =>
  key === EVENT_LOG_KEY || key.startsWith(ALL_EVENTS_PREFIX) || key.startsWith(USER_EVENTS_PREFIX);

const changeRecord = (change: Event): [key: string, value: Uint8Array] => [
  `${change.revision}.${change.index}`,
  Buffer.from(JSON.stringify(change)),
];

const getText = (bytes: Uint8Array): string => Buffer.from(bytes).toString();
const getLines = (record: Uint8Array): string[] => getText(record).split('\n').slice(1);

/** A task's line is JSON, followed by a tab and its input. */
const idOfLine = (line: string): string =>
  (JSON.parse(line.split('\t', 1)[0] as string) as [string])[0];

/** Splits a record of finished tasks into lines. */
export function finishedLines(
  record: Uint8Array,
): { readonly seq: number; readonly id: string; readonly line: Uint8Array }[] {
  const header = decodeFinishedHeader(record);
  return getLines(record)
    .map((line, at) => ({
      seq: header.first + at,
      id: header.ids[at] as string,
      line: Buffer.from(JSON.stringify(getSlot(header, at)) + line),
    }))
    .filter(({ id }) => id !== '');
}

/** The digest of a disk's records. */
export class DiskDigest {
  readonly #digest = new RecordDigest();

  /** Adds the events that the disk's log has dropped, but only those beyond their retention. */
  addExpired(logRecord: Uint8Array, { eventShares, state }: Oracle): void {
    const { begin } = (JSON.parse(getText(logRecord).slice(1)) as { all: { begin: EventPosition } })
      .all;
    for (const { revision, index, atMs, share } of eventShares)
      if (
        (revision - begin.revision || index - begin.index) < 0 &&
        atMs + DEFAULT_EVENT_RETENTION.ageMs <= state.nowMs
      )
        this.#digest.put(share);
  }

  add(key: string, value: Uint8Array): void {
    if (isHistory(key)) {
      if (key.startsWith(ALL_EVENTS_PREFIX))
        for (const change of new EventReader().read(value))
          this.#digest.add(...changeRecord(change));
    } else if (!key.startsWith('f/')) this.#digest.add(key, value);
    else for (const { seq, line } of finishedLines(value)) this.#digest.add(`f/${seq}`, line);
  }

  get text(): string {
    return this.#digest.text;
  }
}

export function digestOfState(state: ClusterState): string {
  const digest = new RecordDigest();
  for (const { key, value } of liveRecords(state)) if (value !== null) digest.add(key, value);
  return digest.text;
}

/** The tasks that a block mentions. Other affected tasks are found through the changed records. */
function getTasks(block: CommandBatch, outcomes: readonly Outcome[]): Set<string> {
  const ids = new Set<string>();
  for (let at = 0; at < block.commands.length; at++) {
    const command = block.commands[at];
    const outcome = outcomes[at];
    if (command?.type === 'submit' && outcome?.code === 'submitted') ids.add(command.task.id);
    if (outcome?.code === 'scheduleRun') for (const { id } of outcome.submitted) ids.add(id);
  }
  return ids;
}

interface EventPosition {
  readonly revision: number;
  readonly index: number;
}
