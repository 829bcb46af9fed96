import type { HandlerContext } from '../../../../protocol/handlers.js';
import type { Assignment } from '../../../../protocol/schemas/workers.js';
import type { Clock, Timer } from '../../../../shared/clock.js';
import type { Logger } from '../../../../shared/logger.js';
import { decodeToValues } from '../../../../shared/payload.js';
import type { AttemptResources } from '../../../resources/attempt-resources.js';
import { readProperty } from '../../describe-thrown.js';
import type { OutputStream } from '../../exec/launcher.js';
import {
  asUnstarted,
  createOutcome,
  type ExecutionOutcome,
  type ExecutorHooks,
  type RunningAttempt,
  type StopReason,
  withOutput,
} from '../../executor.js';
import { AttemptOutput } from '../../output.js';
import { requireKept } from '../../results.js';
import { createHandlerExecutor } from '../handler.js';
import { reportProgress } from '../progress.js';
import { type Message, packValue, parseFailure, protocolError, unpackValue } from './messages.js';
import {
  type HandlerProcess,
  IGNORED_STOP,
  KILL_WAIT_MS,
  type ProcessListener,
} from './process.js';

/** The fields of a handler's context that are sent to the process. */
const CONTEXT_FIELDS = [
  ...['taskId', 'attempt', 'maxAttempts', 'queue', 'group', 'labels', 'headers', 'submittedAt'],
  ...['devices', 'secrets', 'volumes', 'parameters'],
  ...['arrayIndex', 'arraySize', 'workflowId', 'workflowMember'],
] as (keyof HandlerContext)[];

/**
 * The stop reasons for which a handler is interrupted with an exception. A deploy or a preemption
 * never interrupts: the task continues elsewhere, and a `finally` block could remove something that
 * the next attempt needs.
 */
const INTERRUPTING_REASONS: readonly StopReason[] = ['timeout', 'deadline', 'cancelled'];
/** How long an interrupted handler may clean up. */
const INTERRUPT_GRACE_MS = 1000;

/**
 * The proxy's output, which stays empty. The real output is added to the outcome only once, when
 * the process has finished the attempt.
 */
const NO_OUTPUT = new AttemptOutput();

/** The call of the handler, while the process works on it. */
interface Call {
  readonly context: HandlerContext;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * An attempt that runs in a handler process. Inside the worker, the attempt runs an ordinary
 * handler, called the proxy, which forwards the input and the context to the process. So results,
 * errors, progress and checkpoints follow the rules of handler.ts. The attempt is done when the
 * proxy has its outcome, and the process has stopped working on the attempt.
 *
 * A stop takes these steps, for as long as the handler runs:
 *   1. The message `stop`.
 *   2. After the stop timeout, an interrupt, if the reason and the process allow one.
 *   3. The process is retired, and so killed. After an interrupt, that happens in any case.
 */
export class ProcessAttempt implements RunningAttempt, ProcessListener {
  readonly done: Promise<ExecutionOutcome>;
  readonly #process: HandlerProcess;
  readonly #assignment: Assignment;
  readonly #hooks: ExecutorHooks;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #proxy: RunningAttempt;
  #resolve!: (outcome: ExecutionOutcome) => void;
  /** Null before the process is given the call, and after it has stopped working on it. */
  #call: Call | null = null;
  /** The proxy's outcome, which is held back while the process still works on the call. */
  #outcome: ExecutionOutcome | null = null;
  /** The process has sent a request, such as `getCheckpoint`, that has not been answered yet. */
  #awaitsReply = false;
  #wasInterrupted = false;
  #hasSentStop = false;
  #resolveLeftover: (() => void) | null = null;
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
    assignment: Assignment,
    hooks: ExecutorHooks,
    resources: AttemptResources | undefined,
    { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
  ) {
    this.#process = process;
    this.#assignment = assignment;
    this.#hooks = hooks;
    this.#clock = clock;
    this.#logger = logger;
    this.done = new Promise((resolve) => {
      this.#resolve = resolve;
    });

    const { name } = assignment.run as { readonly name: string };
    this.#proxy = createHandlerExecutor({
      handlers: { [name]: (input, context) => this.#run(input, context) },
      clock,
      logger: { log() {}, child: () => logger },
      maxBlockMs: Number.POSITIVE_INFINITY,
    }).start(assignment, { ...hooks, output: NO_OUTPUT }, resources);
    void this.#proxy.done.then((outcome) => this.#onOutcome(outcome));
  }

  stop(...request: Parameters<RunningAttempt['stop']>): void {
    const [reason, graceMs] = request;
    this.#stopProcess(reason, graceMs);
    this.#proxy.stop(...request);
  }

