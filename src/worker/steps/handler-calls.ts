/*
 * Takes a handler's calls of steps, sleeps, signals and children, for one run (steps.ts). Each call is
 * checked, matched with the history by its name, and added to the run's open calls. A new wait is
 * appended to the history at once, while a new step only becomes due (step-bodies.ts).
 */

import { AsyncResource } from 'node:async_hooks';
import { checkOptions } from '../../client/check-options.ts';
import { MAX_STEPS } from '../../model/steps/history.ts';
import { hasTaskRule } from '../../model/steps/task-rules.ts';
import type { Duration } from '../../model/text/durations.ts';
import type {
  ChildrenOptions,
  ChildTask,
  HandlerContext,
  StepContext,
  StepOptions,
} from '../../protocol/handlers.ts';
import { codedError } from '../executors/errors.ts';
import type { SecretMask } from '../executors/secret-mask.ts';
import { type Call, createAnswer, forever, type Scope, type StepsHost, toEntry } from './calls.ts';
import type { Checkpoints } from './checkpoints.ts';
import { readFailedChildren, toFailuresStep } from './failed-children.ts';
import { createMixedEmitError, type HandlerStream } from './handler-stream.ts';
import type { SharedRun } from './phase.ts';
import type { RenamedSteps } from './renamed-steps.ts';
import { type CallKind, type Replay, toKey } from './replay.ts';
import {
  checkBoolean,
  checkName,
  encodeChildren,
  fingerprintChildren,
  toDelay,
  toUndoName,
} from './requests.ts';
import { toRetryPolicy } from './retries.ts';
import type { Answers } from './settle-calls.ts';
import type { Solos } from './solo-steps.ts';
import type { Undos } from './undos.ts';
import type { UnansweredSteps } from './unsettled-calls.ts';

type RunChildrenOptions = ChildrenOptions & { readonly results?: boolean };
type CallOptions = Pick<Call, 'undo'> & Pick<StepOptions, 'irreversible'>;

/** What the calls need of their run. */
interface Run extends SharedRun {
  readonly answers: Answers;
  readonly checkpoints: Checkpoints;
  readonly handlerStream: HandlerStream;
  readonly renames: RenamedSteps | null;
  readonly solos: Solos;
  readonly unanswered: UnansweredSteps;
  readonly undos: Undos;
  readonly calledNames: Set<string>;
  /** Tells the run that the handler is active, before the call is checked. */
  onCall(): void;
  /** The body or `nonCancellable` block in which the calling code runs, or null. */
  getScope(): Scope | null;
  requireOutsideBody(name: string): void;
  /** Fails the task because of an invalid call, and returns the promise for that call. */
  refuse(name: string, error: unknown, leaveUnanswered: () => Promise<never>): Promise<never>;
}

export class HandlerCalls {
  /** How many steps and waits the handler has called in this run. */
  count = 0;
  readonly #host: StepsHost;
  readonly #replay: Replay;
  readonly #mask: SecretMask;
  readonly #run: Run;
  /** How often the handler has waited for each signal. */
  readonly #waitCounts = new Map<string, number>();

  constructor(host: StepsHost, replay: Replay, mask: SecretMask, run: Run) {
    this.#host = host;
    this.#replay = replay;
    this.#mask = mask;
    this.#run = run;
  }

  step(name: string, body: (context: StepContext) => unknown, options?: StepOptions) {
    return this.#call('step', name, options, (call) => {
      if (typeof body !== 'function') throw new TypeError('its body must be a function');
      const policy = toRetryPolicy(this.#host.assignment, options);
      const isIrreversible = checkBoolean('irreversible', options?.irreversible) ?? false;
      const { beginsAt } = this.#run.answers;
      call.step = { body, policy, isIrreversible, context: new AsyncResource('Step'), beginsAt };
      call.isAdded = checkBoolean('added', options?.added) ?? false;

      // A handler that has restarted from a checkpoint skips the earlier steps on purpose.
      if (this.#run.checkpoints.wasRead) this.#run.renames?.skipTo(this.#replay.restartIndex);
      this.#run.renames?.onStep(call);
    });
  }

