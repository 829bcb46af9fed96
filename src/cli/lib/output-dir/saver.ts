/**
 * Keeps the folder of `--output-dir` in step with a job.
 *
 * Each *round* lists the job's elements, and compares them with the folder. It fetches the elements
 * that have ended, and removes what a retry has outdated. Only the folder and the cluster decide
 * what a round does, so another command can continue at any time. The last round begins after the
 * job has ended, and decides whether everything is there.
 */
import { join } from 'node:path';
import type { Client } from '../../../client/client.ts';
import { formatFirst, formatNames, pluralize } from '../../../model/text/counts.ts';
import { shell } from '../../../model/text/shell.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import type { WorkflowView } from '../../../protocol/schemas/workflows.ts';
import { systemClock } from '../../../shared/clock.ts';
import { tryParseObject, tryReadFile } from '../../../shared/try-read.ts';
import { EXIT, formatErrorMessage } from '../../../terminal/exit.ts';
import { printStderr } from '../../../terminal/output.ts';
import { countEnded } from '../workflows/progress.ts';
import {
  type Element,
  type ElementRecord,
  type LogFlaw,
  RECORD_FILE,
  writeElement,
} from './element.ts';
import { FAILED, type OutputFolder, removeFolder } from './folder.ts';

/** Fetches begin in groups of half as many, so that they read their tasks with one request. */
const MAX_CONCURRENT_FETCHES = 16;
/** PERF: a round lists all elements, so a large job gets fewer rounds. */
const ROUND_PAUSE_MS = { perElement: 4, max: 60_000 };
/** While the job runs, a node that does not respond is left alone for this long. */
const DOWN_MS = 30_000;
/** PERF: the elements that are fetched within this time share one sync. */
const BATCH_MS = 1000;
const MAX_NAMED = 50;

/**
 * What the folder has of an element.
 *
 * - whole, or a `LogFlaw`: the element is there.
 * - unneeded: it was skipped, or was cancelled before it started.
 * - unfinished: it has not ended.
 * - unavailable: its node does not respond.
 * - gone: its node has lost its files, or the cluster no longer has its task.
 * - blocked: something else has its name in the folder.
 */
type Status = 'whole' | LogFlaw | 'unneeded' | 'unfinished' | 'unavailable' | 'gone' | 'blocked';

interface Entry extends Pick<Element, 'id' | 'state' | 'finishedAt' | 'nodeId'> {
  readonly status: Status;
  readonly isSkipped: boolean;
}

/** An element that has been written, and must be synced before it gets its name. */
interface Fetched {
  readonly partial: string;
  readonly path: string;
  readonly record: ElementRecord;
}

const isThere = (status: Status | undefined): boolean =>
  status === 'whole' || status === 'masked' || status === 'partial';

export class OutputSaver {
  /** How many elements the folder has. */
  saved = 0;
  readonly #client: Client;
  readonly #folder: OutputFolder;
  readonly #signal: AbortSignal;
  /** What the latest round has found, by id. */
  readonly #entries = new Map<string, Entry>();
  /** The elements that this round has yet to place. */
  readonly #batch: (Fetched & { readonly entry: Omit<Entry, 'status'> })[] = [];
  /** When each node that has not responded may be asked again. */
  readonly #downUntil = new Map<string | null, number>();
  /** The progress of the array at the latest round. */
  #lastProgress = '';
  #round = Promise.resolve();
  /** Infinite while `#round` is under way. */
  #nextRoundAt = 0;

  constructor(client: Client, folder: OutputFolder, signal: AbortSignal) {
    this.#client = client;
    this.#folder = folder;
    this.#signal = signal;
  }

  /** Saves a job that is a single task, which has ended. */
  async saveTask({ id, state, finishedAt, nodeId, attempts }: TaskView): Promise<void> {
    const startedAt = attempts.at(-1)?.startedAt ?? attempts.at(-1)?.assignedAt ?? null;
    await this.#runRound([{ name: '0', id, state, finishedAt, nodeId, startedAt }]);
  }

