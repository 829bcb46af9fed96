/**
 * Keeps the folder of `--output-dir` in step with a job.
 *
 * Each *round* lists the job's elements, and compares them with the folder. It fetches the elements
 * that have ended, and removes what a retry has outdated. Only the folder and the cluster decide
 * what a round does, so another command can continue at any time. The last round begins after the
 * job has ended, and decides whether everything is there.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Client } from '../../../client/client.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import type { WorkflowView } from '../../../protocol/schemas/workflows.ts';
import { systemClock } from '../../../shared/clock.ts';
import { countEnded } from '../workflows/progress.ts';
import {
  compareElement,
  type Entry,
  type Fetched,
  isThere,
  placeElement,
  type Status,
} from './compare.ts';
import { type Element, FILES_FOLDER, readRecordIn, writeElement } from './element.ts';
import { FAILED, type OutputFolder, removeFolder } from './folder.ts';
import { reportMissingFiles, reportOutput } from './report.ts';

/** Fetches begin in groups of half as many, so that they read their tasks with one request. */
const MAX_CONCURRENT_FETCHES = 16;
/** PERF: a round lists all elements, so a large job gets fewer rounds. */
const ROUND_PAUSE_MS = { perElement: 4, max: 60_000 };
/** While the job runs, a node that does not respond is left alone for this long. */
const DOWN_MS = 30_000;
/** PERF: the elements that are fetched within this time share one sync. */
const BATCH_MS = 1000;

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
  /** Why the files of a saved failure could not be fetched, by id. */
  readonly #fileErrors = new Map<string, QuorateError>();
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

    const needsNode =
      entry.status === 'unavailable' || this.#fileErrors.get(id)?.code === 'filesUnavailable';
    return !needsNode || this.#downUntil.has(nodeId);
  }

  async #update(element: Element): Promise<void> {
    const { id, state, finishedAt, nodeId, skipped: isSkipped = false } = element;
    const entry = { id, state, finishedAt, nodeId, isSkipped };
    // The entry gets its place now, so that messages name the elements in the order of the job.
    this.#setEntry({ ...entry, status: 'unfinished' });
    this.#fileErrors.delete(id);

    const outcome = await this.#save(element).catch((error: unknown) => {
      const code = error instanceof QuorateError ? error.code : null;
      if (code === 'filesGone' || code === 'taskNotFound') return 'gone' as const;
      if (code !== 'filesUnavailable') throw error;
      this.#noteDown(nodeId);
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
    const found = await compareElement(this.#client, this.#folder, element);
    if (typeof found !== 'string') return this.#fetch(element, found);

    if (isThere(found) && element.state !== 'succeeded')
      await this.#addFilesOfFailure(element, join(this.#folder.path, FAILED, element.name));
    return found;
  }

  async #fetch(element: Element, task: TaskView): Promise<Status | Fetched> {
    const hasSucceeded = task.state === 'succeeded';
    const needsNode = hasSucceeded && task.result?.files !== undefined;
    if (needsNode && this.#downUntil.has(task.nodeId)) return 'unavailable';

    const path = hasSucceeded ? element.name : `${FAILED}/${element.name}`;
    const partial = this.#folder.createPartial();
    try {
      const record = await writeElement(this.#client, element, task, partial, this.#signal);
      if (!hasSucceeded) await this.#addFilesOfFailure(element, partial);
      return { partial, path, record };
    } catch (error) {
      removeFolder(partial);
      throw error;
    }
  }

  /** The log of a failure is useful without its files, which a later round or command can add. */
  async #addFilesOfFailure({ id, joined, nodeId }: Element, directory: string): Promise<void> {
    const target = join(directory, FILES_FOLDER);
    if (readRecordIn(directory)?.files === undefined || existsSync(target)) return;

    if (this.#downUntil.has(nodeId)) {
      const error = new QuorateError('filesUnavailable', `node ${nodeId} does not respond`);
      return void this.#fileErrors.set(id, error);
    }
    try {
      await this.#client.saveFiles(joined ?? id, target, {
        allowFailed: true,
        signal: this.#signal,
      });
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      if (error.code === 'filesUnavailable') this.#noteDown(nodeId);
      // Another command may have been faster.
      if (!existsSync(target)) this.#fileErrors.set(id, error);
    }
  }

  #noteDown(nodeId: string | null): void {
    this.#downUntil.set(nodeId, systemClock.nowMs() + DOWN_MS);
  }

  async #placeBatch(): Promise<void> {
    const batch = this.#batch.splice(0);
    if (batch.length > 0) await this.#folder.flush();
    for (const fetched of batch)
      this.#setEntry({ ...fetched.entry, status: placeElement(this.#folder, fetched) });
  }

  /** See `reportOutput`. */
  report(jobId: string, asLog: boolean): Promise<number> {
    reportMissingFiles(this.#fileErrors);
    return reportOutput(this.#client, this.#folder, [...this.#entries.values()], jobId, asLog);
  }
}
