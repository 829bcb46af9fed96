/*
 * An irreversible step runs alone. Suppose that a handler awaits `Promise.all([ship, charge])`. If
 * both ran at once, timing would decide whether the parcel leaves although the card is declined, and
 * whether a later failure refunds the charge. So an irreversible step, here called a *solo*, goes
 * through these stages:
 *
 *   waiting    Other steps are open, and may lead to further steps. All of those come first. If the
 *              handler throws in this stage, the solo never starts.
 *   clearing   An earlier solo has failed, and may have had its effect, so its `undo` runs now.
 *   started    The solo has an `irreversible` entry, and keeps its turn through backoffs and replays.
 *
 * In the last two stages, the steps and children that the handler calls wait for the solo. A started
 * solo lets the steps pass that have nothing to undo, such as an alarm about a late parcel. Sleeps
 * and signals have no effects, so they neither wait nor are waited for. Children can run for days,
 * and undo themselves, so a solo is refused while they run.
 *
 * The handler may also catch the declined card around the whole `Promise.all`. That looks just like a
 * caught failure of an unimportant mail, until the handler returns without awaiting the solo. So after
 * any failure of a step, a solo that has had to wait is *in doubt*, and a return drops it too.
 *
 * - At most one failed solo has an open `undo`, and no step with an `undo` overlaps with a solo.
 * - Tasks that began before cluster version 12 have no solos (model/steps/task-rules.ts).
 */
import type { Timer } from '../../shared/clock.ts';
import { codedError } from '../executors/errors.ts';
import { type Call, type StepsHost, toEntry, toShownName } from './calls.ts';
import type { SharedRun } from './phase.ts';
import { ReachWait, setTimerWithinAttempt } from './reach-wait.ts';
import { type Replay, toKey } from './replay.ts';
import type { Answers } from './settle-calls.ts';
import type { Bodies } from './step-bodies.ts';
import type { Undos } from './undos.ts';
import type { UnansweredSteps } from './unsettled-calls.ts';

/** An `undo` that takes longer may be waiting for a lock that the handler holds around the solo. */
const MAX_CLEARING_MS = 5000;
/** The time for a `catch` to report its error outside a step, before a solo in doubt starts. */
const CATCH_MS = 1000;
/** A deadlock looks like a slow step, so after this time the run only reports who waits for whom. */
const STALL_MS = 30_000;

/** What the solos need of their run. */
interface Run extends SharedRun {
  readonly answers: Answers;
  readonly bodies: Bodies;
  readonly undos: Undos;
  readonly unanswered: UnansweredSteps;
  readonly calledNames: ReadonlySet<string>;
}

export class Solos {
  /** Whether the run has rejected the handler's steps, and only finishes an `undo`. */
  hasUnwound = false;
  readonly #host: StepsHost;
  readonly #replay: Replay;
  readonly #run: Run;
  readonly #reachWait: ReachWait;
  readonly #catchWait: ReachWait;
  /** How many failures of steps the handler has had time to react to. */
  #awaitedFailures = 0;
  #stallTimer: Timer | null = null;
  /** The handler's `seen` when a stall was last reported. */
  #stalledAt: number | null = null;
  /** In the order of their calls. */
  readonly #waiting = new Set<Call>();
  /** The solos that will never start, because the handler has ended while they were waiting. */
  readonly #dropped = new Set<Call>();
  /** The step that has the turn: a solo that has started, or the `undo` that clears the way. */
  #current: Call | null = null;
  #clearingTimer: Timer | null = null;
  /** The calls of `runChildren` that wait for a solo, with the functions that start the children. */
  readonly #heldChildren = new Map<Call, () => void>();
  /** The result of `#listUnreached`, or null before its first call. */
  #unreached: string[] | null = null;

  constructor(host: StepsHost, replay: Replay, run: Run) {
    this.#host = host;
    this.#replay = replay;
    this.#run = run;
    this.#reachWait = new ReachWait(host, run.schedule);
    const onCatchOver = (): void => {
      this.#awaitedFailures = run.answers.failureCount;
      run.schedule();
    };
    this.#catchWait = new ReachWait(host, onCatchOver, CATCH_MS);
  }

