import type { StoppedError } from '../executors/errors.ts';
import type { StopReason } from '../executors/executor.ts';
import type { Call, RunEnd } from './calls.ts';
import type { EntryWriter } from './entry-writer.ts';

/** What all the parts of a run share. */
export interface SharedRun {
  readonly phase: Phase;
  readonly writer: EntryWriter;
  /** The calls that have no answer yet, by key. The run adds calls, and `Answers` removes them. */
  readonly open: Map<string, Call>;
  /** Asks the run for another turn. */
  schedule(): void;
  abort(error: unknown): void;
}

/** How the handler has ended. `continued` means that it has called `continueAsNew`. */
type HandlerResult = RunEnd | { readonly type: 'continued' };

type Stage =
  | { readonly name: 'running' }
  | { readonly name: 'finishing'; readonly handlerEnd: HandlerResult }
  | { readonly name: 'aborting'; readonly end: RunEnd }
  | EndedStage;

interface EndedStage {
  readonly name: 'suspending' | 'suspended' | 'ended';
  readonly isAborted: boolean;
}

const isEnded = (stage: Stage): stage is EndedStage => 'isAborted' in stage;

/** The worker's request to end the attempt. */
export interface Stop {
  readonly reason: StopReason;
  /** The stop is a timeout that costs each running step a try, but does not use up an attempt. */
  readonly isTimeoutInStep: boolean;
}

/**
 * How far a run, which is one execution of a handler, has come on the way to its end:
 *
 *   running      the handler makes calls, and gets answers
 *   finishing    the handler has ended, and the steps that it has called run to their end
 *   aborting     the attempt cannot go on, and only waits for running steps and writes
 *   suspending   the run has ended in this turn of the event loop, because the handler only waits
 *   suspended    the same in later turns. If the handler goes on after all, its task is resumed
 *   ended        the run has ended in any other way, or its task has been resumed
 *
 * A run returns to an earlier phase only if another attempt continues it after a suspension. Only
 * its first finish and its first abort count, and an abort overrides a finish.
 */
export class Phase {
  /**
   * The error that cancelled calls throw, once the handler has reached the cancel in its history.
   */
  cancel: StoppedError | null = null;
  /** The first stop. Like a cancel it can come in any phase, and the handler may still finish. */
  stop: Stop | null = null;
  #stage: Stage = { name: 'running' };

  get name(): Stage['name'] {
    return this.#stage.name;
  }

  get isRunning(): boolean {
    return this.#stage.name === 'running';
  }

  /** Whether the handler has reached a cancel in its history. */
  get isCancelled(): boolean {
    return this.cancel !== null;
  }

  /** Whether a cancel or a stop may have made the handler, or a step, return early. */
  get isCutShort(): boolean {
    return this.isCancelled || this.stop !== null;
  }

  /** Whether the worker has been told how the run has ended. */
  get hasEnded(): boolean {
    return isEnded(this.#stage);
  }

  /** Whether something has aborted the run, before or after its end. */
  get isAborted(): boolean {
    const stage = this.#stage;
    return isEnded(stage) ? stage.isAborted : stage.name === 'aborting';
  }

  /** How the handler has ended while the run is `finishing`, and otherwise null. */
  get handlerEnd(): HandlerResult | null {
    return this.#stage.name === 'finishing' ? this.#stage.handlerEnd : null;
  }

  /** How the run will end while it is `aborting`, and otherwise null. */
  get abortion(): RunEnd | null {
    return this.#stage.name === 'aborting' ? this.#stage.end : null;
  }

  finish(handlerEnd: HandlerResult): void {
    if (this.isRunning) this.#stage = { name: 'finishing', handlerEnd };
  }

  /** Like `finish`, but the run ends in this way even if the handler has ended already. */
  replaceEnd(end: RunEnd): void {
    if (this.isRunning || this.handlerEnd !== null)
      this.#stage = { name: 'finishing', handlerEnd: end };
  }

  abort(end: RunEnd): void {
    const stage = this.#stage;
    if (isEnded(stage)) this.#stage = { ...stage, isAborted: true };
    else if (stage.name !== 'aborting') this.#stage = { name: 'aborting', end };
  }

  /** Whether the handler only waits, and nothing has happened to the run since its suspension. */
  get isSuspended(): boolean {
    const { name } = this.#stage;
    return (name === 'suspending' || name === 'suspended') && !this.isAborted && this.stop === null;
  }

  reopen(): void {
    this.#stage = { name: 'running' };
  }

  /** Ends the run, or moves a run that has ended on to a later phase. */
  end(name: 'suspending' | 'suspended' | 'ended'): void {
    this.#stage = { name, isAborted: this.isAborted };
  }
}
