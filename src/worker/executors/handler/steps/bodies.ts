import { isPostponement } from '../../errors.js';
import { formatStopReason } from '../../executor.js';
import type { SecretMask } from '../../mask.js';
import { Backoffs } from './backoffs.js';
import {
  type Call,
  type Scope,
  type StepsHost,
  scopes,
  toEngineError,
  toEntry,
  toInterruption,
} from './calls.js';
import { CancelWatch } from './cancel-watch.js';
import type { NewEntry } from './history.js';
import { HAS_PARTS, type Note, type Replay } from './replay.js';
import { checkStored, encodeJson } from './requests.js';
import { describeFailedTry } from './retries.js';
import { splitValue } from './stored-values.js';
import type { StreamWriter } from './stream-writer.js';

/** What the bodies need of their run. */
interface Run {
  readonly open: ReadonlyMap<string, Call>;
  readonly stream: StreamWriter;
  /** Whether the run was stopped or aborted. */
  isEnding(): boolean;
  isCancelled(): boolean;
  hasUnstoredNotes(): boolean;
  append(call: Call, fields: Omit<NewEntry, 'name'>): void;
  note(note: Note, name: string): void;
  abort(error: unknown): void;
  /** A body has ended, or a retry may begin. */
  onChange(): void;
}

type Step = NonNullable<Call['step']>;

/** Runs the bodies of one run's steps, and appends their outcomes. */
export class Bodies {
  /** The steps whose body is due. */
  readonly due = new Set<Call>();
  /**
   * Whether every body that has begun also has an outcome. This is `unknown` until a body has begun
   * in this run, because a body of an earlier attempt may lack its outcome.
   */
  outcomes: 'unknown' | 'complete' | 'incomplete' = 'unknown';
  readonly backoffs: Backoffs;
  readonly cancelWatch = new CancelWatch();
  readonly #host: StepsHost;
  readonly #replay: Replay;
  readonly #mask: SecretMask;
  readonly #run: Run;
  /** The at-most-once steps whose start this run has noted, and whose body has not begun. */
  readonly #starting = new Set<Call>();
  readonly #running = new Set<Call>();
  #requestedBegin = -1;
  /** Whether a step has used a part of the current timeout, and has finished. */
  #hasFinishedStep = false;
  #isWorkerClosing = false;

  constructor(host: StepsHost, replay: Replay, mask: SecretMask, run: Run) {
    this.#host = host;
    this.#replay = replay;
    this.#mask = mask;
    this.#run = run;
    this.backoffs = new Backoffs(host, replay, run.onChange);
    host.port.watchClosing(() => {
      this.#isWorkerClosing = true;
    });
  }

  get isRunning(): boolean {
    return this.#running.size > 0;
  }

  /** Whether no body runs, and a step waits to be retried in this run. */
  get isInBackoff(): boolean {
    return !this.isRunning && this.backoffs.keepsSlot;
  }

  /** Whether a step is due whose last retry is left to another worker. */
  get leavesRetry(): boolean {
    return this.#isWorkerClosing && [...this.due].some((call) => this.#isLeftToOthers(call));
  }

  /**
   * What a step needs may be shutting down together with its worker, such as a proxy in the same
   * pod. The last retry would then fail the step for good, although another worker could finish it.
   */
  #isLeftToOthers(call: Call): boolean {
    if (!this.#isWorkerClosing || this.#replay.timedOut.has(call.name)) return false;
    const { attempt, policy } = this.#getTry(call);
    return attempt > 1 && attempt >= policy.maxAttempts;
  }