  get hasWaiting(): boolean {
    return this.#waiting.size > 0;
  }

  /** Whether a solo waits for a timer. No entry would wake the task if it were suspended now. */
  get keepsSlot(): boolean {
    return this.#reachWait.isWaiting || this.#catchWait.isWaiting;
  }

  /** Whether a step that is due must not run now. */
  holds(call: Call): boolean {
    // A solo that has started may itself wait for the cancel that this step delays.
    if (call.delaysCancel || call === this.#current) return false;
    if (this.#current === null) return this.#waiting.has(call);

    const isClearing = !this.#current.runsAlone;
    return isClearing || call.undo !== undefined || call.runsAlone === true;
  }

  isDropped(call: Call): boolean {
    return this.#dropped.has(call);
  }

  /** The handler has called a step or wait, which is now open. */
  onCall(call: Call): void {
    // A run that undoes its task starts none of the handler's steps.
    if (!call.runsAlone || this.#replay.isUndoRun) return;
    if (this.#replay.calls.get(call.key)?.outcome) return;

    if (this.#current === null && this.#replay.irreversibleStarts.has(call.name))
      this.#current = call;
    else this.#waiting.add(call);
  }

  /** Calls `start` as soon as no solo is in the way. */
  admitChildren(call: Call, start: () => void): void {
    if (this.#current === null) start();
    else this.#heldChildren.set(call, start);
  }

  onHandlerError(): void {
    for (const call of this.#waiting) this.#dropped.add(call);
    this.#waiting.clear();
  }

  /** Gives the next solo its turn. Call this when the handler has all its answers. */
  advance(): void {
    const { open, phase } = this.#run;
    this.#watchForStall();
    if (this.#current !== null && !this.#hasEnded(this.#current)) return;
    this.#current = null;
    this.#clearingTimer?.cancel();
    if (phase.stop !== null) return;

    for (const call of this.#waiting) {
      const hasHandlerEnded = phase.handlerEnd !== null || call.isAbandoned;
      // A cancel rejects the solos that have not started.
      if (!open.has(call.key)) this.#waiting.delete(call);
      else if (hasHandlerEnded && this.#isInDoubt(call)) this.#dropAfterReturn(call);
    }

    const [next] = this.#waiting;
    if (next !== undefined) {
      this.#tryStart(next);
      return;
    }

    this.#reachWait.stop();
    this.#catchWait.stop();
    if (phase.isRunning) for (const start of this.#heldChildren.values()) start();
    this.#heldChildren.clear();
  }

  onRunEnd(): void {
    this.#reachWait.stop();
    this.#catchWait.stop();
    this.#clearingTimer?.cancel();
    this.#stallTimer?.cancel();
  }

  #isInDoubt(solo: Call): boolean {
    const { failureCount, seen } = this.#run.answers;
    return failureCount > 0 && solo.seen < seen;
  }

  #dropAfterReturn(solo: Call): void {
    this.#waiting.delete(solo);
    this.#dropped.add(solo);
    this.#host.warn(
      `the irreversible step '${solo.name}' was not begun, because another step has failed, and the handler has ended without awaiting '${solo.name}'`,
    );
  }

  #watchForStall(): void {
    this.#stallTimer?.cancel();
    if (this.#current === null && !this.hasWaiting) return;
    this.#stallTimer = this.#host.clock.after(STALL_MS, () => this.#reportStall());
  }

  #reportStall(): void {
    const { open, bodies, answers, writer } = this.#run;
    const running = bodies.running
      .values()
      .find((call) => !this.#current || call === this.#current);
    const held = open.values().find((call) => call.kind === 'step' && this.holds(call));
    if (running === undefined || held === undefined || this.#stalledAt === answers.seen) return;
    this.#stalledAt = answers.seen;

    const [waiter, awaited] = [held, running].map(toShownName);
    const warning = `step '${waiter}' waits for step '${awaited}', because an irreversible step runs alone. If '${awaited}' awaits '${waiter}', or a lock around it, the task will hang: call one step after the other`;
    this.#host.warn(warning);
    writer.append(held, { ...toEntry({ type: 'stalled' }), error: warning });
  }

  #hasEnded(call: Call): boolean {
    const { open, bodies } = this.#run;
    return !open.has(call.key) || (!bodies.isRunning && bodies.isGivenUp(call));
  }

  #tryStart(solo: Call): void {
    const { open, answers, undos, abort } = this.#run;
    const others = [...open.values()].filter(
      (call) => !call.runsAlone && !this.#heldChildren.has(call),
    );
    const children = others.find(({ kind }) => kind === 'children');
    if (children !== undefined) {
      abort(toChildrenError(solo, children));
      return;
    }

    const hasOtherSteps = others.some(({ kind }) => kind === 'step');
    const unreached = this.#listUnreached();
    const waitsForReplay = !hasOtherSteps && unreached.length > 0 && !this.#reachWait.isOver;
    if (waitsForReplay) this.#reachWait.start();
    else this.#reachWait.stop();

    const isNext = !hasOtherSteps && !waitsForReplay;
    const waitsForCatch =
      isNext && this.#isInDoubt(solo) && this.#awaitedFailures < answers.failureCount;
    if (waitsForCatch) this.#catchWait.start();
    else this.#catchWait.stop();
    if (!isNext || waitsForCatch) return;

    // A deploy may have removed the unreached steps, but it must not remove one that has an `undo`.
    const missing = unreached.find((name) => this.#replay.undoable.has(name));
    const failed = undos.findFailedIrreversible(solo);
    if (missing !== undefined) {
      abort(undos.toUnreachedError(missing));
    } else if (failed !== null) {
      this.#clear(failed, solo);
    } else {
      this.#waiting.delete(solo);
      this.#current = solo;
    }
  }

  /**
   * The steps and children that an earlier run has begun without success, and that this run has not
   * called. A busy limiter may be holding up such a call, whose failure would stop the solo.
   */
  #listUnreached(): string[] {
    const { calls, undoable, restartIndex } = this.#replay;
    const mayFail = (name: string): boolean => {
      const outcome = calls.get(toKey(name))?.outcome;
      if (!outcome) return true;
      // A handler that has restarted from a checkpoint skips the earlier work on purpose.
      const { entry, index } = outcome;
      return index >= restartIndex && (entry.kind === 'failure' || entry.code !== undefined);
    };
    const listStored = (): string[] => {
      const work = [...calls.values()].filter(({ kind }) => kind === 'step' || kind === 'children');
      return [...work.map(({ name }) => name), ...undoable.keys()].filter(mayFail);
    };

    this.#unreached ??= listStored();
    this.#unreached = this.#unreached.filter((name) => !this.#run.calledNames.has(name));
    return this.#unreached;
  }

  #clear(failed: string, solo: Call): void {
    const undo = this.#run.undos.undoBefore(failed, solo);
    if (undo === null) return;
    this.#current = undo;
    this.#clearingTimer = setTimerWithinAttempt(this.#host, MAX_CLEARING_MS, () =>
      this.#unwind(undo),
    );
  }

  /**
   * Rejects the handler's steps as a suspension would, so that the locks around them are released.
   * The run ends when the `undo` has ended, and the task is then due for its next run at once.
   */
  #unwind(undo: Call): void {
    const { open, phase, bodies, unanswered, schedule } = this.#run;
    if (phase.isAborted || !open.has(undo.key)) return;

    const steps = [...open.values()].filter((call) => call.kind === 'step' && call !== undo);
    for (const call of steps) {
      open.delete(call.key);
      bodies.due.delete(call);
    }

    const waits = `the step '${undo.name}'`;
    this.hasUnwound = true;
    phase.replaceEnd({ type: 'suspended', request: { length: 0 }, waits });
    unanswered.reject(steps, `the task waits for ${waits}`);
    schedule();
  }
}

/** The code `invalidStep` lets the task fail without being undone, so that a retry can continue it. */
const toChildrenError = (solo: Call, children: Call): Error =>
  codedError(
    'invalidStep',
    `step '${solo.name}' was not begun, because it is irreversible, and the children '${children.name}' are still running. Await runChildren before the step, or call it afterwards. Then retry the task`,
  );