  leftover(): Promise<void> | null {
    if (this.#call === null) return null;
    return new Promise((resolve) => {
      this.#resolveLeftover = resolve;
    });
  }

  onOutput(stream: OutputStream, chunk: Uint8Array): void {
    this.#hooks.output.write(stream, chunk);
  }

  onEnd(cause: Error): void {
    this.#call?.reject(cause);
    this.#endCall();
  }

  onMessage(message: Message): void {
    const { context, reject } = this.#call as Call;
    const { type, name, cursor, stream, text } = message;
    switch (type) {
      case 'result':
      case 'error':
      case 'postpone':
        if (this.#wasInterrupted) this.#retire();
        else this.#onHandlerEnd(message);
        return;
      case 'log':
        if (typeof text !== 'string') throw protocolError('a "log" without a "text"');
        this.onOutput(stream === 'stderr' ? stream : 'stdout', Buffer.from(text));
        return;
      case 'progress':
        try {
          this.#progress(context, message);
        } catch (error) {
          // The stack would show only the worker's code.
          reject(Object.assign(error as Error, { stack: '' }));
        }
        return;
      case 'getCheckpoint':
        this.#serve(async () => packValue(context.getCheckpoint(name as string)));
        return;
      case 'setCheckpoint': {
        const value = unpackValue(message);
        this.#serve(() => context.setCheckpoint(name as string, value).then(() => ({})));
        return;
      }
      case 'getResults':
        this.#serve(() => this.#readResults(typeof cursor === 'string' ? cursor : null));
        return;
      default:
        throw protocolError('a message with an unknown "type"');
    }
  }

  #onHandlerEnd(message: Message): void {
    const { resolve, reject } = this.#call as Call;
    const { type, epoch } = message;
    if (epoch !== this.#assignment.epoch)
      throw protocolError(`"${type}" without the "epoch" of its "run"`);
    if (this.#awaitsReply) throw protocolError(`"${type}" before the reply to its request`);

    if (type === 'result') resolve(unpackValue(message));
    else reject(parseFailure(message));
    this.#endCall();
  }

  #progress(context: HandlerContext, { value = null, message = null }: Message): void {
    // The proxy has ended at the stop timeout, but an interrupted handler still runs its `finally`.
    if (this.#wasInterrupted) reportProgress(this.#hooks, value, message, context.secrets);
    else context.progress(value as never, message as never);
  }

  /** The proxy's function. Its promise settles when the process reports the handler's end. */
  #run(input: unknown, context: HandlerContext): Promise<unknown> | null {
    if (!this.#process.isReady) {
      const error = "the handler's process ended before the attempt began";
      // This outcome takes precedence over the success that the proxy will report.
      this.#outcome = asUnstarted(createOutcome('released', { error }));
      return null;
    }

    return new Promise((resolve, reject) => {
      this.#process.send({
        type: 'run',
        handler: context.handler,
        epoch: context.epoch,
        ...packValue(input ?? null),
        context: Object.fromEntries(CONTEXT_FIELDS.map((field) => [field, context[field]])),
      });
      this.#call = { context, resolve, reject };
      this.#process.attach(context.epoch, this, context.secrets);
    });
  }

  #serve(answer: () => Promise<Message>): void {
    if (this.#awaitsReply) throw protocolError('a request before the reply to its last one');
    this.#awaitsReply = true;
    if (this.#outcome !== null) this.#refuseOpenRequest();
    else
      answer().then(
        (fields) => this.#reply(fields),
        (error) => this.#refuseOpenRequest(error),
      );
  }

  #reply(fields: Message): void {
    if (this.#awaitsReply)
      this.#process.send({ type: 'reply', epoch: this.#assignment.epoch, ...fields });
    this.#awaitsReply = false;
  }

  #refuseOpenRequest(error = new Error('the attempt has ended')): void {
    this.#reply({
      error: { message: error.message, code: readProperty(error, 'code') ?? null },
      nonRetryable: readProperty(error, 'nonRetryable') === true,
    });
  }

  async #readResults(cursor: string | null): Promise<Message> {
    const page = (await this.#hooks.readResults?.(cursor)) ?? { results: [], cursor: null };
    // This throws if a result has been purged, and otherwise decodes the page in place.
    decodeToValues(requireKept(page));
    const results = page.results.map(({ value, ...rest }) => ({ ...rest, ...packValue(value) }));
    return { results, cursor: page.cursor };
  }

  /** The proxy can end before the process, for example over an invalid checkpoint. */
  #onOutcome(outcome: ExecutionOutcome): void {
    this.#outcome ??= outcome;
    if (this.#call === null) {
      this.#finishIfOutcomeKnown();
    } else {
      this.#stopProcess('superseded', this.#assignment.stopTimeout);
      this.#refuseOpenRequest();
    }
  }

  #stopProcess(reason: StopReason, graceMs: number): void {
    const graceEndsAt = this.#clock.nowMs() + graceMs;
    if (this.#call === null || graceEndsAt >= this.#graceEndsAt) return;

    const isFirstStop = !this.#hasSentStop;
    if (isFirstStop) this.#process.send({ type: 'stop', epoch: this.#assignment.epoch, reason });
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
    const { taskId, epoch } = this.#assignment;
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
    this.#process.retire(this.#assignment.epoch);
    this.#finishLater(waitsForKill);
  }

  /**
   * Finishes the attempt after KILL_WAIT_MS, even if the process is still there. A worker that is
   * shutting down does not wait for a `leftover`, so with `waitsForKill` the wait is repeated for
   * as long as the process's other attempts delay the kill.
   */
  #finishLater(waitsForKill: boolean): void {
    this.#stopTimer = this.#clock.after(KILL_WAIT_MS, () => {
      if (waitsForKill && !this.#process.isEnding) this.#finishLater(waitsForKill);
      else this.#finishIfOutcomeKnown();
    });
  }

  #endCall(): void {
    this.#call = null;
    this.#resolveLeftover?.();
    this.#process.detach(this.#assignment.epoch);
    this.#stopTimer?.cancel();
    this.#finishIfOutcomeKnown();
  }

  #finishIfOutcomeKnown(): void {
    if (this.#outcome !== null) this.#resolve(withOutput(this.#outcome, this.#hooks.output));
  }
}
