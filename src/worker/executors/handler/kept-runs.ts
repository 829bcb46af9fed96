/*
 * Spares a long handler its replays. Suppose that a handler has finished 5,000 steps, and now polls
 * once a second. A replay after each sleep would make the loop slower with every round. So the
 * worker *keeps* the suspended run, which is the pending call of the handler's function. If the
 * task's next attempt comes to this worker, that attempt *continues* the run: it tells the run which
 * waits have ended, and the function goes on after its `await`.
 *
 * The cluster sees no difference. The first attempt ends in a suspension and frees its slot, and the
 * next attempt is assigned like any other, with a new epoch, timeout and log.
 *
 * A handler must see no difference either, so a run is continued only if all of this is true:
 *
 * 1. The run only waited, and nothing has happened to it since (steps/run-loop.ts).
 * 2. The handler holds nothing that belongs to one attempt, such as its `epoch` (run.ts).
 * 3. The leader says that the attempt which kept the run was the task's previous attempt. Epochs are
 *    never reused, so no other worker, no other task with that id and no restore came in between.
 * 4. The history has only gained the ends of waits. A cancel or a retry adds other entries.
 * 5. Everything else that the handler was given is unchanged, such as its priority and its secrets.
 * 6. Nobody has listened to its signal at the suspension, or has used the signal since (hand-over.ts).
 *    A suspension must close what a step has opened with that signal, and only a replay would open
 *    it again in `socket ??= connect({ signal })`. The listener that `fetch` leaves looks the same.
 * 7. The handler was called at most a minute ago. A replay empties its variables, on which
 *    `token ??= await logIn()` relies for a token that has not expired.
 *
 * In every other case the handler is replayed, which is always right. So a run is kept only weakly:
 * it stays for as long as it would have stayed as garbage, and it has no timer.
 *
 * Without kept runs, a sleep after 1,000 steps takes twice as long (bench/wakes.ts).
 */
import { isDeepStrictEqual } from 'node:util';
import { type HistoryEntry, isLongHistory } from '../../../model/steps/history.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { AttemptResources } from '../../resources/attempt-resources.ts';
import type { HandlerRun } from './run.ts';

const MAX_AGE_MS = 60_000;

/** A run that an attempt may continue, and the entries that the run lacks. */
interface Continuation {
  readonly run: HandlerRun;
  readonly ends: readonly HistoryEntry[];
}

type Reference = Pick<WeakRef<HandlerRun>, 'deref'>;

/** The suspended runs of one executor. */
export class KeptRuns {
  readonly #byTaskId = new Map<string, Reference>();
  readonly #refer: (run: HandlerRun) => Reference;
  readonly #collected = new FinalizationRegistry<string>((taskId) => {
    // The task may have another run by now.
    if (this.#byTaskId.get(taskId)?.deref() === undefined) this.#byTaskId.delete(taskId);
  });

  /** A simulation has its own `refer`, because the garbage collector must not decide its course. */
  constructor(refer = (run: HandlerRun): Reference => new WeakRef(run)) {
    this.#refer = refer;
  }

  /** Called when the run has been suspended. Returns whether the run is kept. */
  keep(run: HandlerRun): boolean {
    if (!isLongHistory(run.suspendedLength ?? 0)) return false;

    const reference = this.#refer(run);
    this.#byTaskId.set(run.taskId, reference);
    this.#collected.register(run, run.taskId, reference);
    return true;
  }

  /** Forgets the task's run. Returns the run if the attempt with this assignment may continue it. */
  take(assignment: Assignment, resources: AttemptResources, now: number): Continuation | null {
    const reference = this.#byTaskId.get(assignment.taskId);
    if (reference === undefined) return null;
    this.#byTaskId.delete(assignment.taskId);
    this.#collected.unregister(reference);

    const run = reference.deref();
    if (run === undefined || now - run.startedAt > MAX_AGE_MS) return null;

    const ends = findNewEnds(run, assignment);
    if (ends === null) return null;

    const before = listGiven(run.attempt.assignment, run.attempt.resources);
    return isDeepStrictEqual(before, listGiven(assignment, resources)) ? { run, ends } : null;
  }
}

/** Returns null unless the assignment directly follows the run, and has all that the run lacks. */
function findNewEnds(
  { epoch, suspendedLength }: HandlerRun,
  { continues, history }: Assignment,
): readonly HistoryEntry[] | null {
  if (suspendedLength === null || history === undefined || continues?.epoch !== epoch) return null;

  const { ends } = continues;
  const newCount = history.length - suspendedLength;
  return newCount >= 0 && newCount <= ends.length ? ends.slice(ends.length - newCount) : null;
}

/**
 * What must be equal in two attempts of one run. This names the fields that may differ, so that a
 * field which is added later leads to a replay instead of an outdated value.
 */
function listGiven(assignment: Assignment, resources: AttemptResources): readonly object[] {
  const { epoch, history, continues, streamLength, prefetched, ...ofTask } = assignment;
  const { lease, serviceMask, ...granted } = resources;
  return [ofTask, granted, serviceMask?.maskedTexts ?? []];
}
