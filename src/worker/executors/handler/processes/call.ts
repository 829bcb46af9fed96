/**
 * One call of a handler in a process. The call works for one attempt, or for all items of a batch.
 * These attempts are its *members* (attempt.ts). Messages name the call by the epoch of its first
 * member, and an item of a batch by its index.
 *
 * When all members have been stopped, these steps follow, for as long as the handler runs:
 *   1. The message `stop`.
 *   2. After the stop timeout, an interrupt, if the reason and the process allow one.
 *   3. The process is retired, and so killed. After an interrupt, that happens in any case.
 */
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import type { Clock, Timer } from '../../../../shared/clock.ts';
import type { Logger } from '../../../../shared/logger.ts';
import type { OutputStream } from '../../exec/launcher.ts';
import type { StopReason } from '../../executor.ts';
import { SecretMask } from '../../secret-mask.ts';
import type { BatchContext } from '../batches/batched.ts';
import { type Message, packValue, parseFailure, protocolError, unpackValue } from './messages.ts';
import {
  type HandlerProcess,
  IGNORED_STOP,
  KILL_WAIT_MS,
  type ProcessListener,
} from './process.ts';

/** A process has no steps, so it uses the same part of a context as a batch does. */
export type ProcessContext = BatchContext['items'][number];

/** The fields of a handler's context that are sent to the process. */
const CONTEXT_FIELDS = [
  ...['taskId', 'attempt', 'maxAttempts', 'queue', 'group', 'labels', 'headers', 'submittedAt'],
  ...['priority', 'devices', 'secrets', 'volumes', 'parameters', 'scheduledAt'],
  ...['arrayIndex', 'arraySize', 'workflowId', 'workflowMember'],
] as (keyof ProcessContext)[];

/**
 * The stop reasons for which a handler is interrupted with an exception. A deploy or a preemption
 * never interrupts: the task continues elsewhere, and a `finally` block could remove something that
 * the next attempt needs.
 */
const INTERRUPTING_REASONS: readonly StopReason[] = ['timeout', 'deadline', 'cancelled'];
/** How long an interrupted handler may clean up. */
const INTERRUPT_GRACE_MS = 1000;

export interface CallMember extends Pick<ProcessListener, 'onMessage' | 'onOutput'> {
  readonly assignment: Assignment;
  /** Whether the process has sent a request for this attempt that has not been answered yet. */
  readonly awaitsReply: boolean;
  onCallStarted(context: ProcessContext): void;
  /** The process will never see this attempt. */
  onCallMissed(reason: string): void;
  /** The process has stopped working on the call. */
  onCallEnded(): void;
  finishIfOutcomeKnown(): void;
}

export class ProcessCall implements ProcessListener {
  readonly #process: HandlerProcess;
  readonly #clock: Clock;
  readonly #logger: Logger;
  /** The attempts that have started, by epoch. Some may end before the call begins. */
  readonly #candidates = new Map<number, CallMember>();
  /** In the order of the inputs. Empty until the call begins. */
  #members: readonly CallMember[] = [];
  readonly #stopped = new Set<CallMember>();
  /** The result or the error of each item so far. Null unless the call is for a batch. */
  #itemResults: Map<CallMember, unknown> | null = null;
  /** Null before the process is given the call, and after it has stopped working on it. */
  #running: { resolve(value: unknown): void; reject(error: unknown): void } | null = null;
  #wasInterrupted = false;
  #hasSentStop = false;
  /** When the stop timeout ends, on the monotonic clock. Infinite until a stop is requested. */
  #graceEndsAt = Number.POSITIVE_INFINITY;
  /**
   * The timer for the current step of a stop. It is cancelled when the call ends, and waits for one
   * of these:
   *
   * - The stop timeout, to interrupt the handler or retire the process (`#stopProcess`).
   * - INTERRUPT_GRACE_MS, to retire the process after an interrupt (`#interrupt`).
   * - KILL_WAIT_MS, to finish the attempt even if the process is still there (`#finishLater`).
   */
  #stopTimer: Timer | null = null;

