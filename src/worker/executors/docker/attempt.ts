import { cpus } from 'node:os';
import { pause } from '../../../client/retry.js';
import type { Clock, Timer } from '../../../clock.js';
import type { ContainerRun } from '../../../model/model.js';
import type { Logger } from '../../../logger.js';
import type { Assignment } from '../../../protocol/worker-schemas.js';
import { oomScoreAdjFor } from '../../resources/cgroups.js';
import {
  type AttemptEnding,
  ending,
  type ExecutorHooks,
  failure,
  refusal,
  type RunningAttempt,
  type StopReason,
  stoppedState,
  stoppedText,
} from '../executor.js';
import { type ContainerState, type Engine, EngineError, EngineGone } from './client.js';
import { LogFrames } from './log-frames.js';
import { credentialsFor } from './registry-login.js';
import { NotAllowed, permitted, type ContainerRules } from './policy.js';

/** What an attempt needs from its executor. */
export interface AttemptContext {
  readonly engine: Engine;
  readonly rules: ContainerRules;
  readonly clock: Clock;
  readonly logger: Logger;
  /** The labels by which the worker finds its containers after a restart. */
  labels(assignment: Assignment): { readonly [label: string]: string };
  /**
   * The name depends on the attempt only, and the engine accepts a name once. So no attempt gets a
   * second container.
   */
  nameOf(epoch: number): string;
  nodeId(): string;
  /** Environment variables that the task can override. */
  readonly defaults: { readonly [name: string]: string };
  /** The limits of each container. `maxMemoryMiB` applies if its task requests no memory. */
  readonly limits: { readonly maxMemoryMiB: number; readonly maxProcesses: number };
  /** Environment variables for its devices and secrets. */
  readonly variables: { readonly [name: string]: string };
  /** Resolves when the engine answers again. */
  engineBack(): Promise<void>;
}

/** The smallest limits that Docker accepts. */
const MEMORY_MIB_MIN = 6;
const CPU_MILLIS_MIN = 10;
/**
 * How long a new task waits for an engine that does not answer. After that it returns to the
 * cluster.
 */
const ENGINE_WAIT_MS = 2000;
/** How long to wait after SIGKILL for the end of a container. */
const KILL_WAIT_MS = 10_000;
/** How long to wait for the rest of the log after the end of a container. */
const LOG_WAIT_MS = 10_000;
/** How the engine stores the log of a container: the last 8 to 16 MB of it. */
const LOG_CONFIG = { Type: 'json-file', Config: { 'max-size': '8m', 'max-file': '2' } };

/**
 * Runs one attempt in a container. After any interruption it asks the engine for the state of the
 * container, and continues from there.
 */
export class ContainerAttempt implements RunningAttempt {
  readonly done: Promise<AttemptEnding>;
  readonly #assignment: Assignment;
  readonly #run: ContainerRun;
  readonly #context: AttemptContext;
  readonly #hooks: ExecutorHooks;
  readonly #frames: LogFrames;
  readonly #pulling = new AbortController();
  #resolve!: (end: AttemptEnding) => void;
  /** The id of the container, or null while there is none. */
  #id: string | null;
  /** The container ended while the worker did not watch it, so perhaps not by itself. */
  #endedUnseen = false;
  #pulled = false;
  #ended = false;
  #over = false;
  #stopped: StopReason | null = null;
  #killAtMs = Number.POSITIVE_INFINITY;
  #timer: Timer | null = null;

  /**
   * `found` is the container of this attempt that an earlier process of the worker has left, or
   * null.
   */
  constructor(
    assignment: Assignment,
    run: ContainerRun,
    found: string | null,
    hooks: ExecutorHooks,
    context: AttemptContext,
  ) {
    this.#assignment = assignment;
    this.#run = run;
    this.#id = found;
    this.#hooks = hooks;
    this.#context = context;
    this.#frames = new LogFrames((stream, piece) => hooks.output.write(stream, piece));
    this.done = new Promise((resolve) => {
      this.#resolve = resolve;
    });
    void this.#runToEnd().then((end) => this.#finish(end));
  }