  /**
   * Runs the last round if the workflow or array has ended. Until then, this starts a round when one
   * is due, and does not wait for it, so that the caller's bar keeps moving. A later call throws the
   * error of that round.
   */
  async saveWorkflow(view: WorkflowView): Promise<void> {
    const isLast = view.finishedAt !== null;
    if (!isLast && systemClock.nowMs() < this.#nextRoundAt) return;
    await this.#round;

    if (isLast) {
      this.#downUntil.clear();
      return this.#runRound(this.#list(view.id, ''));
    }

    const progress = `${countEnded(view)} ${view.retriedAt}`;
    // The counts of a workflow say nothing about the elements of the arrays in it.
    const isUnchanged = view.array !== null && progress === this.#lastProgress;
    if (isUnchanged && this.#downUntil.size === 0) return;
    this.#lastProgress = progress;

    const { perElement, max } = ROUND_PAUSE_MS;
    const scheduleNext = (pauseMs: number): void => {
      this.#nextRoundAt = systemClock.nowMs() + pauseMs;
    };
    scheduleNext(Number.POSITIVE_INFINITY);
    this.#round = this.#runRound(this.#list(view.id, ''));
    this.#round.then(
      () => scheduleNext(Math.min(this.#entries.size * perElement, max)),
      () => scheduleNext(0),
    );
  }

  async *#list(id: string, folder: string): AsyncGenerator<Element> {
    for await (const member of this.#client.workflows.listTasks(id)) {
      const name = folder + member.id.slice(id.length + 1);
      if (member.isArray && !member.skipped) yield* this.#list(member.id, `${name}/`);
      else yield { ...member, name };
    }
  }

  async #runRound(elements: AsyncIterable<Element> | Iterable<Element>): Promise<void> {
    for (const [nodeId, until] of this.#downUntil) {
      if (until <= systemClock.nowMs()) this.#downUntil.delete(nodeId);
    }

    const active = new Set<Promise<void>>();
    const errors: unknown[] = [];
    let placedAt = systemClock.nowMs();
    try {
      for await (const element of elements) {
        this.#signal.throwIfAborted();
        if (errors.length > 0) break;
        if (this.#isSettled(element)) continue;

        const update = this.#update(element)
          .catch((error: unknown) => void errors.push(error))
          .finally(() => active.delete(update));
        active.add(update);
        if (active.size < MAX_CONCURRENT_FETCHES) continue;

        while (active.size > MAX_CONCURRENT_FETCHES / 2) await Promise.race(active);
        if (systemClock.nowMs() - placedAt < BATCH_MS) continue;

        await this.#placeBatch();
        placedAt = systemClock.nowMs();
      }
    } finally {
      // Leave no partial folder behind, also after an error.
      await Promise.all(active);
      await this.#placeBatch();
    }
    if (errors.length > 0) throw errors[0];
  }

  /** Whether an earlier round has done all that can be done for the element. */
  #isSettled({ id, state, finishedAt, nodeId }: Element): boolean {
    const entry = this.#entries.get(id);
    if (entry === undefined) return false;
    if (entry.status === 'unfinished') return finishedAt === null && state !== null;
    if (entry.state !== state || entry.finishedAt !== finishedAt) return false;
    return entry.status !== 'unavailable' || this.#downUntil.has(nodeId);
  }

  async #update(element: Element): Promise<void> {
    const { id, state, finishedAt, nodeId, skipped: isSkipped = false } = element;
    const entry = { id, state, finishedAt, nodeId, isSkipped };
    // The entry gets its place now, so that messages name the elements in the order of the job.
    this.#setEntry({ ...entry, status: 'unfinished' });

    const outcome = await this.#save(element).catch((error: unknown) => {
      const code = error instanceof QuorateError ? error.code : null;
      if (code === 'filesGone' || code === 'taskNotFound') return 'gone' as const;
      if (code !== 'filesUnavailable') throw error;
      this.#downUntil.set(nodeId, systemClock.nowMs() + DOWN_MS);
      return 'unavailable' as const;
    });

    if (typeof outcome === 'string') this.#setEntry({ ...entry, status: outcome });
    else this.#batch.push({ ...outcome, entry });
  }

  #setEntry(entry: Entry): void {
    const before = this.#entries.get(entry.id)?.status;
    this.saved += Number(isThere(entry.status)) - Number(isThere(before));
    this.#entries.set(entry.id, entry);
  }

  async #save(element: Element): Promise<Status | Fetched> {
    const { id, state, finishedAt, startedAt, joined, name } = element;
    const stored = [name, `${FAILED}/${name}`].flatMap((path) => this.#readRecord(path, id) ?? []);
    const keepOnly = (kept: StoredElement | undefined): void => {
      for (const other of stored) if (other !== kept) this.#folder.remove(other.path);
    };

    // The task has been deleted, and a saved failure may not have been its end.
    if (state === null) {
      const success = stored.find((record) => record.state === 'succeeded');
      return success === undefined ? 'gone' : toStatus(success);
    }
    if (finishedAt === null || (state === 'cancelled' && startedAt === null)) {
      keepOnly(undefined);
      return finishedAt === null ? 'unfinished' : 'unneeded';
    }

    // PERF: a command that attaches again needs no request for an element that is there.
    let current = stored.find(
      (record) => record.finishedAt === finishedAt && record.state === state,
    );
    if (current === undefined) {
      // A member that has joined another task through its unique key has that task's output.
      const task = await this.#client.getTask(joined ?? id);
      current = stored.find((record) => isSameEnd(record, task));
      keepOnly(current);
      if (task.finishedAt === null) return 'unfinished';
      if (current === undefined) return this.#fetch(element, task);
    }
    keepOnly(current);
    return toStatus(current);
  }

  async #fetch(element: Element, task: TaskView): Promise<Status | Fetched> {
    const hasFiles = task.result?.files !== undefined;
    if (hasFiles && this.#downUntil.has(task.nodeId)) return 'unavailable';

    const path = task.state === 'succeeded' ? element.name : `${FAILED}/${element.name}`;
    const partial = this.#folder.createPartial();
    try {
      const record = await writeElement(this.#client, element, task, partial, this.#signal);
      return { partial, path, record };
    } catch (error) {
      removeFolder(partial);
      throw error;
    }
  }

  async #placeBatch(): Promise<void> {
    const batch = this.#batch.splice(0);
    if (batch.length > 0) await this.#folder.flush();
    for (const fetched of batch) this.#setEntry({ ...fetched.entry, status: this.#place(fetched) });
  }

  #place({ partial, path, record }: Fetched): Status {
    if (this.#folder.place(partial, path)) return toStatus(record);

    // Usually another command has been faster.
    removeFolder(partial);
    const other = this.#readRecord(path, record.id);
    return other !== null && isSameEnd(other, record) ? toStatus(other) : 'blocked';
  }

  #readRecord(path: string, id: string): StoredElement | null {
    const text = tryReadFile(join(this.#folder.path, path, RECORD_FILE));
    const record = tryParseObject<ElementRecord>(text);
    return record?.id === id ? { ...(record as ElementRecord), path } : null;
  }

  /**
   * Says what is missing after the last round, and returns the exit code for a job that has
   * succeeded. With `asLog`, a log that is not a true copy is no error.
   */
  report(jobId: string, asLog: boolean): number {
    const { path } = this.#folder;
    const entries = [...this.#entries.values()];
    const groups = Map.groupBy(entries, ({ status }) => status);
    const wait = shell`quorate wait ${jobId} --output-dir ${path}`;

    let isIncomplete = false;
    for (const [status, group] of groups) {
      const problem = describeProblem(status, group, wait);
      if (problem === null) continue;
      const isError = !(asLog && isThere(status));
      const line = `${problem}. ${pluralize(group.length, 'task')}: ${formatFirst(group, MAX_NAMED, ({ id }) => id)}`;
      printStderr(isError ? formatErrorMessage('outputFailed', line) : line);
      isIncomplete ||= isError;
    }

    const failures = entries.filter(
      ({ state, isSkipped }) => state === 'failed' || (state === 'cancelled' && !isSkipped),
    );
    const savedFailures = failures.filter(({ status }) => isThere(status)).length;
    if (savedFailures > 0)
      printStderr(`${join(path, FAILED)} has ${pluralize(savedFailures, 'task')} without success`);

    // A workflow can succeed although a member with `allowFailure` has failed.
    if (failures.length > 0) return EXIT.failed;
    this.#folder.removeFailedIfEmpty();
    return isIncomplete ? EXIT.outputFailed : EXIT.ok;
  }
}

/** An element in the folder, and its path there. */
type StoredElement = ElementRecord & { readonly path: string };

const toStatus = ({ logFlaw }: ElementRecord): Status => logFlaw ?? 'whole';

const isSameEnd = (
  record: ElementRecord,
  { epoch, state }: Pick<TaskView, 'epoch' | 'state'>,
): boolean => record.epoch === epoch && record.state === state;

function describeProblem(status: Status, group: readonly Entry[], wait: string): string | null {
  const rerun = `'${shell`quorate rerun ${group[0]?.id ?? ''}`}'`;
  const asLog = 'If stdout is only a log, add --as-log';

  switch (status) {
    case 'whole':
    case 'unneeded':
      return null;
    case 'masked':
      return `a secret was replaced by *** in stdout, which is therefore named stdout.masked. ${asLog}`;
    case 'partial':
      return `a part of the log is lost, so its files are named stdout.partial and stderr.partial. ${asLog}`;
    case 'unfinished':
      return `output is missing, because tasks have been retried meanwhile: '${wait}' waits for them`;
    case 'unavailable': {
      const nodes = formatNames('node', [...new Set(group.map(({ nodeId }) => nodeId ?? '?'))]);
      return `output is missing, because there is no response from ${nodes}: '${wait}' fetches it later. If a disk is gone, run each task again, as with ${rerun}`;
    }
    case 'gone':
      return `output is missing, because it has expired, or was lost or deleted: run each task again, as with ${rerun}`;
    case 'blocked':
      return `output is missing, because the folder has something else under its name: remove that, and run '${wait}'`;
  }
}