  #hasBegun({ step, isCancellable }: Call): boolean {
    return this.#replay.hasBegun(step?.beginsAt ?? 0, isCancellable);
  }

  /**
   * For a run that times out now: the names of the steps that lose a try. Returns null if the
   * timeout is outside the steps, and so uses an attempt of the task.
   */
  listTimedOut(isWriting: boolean): string[] | null {
    const isBetweenSteps = isWriting || [...this.#run.open.values()].some(({ step }) => step);
    if (!this.isRunning)
      return this.isInBackoff || (this.#hasFinishedStep && isBetweenSteps) ? [] : null;
    // A step with a single try is never repeated, even if other steps have used up its time.
    return [...this.#running]
      .filter(({ step }) => !this.#hasFinishedStep || step?.policy.maxAttempts === 1)
      .map(({ name }) => name);
  }

  /**
   * Returns the due steps that the cancel at `index` rejects.
   *
   * The first run that gets the cancel notes which steps are open. Suppose that another step is
   * waiting for a lock at that moment, and so has not been called. In a replay, that step may be
   * called before the cancel. It must be rejected, or it would run after the work was undone.
   */
  onCancel(index: number): Call[] {
    const noted = this.#replay.openAtCancel.get(index);
    if (noted === undefined) {
      const steps = [...this.#run.open.values()].flatMap(({ step, name }) => (step ? name : []));
      this.#run.note({ type: 'openAtCancel', index, steps }, 'openAtCancel');
    }

    return [...this.due].filter(
      (call) => call.isCancellable && (!this.#hasBegun(call) || noted?.has(call.name) === false),
    );
  }

  /** For the end of a run: notes which at-most-once steps have not started after all. */
  withdrawStarts(): void {
    for (const { name } of this.#starting) this.#run.note({ type: 'notStarted' }, name);
    this.#starting.clear();
  }

  /**
   * Starts the bodies that are due. A body must wait until its `begin` entry is stored. It also
   * waits for all notes, because they record what may have led the handler to call the step.
   */
  start(isCancelDelayed: boolean): void {
    for (const call of this.due) {
      const step = call.step as Step;
      if (this.#run.isEnding()) return;
      if ((isCancelDelayed && call.isCancellable) || this.#isLeftToOthers(call)) continue;

      if (!this.#hasBegun(call)) {
        if (this.#requestedBegin >= step.beginsAt) continue;
        this.#requestedBegin = step.beginsAt;
        this.#run.append(call, { kind: 'begin', seen: step.beginsAt });
        continue;
      }

      if (!this.backoffs.admit(call)) continue;
      const needsNote = step.policy.isAtMostOnce && !this.#starting.has(call);
      const wasInterrupted = needsNote && this.#replay.started.has(call.name);

      if (wasInterrupted || this.#replay.timedOut.has(call.name)) {
        this.due.delete(call);
        const error = wasInterrupted ? toInterruption(call) : this.#toTimeout(call);
        this.#run.append(call, this.#describeFailedTry(call, error));
      } else if (needsNote) {
        this.#starting.add(call);
        this.#run.note({ type: 'started' }, call.name);
      } else if (!this.#run.hasUnstoredNotes()) {
        this.due.delete(call);
        this.#starting.delete(call);
        void step.context.runInAsyncScope(() => this.#runBody(call, step));
      }
    }
  }

  #toTimeout({ name }: Call): Error {
    const message = `step '${name}' ${formatStopReason('timeout', this.#host.assignment.timeout)}`;
    return Object.assign(new Error(message), { name: 'TimeoutError', code: 'timedOut' });
  }

  #getTry({ name, key, step, isCancellable }: Call) {
    const { assignment } = this.#host;
    return {
      policy: (step as Step).policy,
      idempotencyKey: `${assignment.stepKey ?? assignment.taskId}/${name}`,
      attempt: (this.#replay.calls.get(key)?.tries ?? 0) + 1,
      isCancelled: isCancellable && this.#run.isCancelled(),
    };
  }

  async #runBody(call: Call, { body, policy }: Step): Promise<void> {
    const host = this.#host;
    const { cancelWatch } = this;
    const { idempotencyKey, attempt } = this.#getTry(call);
    const scope: Scope = { owner: host, step: call.name, isRefused: false };
    const startedAt = host.clock.nowMs();
    const getElapsedMs = (): number => Math.round(host.clock.nowMs() - startedAt);

    if (this.backoffs.onTry(call)) this.#hasFinishedStep = false;
    this.#running.add(call);
    cancelWatch.onBodyStart(scope);
    if (this.outcomes === 'unknown') this.outcomes = 'complete';

    const stream = this.#run.stream.beginTry(call.name);
    try {
      const value = await scopes.run(scope, body, {
        idempotencyKey,
        attempt,
        emit: stream.emit,
        get signal() {
          if (call.isCancellable) cancelWatch.onSignalTaken(scope);
          return host.getSignal(call.isCancellable);
        },
      });
      stream.end();

      if (scope.isRefused || host.hasNoticedStop()) this.outcomes = 'incomplete';
      else this.#storeValue(call, value, attempt, getElapsedMs(), scope);
    } catch (error) {
      stream.end();
      if (this.#run.isEnding()) this.outcomes = 'incomplete';
      // If nothing else is open the task itself is postponed, so polling adds nothing to its history.
      else if (
        isPostponement(error) &&
        !policy.isAtMostOnce &&
        this.#run.open.size === 1 &&
        this.#replay.cancelIndex === null
      )
        this.#run.abort(error);
      else {
        const entry = this.#describeFailedTry(call, error);
        if (entry.kind === 'failure') this.#hasFinishedStep = true;
        this.#run.append(call, { ...entry, elapsedMs: getElapsedMs() });
      }
    } finally {
      scope.owner = null;
      cancelWatch.onBodyEnd(scope);
      this.#running.delete(call);
      this.#run.onChange();
    }
  }

  #describeFailedTry(call: Call, error: unknown): Omit<NewEntry, 'name'> {
    return this.backoffs.addTotal(call, describeFailedTry(this.#getTry(call), error, this.#mask));
  }

  #storeValue(call: Call, value: unknown, tries: number, elapsedMs: number, scope: Scope): void {
    try {
      const { json, parts } = splitValue(call.name, value, this.#mask);
      const payload = encodeJson(call.name, json, this.#mask);
      if (parts.length > 0) {
        const note = toEntry({ type: 'parts', parts });
        checkStored(call.name, note.payload, this.#mask);
        this.#run.append(call, note);
      }

      this.#run.append(call, {
        kind: 'step',
        tries,
        ...(elapsedMs > 0 && { elapsedMs }),
        ...(parts.length > 0 && { fingerprint: HAS_PARTS }),
        ...(scope.wasAborted && { wasAborted: true }),
        payload,
      });
      this.#hasFinishedStep = true;
    } catch (error) {
      this.#run.abort(toEngineError(call.name, error));
    }
  }
}