  stop(reason: StopReason, graceMs: number): void {
    // A container that has ended by itself keeps its outcome.
    if (this.#over || this.#ended) return;
    this.#stopped ??= reason;
    this.#pulling.abort();
    const killAtMs = this.#context.clock.nowMs() + graceMs;
    if (killAtMs >= this.#killAtMs) return;
    this.#killAtMs = killAtMs;
    this.#askToEnd();
    this.#timer?.cancel();
    this.#timer = this.#context.clock.after(graceMs, () => {
      if (this.#id !== null) this.#context.engine.kill(this.#id).catch(() => {});
      this.#timer = this.#context.clock.after(KILL_WAIT_MS, () => {
        this.#context.logger.log(
          'error',
          'a container could not be killed, or its engine does not answer: its attempt counts as ended',
          this.#names(),
        );
        this.#finish(this.#stoppedEnd());
      });
    });
  }

  #names(): Record<string, unknown> {
    return { taskId: this.#assignment.taskId, epoch: this.#assignment.epoch };
  }

  #askToEnd(): void {
    if (this.#id === null) return;
    const leftS = Math.max(0, Math.ceil((this.#killAtMs - this.#context.clock.nowMs()) / 1000));
    this.#context.engine.stop(this.#id, leftS).catch(() => {});
  }

  #finish(end: AttemptEnding): void {
    if (this.#over) return;
    this.#over = true;
    this.#timer?.cancel();
    this.#resolve(end);
  }

  /** Never rejects. */
  async #runToEnd(): Promise<AttemptEnding> {
    for (;;) {
      try {
        return await this.#continue();
      } catch (error) {
        if (this.#over) return this.#stoppedEnd();
        if (!(error instanceof EngineGone)) return this.#refused(error as Error);
        const back = this.#context.engineBack();
        if (this.#id !== null) {
          await back;
          continue;
        }
        if (this.#stopped !== null) return this.#stoppedEnd();
        if (!(await this.#within(ENGINE_WAIT_MS, back)))
          return ending('returned', { error: error.message });
      }
    }
  }

  /** Returns false if the promise takes longer. */
  async #within(ms: number, promise: Promise<unknown>): Promise<boolean> {
    const late = new AbortController();
    const inTime = await Promise.race([
      promise.then(() => true),
      pause(this.#context.clock, ms, late.signal).then(() => false),
    ]);
    late.abort();
    return inTime;
  }

  /**
   * Continues from the current state of the container to its end. Throws the errors of the engine.
   */
  async #continue(): Promise<AttemptEnding> {
    const { engine } = this.#context;
    let state: ContainerState['Status'] = 'created';
    if (this.#id === null) this.#id = await this.#create();
    else {
      state = (await engine.inspect(this.#id)).State.Status;
      this.#endedUnseen = state === 'exited';
    }
    const id = this.#id;
    if (id === null || (state === 'created' && this.#stopped !== null)) return this.#stoppedEnd();
    if (state === 'created') await engine.start(id);
    if (this.#stopped !== null) this.#askToEnd();
    const log = this.#followLog(id);
    await engine.ended(id);
    this.#ended = true;
    await this.#within(LOG_WAIT_MS, log);
    return this.#outcome((await engine.inspect(id)).State);
  }

  /** Returns the id of the container, or null if the attempt was stopped meanwhile. */
  async #create(): Promise<string | null> {
    const { engine, rules, nameOf } = this.#context;
    const run = permitted(this.#run, rules);
    if (run.pull === 'always' && !this.#pulled) await this.#pull(run.image);
    for (;;) {
      if (this.#stopped !== null) return null;
      try {
        return await engine.create(nameOf(this.#assignment.epoch), this.#description(run));
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        // An earlier call created the container, and its answer was lost.
        if (error.status === 409) return this.#findCreated(nameOf(this.#assignment.epoch), error);
        if (error.status !== 404 || run.pull === 'never' || this.#pulled) throw error;
        await this.#pull(run.image);
      }
    }
  }

  async #findCreated(name: string, error: Error): Promise<string> {
    const { Id, Config } = await this.#context.engine.inspect(name);
    if (Config.Labels['quorate.task'] !== this.#assignment.taskId) throw error;
    return Id;
  }

  async #pull(image: string): Promise<void> {
    this.#hooks.progress(null, `pulling the image ${image}`.slice(0, 1000));
    try {
      await this.#context.engine.pull(image, credentialsFor(image), this.#pulling.signal);
    } catch (error) {
      if (this.#stopped !== null) return;
      if (!(error instanceof EngineError)) throw error;
      throw new NotFetched(image, error);
    }
    this.#pulled = true;
    this.#hooks.progress(null, null);
  }

  #description(run: ContainerRun): object {
    const { taskId, epoch, attempt, resources } = this.#assignment;
    const own = {
      ...this.#context.variables,
      QUORATE_TASK_ID: taskId,
      QUORATE_EPOCH: epoch,
      QUORATE_ATTEMPT: attempt,
      QUORATE_NODE_ID: this.#context.nodeId(),
    };
    const { memoryMiB = 0, cpuMillis = 0 } = resources ?? {};
    const memory =
      Math.max(memoryMiB || this.#context.limits.maxMemoryMiB, MEMORY_MIB_MIN) * 2 ** 20;
    return {
      Image: run.image,
      ...(run.command === undefined ? {} : { Cmd: run.command }),
      Env: Object.entries({ ...this.#context.defaults, ...run.env, ...own }).map(
        ([name, value]) => `${name}=${value}`,
      ),
      WorkingDir: run.cwd ?? '',
      User: run.user ?? '',
      ...(run.stopSignal == null ? {} : { StopSignal: run.stopSignal }),
      Labels: this.#context.labels(this.#assignment),
      HostConfig: {
        // Without an init, the program is process 1, and signals without a handler do not end it.
        Init: true,
        // The limit for memory and swap together. By default the container could use the same
        // amount of swap in addition.
        Memory: memory,
        MemorySwap: memory,
        OomScoreAdj: oomScoreAdjFor(memoryMiB),
        PidsLimit: this.#context.limits.maxProcesses,
        // Docker refuses more processors than the machine has.
        NanoCpus:
          cpuMillis === 0
            ? 0
            : Math.min(Math.max(cpuMillis, CPU_MILLIS_MIN), cpus().length * 1000) * 1_000_000,
        Mounts: (run.mounts ?? []).map(({ source, target, readOnly }) => ({
          Type: 'bind',
          Source: source,
          Target: target,
          ReadOnly: readOnly,
        })),
        ...(run.network == null ? {} : { NetworkMode: run.network }),
        SecurityOpt: ['no-new-privileges'],
        LogConfig: LOG_CONFIG,
      },
    };
  }

  async #followLog(id: string): Promise<void> {
    try {
      const log = await this.#context.engine.logs(id);
      for await (const bytes of log as AsyncIterable<Buffer>) this.#frames.read(bytes);
    } catch (error) {
      // Without the engine, continue() fails, too, and reads the log again later.
      if (!(error instanceof EngineGone))
        this.#context.logger.log('info', 'the log of a container could not be read to its end', {
          ...this.#names(),
          error: String(error),
        });
    }
  }

  #stoppedEnd(): AttemptEnding {
    const reason = this.#stopped ?? 'superseded';
    return ending(stoppedState(reason), {
      ...this.#hooks.output.result(),
      error: stoppedText(reason, this.#assignment.timeoutMs),
    });
  }

  async #outcome({ ExitCode: exitCode, OOMKilled }: ContainerState): Promise<AttemptEnding> {
    const what = { ...this.#hooks.output.result(), exitCode };
    if (this.#stopped !== null)
      return ending(stoppedState(this.#stopped), {
        ...what,
        error: stoppedText(this.#stopped, this.#assignment.timeoutMs),
      });
    const { memoryMiB = 0 } = this.#assignment.resources ?? {};
    const events =
      this.#endedUnseen || (exitCode === KILLED && !OOMKilled)
        ? await this.#context.engine.events(this.#id as string, this.#context.clock.wallMs())
        : [];
    // An engine that restarts stops its containers, and many programs then exit with 0. If the
    // engine has events from the start on and no kill, the program ended by itself.
    if (this.#endedUnseen && (!events.includes('start') || events.includes('kill')))
      return ending('returned', {
        ...what,
        error: 'the container was stopped from outside: its engine was stopped or restarted',
      });
    // A pipeline exits with 0 if only its first part was killed.
    if (exitCode === 0 && !OOMKilled) return ending('succeeded', what);
    if (!OOMKilled && !events.includes('oom'))
      return ending('failed', { ...what, error: `exited with code ${exitCode}` });
    const why =
      memoryMiB > 0
        ? `it took more than the ${memoryMiB} MiB of memory that it asked for`
        : 'the machine had no memory left for it';
    return refusal('outOfMemory', `${why} (exited with code ${exitCode})`, what);
  }

  /** How the attempt ends after the engine or this worker refused to run it. */
  async #refused(error: Error): Promise<AttemptEnding> {
    const { image } = this.#run;
    if (this.#stopped !== null) return this.#stoppedEnd();
    if (error instanceof NotAllowed)
      return refusal(error.code, error.message, { final: error.code !== 'mountMissing' });
    if (error instanceof NotFetched)
      return refusal(error.code, error.message, { final: error.code === 'imageNotFound' });
    if (!(error instanceof EngineError))
      return failure(`the container could not be run: ${error.message}`);
    const { status, message } = error;
    if (/no such image/i.test(message))
      return refusal(
        'imageNotFound',
        `image ${image} is not on this node, and the task does not allow to pull it`,
        { final: true },
      );
    if (/no such container/i.test(message))
      return refusal(
        'containerRemoved',
        'the container was removed from outside while its task ran',
      );
    if (/bind source path does not exist/i.test(message))
      return refusal(
        'mountMissing',
        `a file or folder to mount does not exist on this node: ${message}`,
      );
    if (/network \S+ not found/i.test(message))
      return refusal(
        'networkMissing',
        `the container engine of this node has no such network: ${message}`,
      );
    const exitCode =
      status === 400 || /executable|exec format|permission denied/i.test(message)
        ? await this.#startExitCode()
        : null;
    return refusal(
      'containerNotStarted',
      `the container of ${image} could not be started: ${message}`,
      { exitCode },
    );
  }

  /**
   * Like a shell, the engine sets 127 if the program does not exist, and 126 if it cannot be
   * started.
   */
  async #startExitCode(): Promise<number | null> {
    const id = this.#id;
    if (id === null) return null;
    return this.#context.engine.inspect(id).then(
      ({ State }) => (State.ExitCode > 0 ? State.ExitCode : null),
      () => null,
    );
  }
}

/** 128 + SIGKILL */
const KILLED = 137;

class NotFetched extends Error {
  readonly code: 'imageNotFound' | 'imageNotFetched';
  constructor(image: string, { status, message }: EngineError) {
    super(
      `image ${image} ${status === 404 ? 'does not exist, or its registry does not allow this node to pull it' : 'could not be pulled'}: ${message}`,
    );
    this.code = status === 404 ? 'imageNotFound' : 'imageNotFetched';
  }
}