  constructor(
    process: HandlerProcess,
    { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
  ) {
    this.#process = process;
    this.#clock = clock;
    this.#logger = logger;
  }

  get wasInterrupted(): boolean {
    return this.#wasInterrupted;
  }

  get #first(): CallMember {
    return this.#members[0] as CallMember;
  }

  /** An attempt must be added before its context is passed to `run` or `runBatch`. */
  add(attempt: CallMember): void {
    this.#candidates.set(attempt.assignment.epoch, attempt);
  }

  /** The promise settles when the process reports the handler's end. */
  run(input: unknown, context: ProcessContext): Promise<unknown> | null {
    return this.#begin([context], describeTask(input, context));
  }

  /** Resolves with a result or an Error for each input. */
  async runBatch(inputs: readonly unknown[], contexts: readonly ProcessContext[]) {
    const ended = this.#begin(contexts, { items: inputs.length });
    if (ended === null) return;

    const results = new Map<CallMember, unknown>();
    this.#itemResults = results;
    // Each item has its own line, because a whole batch could exceed the limit of a line.
    for (const [index, context] of contexts.entries())
      this.#process.send({ type: 'item', ...describeTask(inputs[index], context) });

    await ended;
    return this.#members.map((member) => results.get(member));
  }

  send(message: Message): void {
    this.#process.send({ ...message, epoch: this.#first.assignment.epoch });
  }

