import { AsyncLocalStorage } from 'node:async_hooks';
import { checkOptions } from '../../../client/check-options.js';
import { checkJsonInput } from '../../../client/check-input.js';
import { parseDurationOption } from '../../../client/duration.js';
import { deserializeError } from '../../../client/errors.js';
import type { Clock } from '../../../clock.js';
import {
  type CheckpointWrite,
  MAX_CHECKPOINT_BYTES,
  MAX_CHECKPOINT_NAME_CHARS,
  CHECKPOINT_LIMITS,
  MAX_CHILDREN,
  MAX_WAIT_MS,
  type ReplayEntry,
  type Wait,
} from '../../../model/steps/checkpoints.js';
import type { SerializedError } from '../../../model/model.js';
import type { SerializedValue } from '../../../model/payload.js';
import { decodeValue, encodeValue, receivedBytes } from '../../../payload.js';
import type { ChildTask, StepContext } from '../../../protocol/handlers.js';
import type { Assignment, ChildRequest } from '../../../protocol/schemas/workers.js';
import type { AttemptResources } from '../../resources/attempt-resources.js';
import { codedError, describeThrown } from '../errors.js';
import { type ExecutorHooks, safeString } from '../executor.js';
import { SecretMask } from '../mask.js';
import { collectResults } from '../results.js';

/** The children of one suspension are one item of a report. */
const MAX_CHILDREN_BYTES = 4 << 20;

export type Waits = Wait<ChildRequest[]>[];

/** What the steps need of their attempt. */
export interface StepsHost {
  readonly assignment: Assignment;
  readonly hooks: ExecutorHooks;
  readonly secrets: AttemptResources['secrets'];
  readonly clock: Clock;
  /** Throws a StoppedError if the attempt must stop, or has ended. */
  throwIfStopped(): void;
  suspend(waits: Waits): void;
  fail(error: unknown): void;
}

/** A promise that never settles. Unlike an exception, a handler cannot catch it. */
const forever = (): Promise<never> => new Promise(() => {});

/** The step whose body has begun this code. A connection that it opens keeps that after its end. */
const currentStep = new AsyncLocalStorage<{ readonly name: string; owner: Steps | null }>();

/** The steps, waits and checkpoints of one attempt (docs/guides/steps.md). */
export class Steps {
  readonly #host: StepsHost;
  readonly #replay: readonly ReplayEntry[];
  /** Indexes into `#replay`, by `KIND NAME`. */
  readonly #indexes: ReadonlyMap<string, number>;
  readonly #values = new Map<string, SerializedValue>();
  readonly #names = new Set<string>();
  readonly #mask: SecretMask;
  /** Results are returned one by one, in the order that later attempts will replay. */
  readonly #ready: { readonly index: number; readonly release: () => void }[] = [];
  readonly #waits: Wait<ChildRequest[]>[] = [];
  /** Errors thrown into the handler. They are stored if it goes on, so that it takes that path again. */
  readonly #failures: { readonly name: string; readonly error: unknown; readonly seq: number }[] =
    [];
  #lastWrite: Promise<unknown> | undefined;
  #failuresStored: Promise<unknown> | null = null;
  /** Steps and writes in progress. */
  #running = 0;
  /** Requests for the results of children. */
  #loading = 0;
  #seq = 0;
  #childCount = 0;
  #childBytes = 0;
  #isScheduled = false;
  /** The handler has ended or is suspended, so nothing new begins. */
  #isOver = false;
  #onIdle: (() => void) | null = null;

