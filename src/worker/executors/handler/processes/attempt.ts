import type { Handlers } from '../../../../protocol/handlers.ts';
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import type { Clock } from '../../../../shared/clock.ts';
import type { Logger } from '../../../../shared/logger.ts';
import { decodeToValues } from '../../../../shared/payload-holders.ts';
import { readProperty } from '../../describe-thrown.ts';
import { codedError } from '../../errors.ts';
import type { OutputStream } from '../../exec/launcher.ts';
import {
  asUnstarted,
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  type ExecutorHooks,
  type ResultReader,
  type RunningAttempt,
  withOutput,
} from '../../executor.ts';
import { AttemptOutput } from '../../output.ts';
import { ResultBudget } from '../../result-budget.ts';
import { requireKept } from '../../results.ts';
import { getProcessDecoder, hasExactValues } from '../../value-rule.ts';
import { createHandlerExecutor } from '../handler.ts';
import { reportProgress } from '../progress.ts';
import type { CallMember, ProcessCall, ProcessContext } from './call.ts';
import { type Message, packValue, protocolError, unpackJson, unpackValue } from './messages.ts';

// Importing the shared silent logger would make `quorate worker --help` load pino.
const silentLogger: Logger = { log() {}, child: () => silentLogger };

/**
 * The proxy's output, which stays empty. The real output is added to the outcome only once, when
 * the process has finished the attempt.
 */
const NO_OUTPUT = new AttemptOutput();

/** Returns the function that starts the attempts of a call. `proxies` must pass them to `call`. */
export function createStart(call: ProcessCall, proxies: Handlers, clock: Clock): Executor['start'] {
  const executor = createHandlerExecutor({
    handlers: proxies,
    clock,
    logger: silentLogger,
    maxBlockMs: null,
    getDecoder: getProcessDecoder,
  });
  return (assignment, hooks, resources) =>
    new ProcessAttempt(call, assignment, hooks, () =>
      executor.start(assignment, { ...hooks, output: NO_OUTPUT }, resources),
    );
}

/**
 * An attempt that runs in a handler process. Inside the worker, the attempt runs an ordinary
 * handler, called the proxy, which forwards the input and the context to the process. So results,
 * errors, progress, chunks and checkpoints follow the rules of ../attempt.ts. The attempt is done when
 * the proxy has its outcome, and the process has stopped working on the attempt's call (call.ts).
 */
class ProcessAttempt implements RunningAttempt, CallMember {
  readonly #done = Promise.withResolvers<ExecutionOutcome>();
  readonly done = this.#done.promise;
  readonly assignment: Assignment;
  readonly #call: ProcessCall;
  readonly #hooks: ExecutorHooks;
  readonly #proxy: RunningAttempt;
  /** Null before the process is given the attempt, and after it has stopped working on it. */
  #context: ProcessContext | null = null;
  /** The proxy's outcome, which is held back while the process still works on the call. */
  #outcome: ExecutionOutcome | null = null;
  /** The error of a message that had no reply. It has failed the attempt. */
  #failure: Error | null = null;
  #awaitsReply = false;
  /** Reads the pages of the results that the process is collecting. */
  #collect: ResultReader | null = null;
  #resolveLeftover: (() => void) | null = null;

  constructor(
    call: ProcessCall,
    assignment: Assignment,
    hooks: ExecutorHooks,
    startProxy: () => RunningAttempt,
  ) {
    this.#call = call;
    this.assignment = assignment;
    this.#hooks = hooks;

    call.add(this);
    this.#proxy = startProxy();
    void this.#proxy.done.then((outcome) => this.#onOutcome(outcome));
  }

  get awaitsReply(): boolean {
    return this.#awaitsReply;
  }