  /** Fails a member, whatever the handler returns later. Other items of a batch are unaffected. */
  fail(member: CallMember, error: Error): void {
    if (this.#itemResults === null) this.#running?.reject(error);
    else this.#itemResults.set(member, error);
  }

  /** The call goes on for as long as any member needs it. */
  stop(member: CallMember, reason: StopReason, graceMs: number): void {
    const isNew = !this.#stopped.has(member);
    this.#stopped.add(member);

    if (this.#stopped.size === this.#members.length) this.#stopProcess(reason, graceMs);
    else if (isNew) this.send({ type: 'stopItem', item: this.#members.indexOf(member), reason });
  }

  onOutput(stream: OutputStream, chunk: Uint8Array): void {
    this.#first.onOutput(stream, chunk);
  }

  onEnd(cause: Error): void {
    this.#running?.reject(cause);
    this.#end();
  }

  onMessage(message: Message): void {
    const { type, item } = message;
    const isForItem = this.#itemResults !== null && item != null;
    const member = isForItem ? this.#requireItem(item) : this.#first;

    const isOutcome = type === 'result' || type === 'error' || type === 'postpone';
    if (!isOutcome) member.onMessage(message);
    else if (this.#wasInterrupted) this.#retire();
    else if (isForItem) this.#onItemEnd(member, message);
    else this.#onHandlerEnd(message);
  }

  /** Returns null if the call cannot be made. The attempts then return to the cluster. */
  #begin(contexts: readonly ProcessContext[], fields: Message): Promise<unknown> | null {
    const members = contexts.map(({ epoch }) => this.#candidates.get(epoch) as CallMember);
    const obstacle = this.#findObstacle();
    if (obstacle !== null) {
      for (const member of members) member.onCallMissed(obstacle);
      return null;
    }

    const { handler, epoch, secrets } = contexts[0] as ProcessContext;
    const secretTexts = new SecretMask(secrets).forbiddenTexts;
    return new Promise((resolve, reject) => {
      this.#process.send({ type: 'run', handler, epoch, ...fields, secretTexts });
      this.#members = members;
      this.#running = { resolve, reject };
      for (const [index, context] of contexts.entries()) members[index]?.onCallStarted(context);
      this.#process.attach(epoch, this, secrets);
    });
  }

  #findObstacle(): string | null {
    if (this.#members.length > 0) return 'its batch was sent before the attempt was ready';
    return this.#process.isReady ? null : "the handler's process ended before the attempt began";
  }

  #requireItem(index: unknown): CallMember {
    const member = typeof index === 'number' ? this.#members[index] : undefined;
    if (member === undefined) throw protocolError('an "item" that is not an index of its batch');
    return member;
  }

  #onItemEnd(member: CallMember, message: Message): void {
    const result =
      message['type'] === 'result'
        ? unpackValue(message, member.assignment)
        : parseFailure(message);
    // An error from `fail` takes precedence.
    if (!this.#itemResults?.has(member)) this.#itemResults?.set(member, result);
  }

  #onHandlerEnd(message: Message): void {
    const { type, epoch } = message;
    if (epoch !== this.#first.assignment.epoch)
      throw protocolError(`"${type}" without the "epoch" of its "run"`);
    if (this.#members.some((member) => member.awaitsReply))
      throw protocolError(`"${type}" before the reply to its request`);
    const lacksItems = this.#itemResults !== null && this.#itemResults.size < this.#members.length;
    if (type === 'result' && lacksItems)
      throw protocolError('the "result" of a batch before the outcome of each item');

    if (type === 'result') this.#running?.resolve(unpackValue(message, this.#first.assignment));
    else this.#running?.reject(parseFailure(message));
    this.#end();
  }

  #stopProcess(reason: StopReason, graceMs: number): void {
    const graceEndsAt = this.#clock.nowMs() + graceMs;
    if (this.#running === null || graceEndsAt >= this.#graceEndsAt) return;

    const isFirstStop = !this.#hasSentStop;
    if (isFirstStop) this.send({ type: 'stop', reason });
    this.#hasSentStop = true;

    // A later stop that shortens the stop timeout leaves no time for an interrupt.
    const mayInterrupt = isFirstStop && INTERRUPTING_REASONS.includes(reason);
    this.#graceEndsAt = graceEndsAt;
    this.#stopTimer?.cancel();
    this.#stopTimer = this.#clock.after(graceMs, () => {
      this.#warnOfIgnoredStop(reason, graceMs);
      if (mayInterrupt && this.#process.canInterrupt) this.#interrupt();
      else this.#retire({ waitsForKill: reason === 'shutdown' });
    });
  }

  #warnOfIgnoredStop(reason: StopReason, graceMs: number): void {
    const { taskId, epoch } = this.#first.assignment;
    const when = this.#process.slots > 1 ? ' when its other tasks have ended' : '';
    const text = `${IGNORED_STOP.message}: killing its process${when}`;
    this.#logger.log('warn', text, { taskId, epoch, reason, graceMs });
  }

  #interrupt(): void {
    this.#wasInterrupted = true;
    this.#process.interrupt();
    this.#stopTimer = this.#clock.after(INTERRUPT_GRACE_MS, () => this.#retire());
  }

  #retire({ waitsForKill = false } = {}): void {
    this.#stopTimer?.cancel();
    this.#process.retire(this.#first.assignment.epoch);
    this.#finishLater(waitsForKill);
  }

  /**
   * Finishes the attempts after KILL_WAIT_MS, even if the process is still there. A worker that is
   * shutting down does not wait for a `leftover`, so with `waitsForKill` the wait is repeated for
   * as long as the process's other attempts delay the kill.
   */
  #finishLater(waitsForKill: boolean): void {
    this.#stopTimer = this.#clock.after(KILL_WAIT_MS, () => {
      if (waitsForKill && !this.#process.isEnding) this.#finishLater(waitsForKill);
      else for (const member of this.#members) member.finishIfOutcomeKnown();
    });
  }

  #end(): void {
    this.#running = null;
    this.#process.detach(this.#first.assignment.epoch);
    this.#stopTimer?.cancel();
    for (const member of this.#members) member.onCallEnded();
  }
}

const describeTask = (input: unknown, context: ProcessContext): Message => ({
  epoch: context.epoch,
  ...packValue(input ?? null),
  context: Object.fromEntries(CONTEXT_FIELDS.map((field) => [field, context[field]])),
});