  constructor(host: StepsHost) {
    this.#host = host;
    this.#replay = host.assignment.replay ?? [];
    this.#indexes = new Map(
      this.#replay.map(({ kind, name }, index) => [`${kind} ${name}`, index]),
    );
    this.#mask = new SecretMask(host.secrets);
  }

  step(name: string, body: (context: StepContext) => unknown): Promise<unknown> {
    return this.#call('step', name, async () => {
      const { payload, seq } = await this.#track(async () => {
        const stored = this.#storeFailures();
        if (stored !== null) await stored;
        const idempotencyKey = `${this.#host.assignment.taskId}/${name}`;
        const current = { name, owner: this as Steps | null };
        try {
          const value = await currentStep.run(current, body, { idempotencyKey });
          const written = { payload: this.#encode(name, value), seq: ++this.#seq };
          await this.#write('step', name, written.payload, written.seq);
          return written;
        } finally {
          current.owner = null;
        }
      });
      await this.#waitForTurn(this.#replay.length + seq);
      return decodeValue(payload);
    });
  }

  async sleep(name: string, duration: number | string): Promise<void> {
    const delay = toDelay('sleep', duration);
    await this.#call('sleep', name, () => this.#wait({ kind: 'sleep', name, delay }));
  }

  async waitForSignal(name: string, options: { readonly timeout?: number | string } = {}) {
    checkOptions('waitForSignal', options, { timeout: true });
    const limit = options.timeout !== undefined && { delay: toDelay('timeout', options.timeout) };
    return this.#call('wait', name, () => this.#wait({ kind: 'wait', name, ...limit }));
  }

  runChildren(name: string, tasks: readonly ChildTask[]): Promise<unknown> {
    return this.#call('children', name, async () => {
      if (tasks.length === 0) return [];
      const children = tasks.map(({ name: handler, input, ...options }) => {
        checkJsonInput(handler, input);
        const payload = this.#encode(name, input);
        return { ...options, run: { type: 'handler', name: handler, payload } as const };
      });
      const text = JSON.stringify(children);
      this.#checkSecrets(name, text);
      this.#childCount += children.length;
      this.#childBytes += Buffer.byteLength(text);
      if (this.#childCount > MAX_CHILDREN || this.#childBytes > MAX_CHILDREN_BYTES)
        throw codedError(
          'childRefused',
          `children '${name}': a task waits for at most ${MAX_CHILDREN} children and ${MAX_CHILDREN_BYTES} bytes of them at once: run them in batches`,
        );
      return this.#wait({ kind: 'children', name, children });
    });
  }

  getCheckpoint(name: string): unknown {
    const index = this.#indexes.get(`value ${name}`) ?? -1;
    const payload = this.#values.get(name) ?? this.#replay[index]?.payload;
    return payload === undefined ? undefined : decodeValue(payload);
  }

  setCheckpoint(name: string, value: unknown): Promise<void> {
    return this.#track(async () => {
      this.#checkName(name);
      const payload = this.#encode(name, value);
      await this.#write('value', name, payload, ++this.#seq);
      this.#values.set(name, payload);
    });
  }

  /** Called when the handler has ended. Returns true if steps still run: `onIdle` follows them. */
  finish(onIdle: () => void): boolean {
    this.#isOver = true;
    if (this.#running > 0) this.#onIdle ??= onIdle;
    return this.#running > 0;
  }

  /** Returns or throws what is stored under the name, or else calls `start`. */
  async #call(kind: ReplayEntry['kind'], name: string, start: () => Promise<unknown>) {
    this.#checkName(name);
    const outer = currentStep.getStore();
    if (outer?.owner === this)
      throw codedError(
        'nestedStep',
        `'${name}' is inside step '${outer.name}': move it out of the step`,
      );
    if (this.#isOver) return forever();
    if (this.#names.has(name))
      throw codedError('duplicateStep', `the step name '${name}' is used twice: make it unique`);
    this.#names.add(name);
    const failed = this.#indexes.get(`failure ${name}`);
    const index = this.#indexes.get(`${kind} ${name}`);
    if (failed !== undefined) return this.#replayEntry(failed, index);
    try {
      return await (index === undefined ? start() : this.#replayEntry(index));
    } catch (error) {
      const seq = ++this.#seq;
      if (index === undefined) {
        // Steps that have ended before it are still being stored.
        await Promise.allSettled([this.#lastWrite]);
        await this.#waitForTurn(this.#replay.length + seq);
      }
      this.#failures.push({ name, error, seq });
      throw error;
    }
  }

  #waitForTurn(index: number): Promise<void> {
    return new Promise((release) => {
      this.#ready.push({ index, release });
      this.#schedule();
    });
  }

  /** The stored failure of a wait has the `turn` of that wait. */
  async #replayEntry(index: number, turn = index): Promise<unknown> {
    const { kind, name, payload = 'null', error } = this.#replay[index] as ReplayEntry;
    const hasResults = kind === 'children' && error === undefined;
    const value = hasResults ? await this.#readChildren(name) : decodeValue(payload);
    await this.#waitForTurn(turn);
    if (kind === 'failure')
      throw Object.assign(deserializeError(value as SerializedError[]), { nonRetryable: true });
    if (error === undefined) return value;
    throw kind === 'wait'
      ? codedError('signalTimeout', `signal '${name}': ${error}`)
      : codedError('childFailed', `children '${name}': ${error}`);
  }

  async #readChildren(name: string): Promise<unknown[]> {
    const { readResults } = this.#host.hooks;
    this.#loading++;
    try {
      const results = await collectResults(readResults && ((cursor) => readResults(cursor, name)));
      return results.map(({ value }) => value);
    } finally {
      this.#loading--;
      this.#schedule();
    }
  }

  #wait(wait: Wait<ChildRequest[]>): Promise<never> {
    this.#waits.push(wait);
    this.#schedule();
    return forever();
  }

  async #track<Result>(work: () => Promise<Result>): Promise<Result> {
    this.#running++;
    try {
      return await work();
    } finally {
      this.#running--;
      if (this.#waits.length > 0 || this.#onIdle !== null) this.#schedule();
    }
  }

  /** Advances after the handler has reacted to all that it has got so far. */
  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#host.clock.soon(() => {
      this.#isScheduled = false;
      currentStep.exit(() => this.#advance());
    });
  }

  #advance(): void {
    if (this.#ready.length > 0 && this.#loading === 0) {
      this.#ready.sort((a, b) => b.index - a.index);
      this.#ready.pop()?.release();
      // PERF: a handler with one step at a time needs no second turn.
      if (this.#ready.length > 0 || this.#waits.length > 0 || this.#isOver) this.#schedule();
    } else if (this.#isOver) {
      if (this.#running === 0) this.#onIdle?.();
    } else if (this.#loading > 0 || this.#running > 0 || this.#waits.length === 0) return;
    else if (this.#failures.length > 0)
      this.#track(async () => this.#storeFailures()).catch((error) => this.#host.fail(error));
    else {
      this.#isOver = true;
      this.#host.suspend(this.#waits);
    }
  }

  /**
   * Resolves when all failures so far are stored; null if there has been none. Throws if the attempt
   * must stop, which may be their cause.
   */
  #storeFailures(): Promise<unknown> | null {
    this.#host.throwIfStopped();
    for (const { name, error, seq } of this.#failures.splice(0)) {
      const { errors } = this.#mask.error(describeThrown(error));
      const chain = errors.map(({ frames: _, ...rest }) => rest);
      const written = this.#write('failure', name, encodeValue(chain) as SerializedValue, seq);
      this.#failuresStored = Promise.all([this.#failuresStored, written]);
    }
    return this.#failuresStored;
  }

  async #write(kind: CheckpointWrite['kind'], name: string, payload: SerializedValue, seq: number) {
    const fits = receivedBytes(payload) <= MAX_CHECKPOINT_BYTES;
    if (fits) this.#lastWrite = this.#host.hooks.checkpoint?.({ kind, name, payload, seq });
    const verdict = fits ? await this.#lastWrite : 'tooLarge';
    if (verdict === 'accepted') return;
    const message = `'${name}' was not stored`;
    if (verdict === 'tooLarge')
      throw codedError(
        'checkpointsTooLarge',
        `${message}: ${CHECKPOINT_LIMITS}. Store data elsewhere, or use children`,
      );
    this.#host.throwIfStopped();
    const reason =
      verdict === 'stateFull' ? 'the state of the cluster is full' : 'its attempt is over';
    throw Object.assign(new Error(`${message}: ${reason}`), { code: verdict });
  }

  #encode(name: string, value: unknown): SerializedValue {
    let payload: SerializedValue | undefined;
    try {
      payload = encodeValue(value ?? null);
      if (payload === undefined) throw new TypeError(`it is a ${typeof value}`);
    } catch (error) {
      const message = `the value of '${name}' cannot be written as JSON: ${safeString(error)}`;
      throw codedError('invalidStep', message);
    }
    this.#checkSecrets(name, payload);
    return payload;
  }

  #checkName(name: string): void {
    if (typeof name !== 'string' || name === '' || name.length > MAX_CHECKPOINT_NAME_CHARS)
      throw codedError(
        'invalidStep',
        `the name of a step or checkpoint must be a string of 1 to ${MAX_CHECKPOINT_NAME_CHARS} characters`,
      );
    this.#checkSecrets('a name', name);
  }

  #checkSecrets(name: string, payload: SerializedValue): void {
    const secret = this.#mask.findLeak(payload);
    if (secret === null) return;
    const message = `'${name}' contains the secret ${secret}, so it was not stored: remove the secret`;
    throw codedError('secretInResult', message);
  }
}

/** At least a millisecond, so that the tasks behind this one get their turn. */
function toDelay(option: string, duration: number | string): number {
  const ms = parseDurationOption(
    option,
    typeof duration === 'number' ? Math.max(0, duration) : duration,
  );
  return Math.min(Math.max(1, Math.ceil(ms)), MAX_WAIT_MS);
}