  stop(...request: Parameters<RunningAttempt['stop']>): void {
    const [reason, graceMs] = request;
    if (this.#context !== null) this.#call.stop(this, reason, graceMs);
    this.#proxy.stop(...request);
  }

  leftover(): Promise<void> | null {
    if (this.#context === null) return null;
    return new Promise((resolve) => {
      this.#resolveLeftover = resolve;
    });
  }

  onCallStarted(context: ProcessContext): void {
    this.#context = context;
  }

  onCallMissed(error: string): void {
    // This outcome takes precedence over the success that the proxy will report.
    this.#outcome = asUnstarted(createOutcome('released', { error }));
  }

  onCallEnded(): void {
    this.#context = null;
    this.#resolveLeftover?.();
    this.finishIfOutcomeKnown();
  }

  finishIfOutcomeKnown(): void {
    if (this.#outcome !== null) this.#done.resolve(withOutput(this.#outcome, this.#hooks.output));
  }

  onOutput(stream: OutputStream, chunk: Uint8Array): void {
    this.#hooks.output.write(stream, chunk);
  }

  onMessage(message: Message): void {
    const context = this.#context as ProcessContext;
    const { type, name, cursor, stream, text, confirm, collect, keepChunks } = message;
    switch (type) {
      case 'log':
        if (typeof text !== 'string') throw protocolError('a "log" without a "text"');
        this.onOutput(stream === 'stderr' ? stream : 'stdout', Buffer.from(text));
        return;
      case 'progress':
        this.#failOnError(() => this.#progress(context, message));
        return;
      case 'emit':
        if (confirm === true) this.#serve(async () => this.#emit(context, message));
        else this.#failOnError(() => this.#emit(context, message));
        return;
      case 'getCheckpoint':
        this.#serve(async () => packValue(context.getCheckpoint(name as string)));
        return;
      case 'setCheckpoint': {
        const value = unpackValue(message, this.assignment);
        const options = { keepChunks: keepChunks as boolean };
        this.#serve(async () => {
          // A checkpoint must not move past a chunk that was refused.
          if (this.#failure !== null) throw this.#failure;
          this.#refuseConverted(message);
          await context.setCheckpoint(name as string, value, options);
          return {};
        });
        return;
      }
      case 'getResults':
        this.#serve(() =>
          this.#readResults(typeof cursor === 'string' ? cursor : null, collect === true),
        );
        return;
      default:
        throw protocolError('a message with an unknown "type"');
    }
  }

  /** `converted` names a part of a checkpoint that would come back changed, such as a date. */
  #refuseConverted({ name, converted }: Message): void {
    if (typeof converted === 'string' && hasExactValues(this.assignment))
      throw codedError('invalidStep', `checkpoint '${name}': its value is not JSON: ${converted}`);
  }

  /** For a message without a reply, whose error cannot be raised in the handler. */
  #failOnError(action: () => void): void {
    try {
      action();
    } catch (error) {
      // The stack would show only the worker's code.
      this.#failure ??= Object.assign(error as Error, { stack: '' });
      this.#call.fail(this, this.#failure);
    }
  }

  /** Returns the fields of the reply. */
  #emit(context: ProcessContext, message: Message): Message {
    // The handler does not know yet that a chunk was refused. Its next chunks would leave a gap.
    if (this.#failure !== null) throw this.#failure;
    context.emit(unpackJson(message, this.assignment));
    return {};
  }

  #progress(context: ProcessContext, { value = null, message = null }: Message): void {
    // The proxy has ended at the stop timeout, but an interrupted handler still runs its `finally`.
    if (this.#call.wasInterrupted) reportProgress(this.#hooks, value, message, context.secrets);
    else context.progress(value as never, message as never);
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
    if (this.#awaitsReply) this.#call.send({ type: 'reply', ...fields });
    this.#awaitsReply = false;
  }

  #refuseOpenRequest(error = new Error('the attempt has ended')): void {
    this.#reply({
      error: { message: error.message, code: readProperty(error, 'code') ?? null },
      nonRetryable: readProperty(error, 'nonRetryable') === true,
    });
  }

  async #readResults(cursor: string | null, isCollected: boolean): Promise<Message> {
    const { readResults } = this.#hooks;
    if (readResults === undefined) return { results: [], cursor: null };

    if (isCollected && cursor === null)
      this.#collect = new ResultBudget(this.assignment).limit(null, readResults);
    const read = (isCollected && this.#collect) || readResults;
    const page = await read(cursor);

    // This throws if a result has been purged, and otherwise decodes the page in place.
    decodeToValues(requireKept(page), getProcessDecoder(this.assignment));
    // Other languages get the text of a date.
    const results = page.results.map(({ value, dateRuns: _, ...rest }) => ({
      ...rest,
      ...packValue(value),
    }));
    return { results, cursor: page.cursor };
  }

  /** The proxy can end before the process, for example over an invalid checkpoint. */
  #onOutcome(outcome: ExecutionOutcome): void {
    this.#outcome ??= outcome;
    if (this.#context === null) {
      this.finishIfOutcomeKnown();
    } else {
      this.#call.stop(this, 'superseded', this.assignment.stopTimeout);
      this.#refuseOpenRequest();
    }
  }
}