  sleep(name: string, duration: Duration) {
    return this.#call('sleep', name, undefined, (call, isNew) => {
      if (isNew)
        this.#run.writer.append(call, { kind: 'sleep', delay: toDelay('sleep', duration) });
    });
  }

  waitForSignal(name: string, options: Parameters<HandlerContext['waitForSignal']>[1] = {}) {
    return this.#call('wait', name, undefined, (call, isNew) => {
      checkOptions('waitForSignal', options, { timeout: true, concurrent: true });
      if (isNew && !options.concurrent && this.#hasEarlierWait(name))
        throw codedError(
          'duplicateWait',
          `an earlier wait for the signal '${name}' is still open, and would take the next one. If it has lost a race against another signal, use one name for both, and tell them apart by their values. If it has lost against a sleep, use its timeout instead. Or await that same promise again`,
        );

      const limit = options.timeout !== undefined && { delay: toDelay('timeout', options.timeout) };
      this.#waitCounts.set(name, (this.#waitCounts.get(name) ?? 0) + 1);
      if (isNew) this.#run.writer.append(call, { kind: 'wait', ...limit });
    });
  }

  /** Whether a wait for this signal is still open from before the handler's most recent answer. */
  #hasEarlierWait(name: string): boolean {
    for (const call of this.#run.open.values()) {
      // The calls are in order, so this one and the rest were made after the most recent answer.
      if (call.seen === this.#run.answers.seen) break;
      const isCancelled = call.isCancellable && this.#run.phase.isCancelled;
      if (call.kind === 'wait' && call.name === name && !isCancelled) return true;
    }
    return false;
  }

  runChildren(name: string, tasks: readonly ChildTask[], options: RunChildrenOptions = {}) {
    return this.#call('children', name, options, (call, isNew) => {
      checkOptions('runChildren', options, { undo: true, results: true });
      call.omitsResults = checkBoolean('results', options.results) === false;
      if (!isNew) {
        if (fingerprintChildren(tasks) !== this.#replay.calls.get(call.key)?.fingerprint)
          throw codedError(
            'stepMismatch',
            `children '${name}' were started with other handlers or inputs, or in another order: compute their list in a step, or give new children a new name`,
          );
        return;
      }

      const children = encodeChildren(name, tasks, this.#mask, this.#host.assignment);
      const fingerprint = fingerprintChildren(tasks);
      const isEmptyList = fingerprint === undefined;
      this.#run.solos.admitChildren(call, () => {
        this.#run.undos.declare(call);
        if (isEmptyList) this.#run.writer.append(call, toEntry({ type: 'noChildren' }));
        else
          this.#run.writer.append(call, {
            kind: 'children',
            children,
            fingerprint,
            seen: call.seen,
          });
      });
    });
  }

  /**
   * Runs as a step, because a child can be retried later, and a replay must get the same answer.
   */
  getFailedChildren(name: string): Promise<unknown> {
    const stored = this.#replay.calls.get(toKey(name));
    if (stored?.kind !== 'children' || stored.outcome === null || this.#run.open.has(stored.key)) {
      const error = new TypeError('getFailedChildren: await runChildren with this name first');
      return this.#run.refuse(name, error, () => this.#run.unanswered.create());
    }

    // `ref` points to the entry that has started the children. An empty list has no such entry.
    const { ref } = stored.outcome.entry;
    const read = () => (ref === undefined ? [] : readFailedChildren(this.#host, ref));
    return this.step(toFailuresStep(name), read, { added: true });
  }

  /**
   * Handles a call of a step, a wait or children. `begin` checks the arguments and, if the call is
   * a new wait, appends its beginning to the history.
   */
  #call(
    kind: CallKind,
    name: string,
    options: CallOptions | undefined,
    begin: (call: Call, isNew: boolean) => void,
  ): Promise<unknown> {
    this.#run.onCall();
    const leaveUnanswered = () => (kind === 'step' ? this.#run.unanswered.create() : forever());
    const isInBody = this.#run.getScope()?.step != null;
    if (!this.#run.phase.isRunning && !isInBody) return leaveUnanswered();

    try {
      this.#admit(kind, name);
      if (options?.undo !== undefined) this.#admitUndo(name, options.undo);
      const occurrence = kind === 'wait' ? (this.#waitCounts.get(name) ?? 0) : null;
      const key = toKey(name, occurrence);
      const stored = this.#replay.calls.get(key);
      if (stored !== undefined && stored.kind !== kind)
        throw codedError(
          'stepMismatch',
          `'${name}' is stored as ${stored.kind}, and is now called as ${kind}: give it a new name`,
        );

      const call = this.#createCall(kind, name, key, options);

      // After a cancel, the history still answers the calls that it has stored as cancellable.
      const isNew = stored === undefined;
      const isCancelled = call.isCancellable && this.#run.phase.isCancelled;
      if (isCancelled && isNew && kind === 'step') this.#run.answers.onStepAfterCancel(call);
      const isNewWork = isNew && !(kind === 'step' && this.#replay.hadBegunAtCancel(name));
      if (isCancelled && (isNewWork || stored?.nonCancellable)) {
        this.#run.answers.rejectAsCancelled(call);
      } else {
        // Do not store a new wait after a stop. A handler that has noticed the stop may be on a
        // path that its next run will not take.
        const mayBeginWaits = this.#run.phase.stop === null && !this.#replay.isUndoRun;
        if (!isNew || kind === 'step' || mayBeginWaits) begin(call, isNew);
        this.#run.open.set(key, call);
        this.#run.answers.follow(call);
        this.#run.solos.onCall(call);
      }

      this.#run.undos.onCall(call);
      this.#run.schedule();
      return call.answer;
    } catch (error) {
      return this.#run.refuse(name, error, leaveUnanswered);
    }
  }

  #createCall(kind: CallKind, name: string, key: string, options?: CallOptions): Call {
    const isCancellable = this.#run.getScope() === null;
    const seen = this.#run.answers.seen;
    const call: Call = {
      kind,
      name,
      key,
      isCancellable,
      seen,
      undo: options?.undo,
      runsAlone:
        options?.irreversible === true && hasTaskRule(this.#host.assignment, 'irreversibleAlone'),
      step: null,
      ...createAnswer(),
    };
    // A wait can fail while the handler is awaiting a step, and only be awaited later. That must
    // not count as an unhandled rejection.
    if (kind !== 'step') call.answer.catch(() => {});
    return call;
  }

  /** Counts a call and reserves its name. Throws if the call is not allowed. */
  #admit(kind: CallKind, name: string): void {
    checkName(name, this.#mask, this.#host.assignment);
    this.#run.requireOutsideBody(name);
    if (this.#run.handlerStream.isUsed) throw createMixedEmitError();

    this.count += 1;
    if (this.count > MAX_STEPS)
      throw codedError(
        'checkpointsTooLarge',
        `'${name}' was not begun: a task has at most ${MAX_STEPS} steps and waits. Use children, or continueAsNew`,
      );

    if (kind !== 'wait') this.#reserveName(name);
  }

  #admitUndo(name: string, undo: unknown): void {
    if (typeof undo !== 'function') throw new TypeError('its undo must be a function');
    this.#reserveName(toUndoName(name));
  }

  #reserveName(name: string): void {
    if (this.#run.calledNames.has(name))
      throw codedError('duplicateStep', `the step name '${name}' is used twice: make it unique`);
    this.#run.calledNames.add(name);
  }
}
