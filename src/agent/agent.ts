/*
 * An agent is a manager in a thread (thread.ts), and a worker beside it. This is the main thread's
 * side, for both the command `quorate agent` and the library `quorate-cluster/agent`. It starts the thread,
 * waits until the manager serves, and then starts the worker. They stop in the reverse order.
 */

import { resolve as resolvePath } from 'node:path';
import type { Worker as Thread } from 'node:worker_threads';
import { QuorateClient } from '../client/quorate-client.ts';
import { QuorateError } from '../protocol/errors.ts';
import type { NodeView } from '../protocol/schemas/nodes.ts';
import { pause, systemClock, waitAtMost } from '../shared/clock.ts';
import { prepareThreadHeap } from '../shared/heap-size.ts';
import type { Logger } from '../shared/logger.ts';
import { listTrustedCas } from '../shared/trusted-cas.ts';
import type { WorkerCloseOptions } from '../worker/options.ts';
import type {
  EmbeddedPorts,
  ManagerInfo,
  ManagerMessage,
  ManagerSetup,
  ThreadSetup,
  VolumesTurn,
} from './messages.ts';
import { startManagerThread } from './start-thread.ts';
import { checkVolumesOption, prepareVolumesDir } from './volumes-dir.ts';
import type { AgentWorker, WorkerSetup } from './worker.ts';

/** A manager that takes longer to stop is ended as if by a crash, which loses nothing. */
export const MANAGER_STOP_MS = 15_000;
/** The pause before a worker is started again. It doubles while workers end within `STABLE_MS`. */
const MIN_RESTART_MS = 100;
const MAX_RESTART_MS = 10_000;
const STABLE_MS = 10_000;
const METRICS_TIMEOUT_MS = 30_000;

export interface AgentSetup<Worker extends AgentWorker> {
  readonly manager: ManagerSetup;
  /** Present if the agent runs inside an application, and absent for the command. */
  readonly embedded?: EmbeddedPorts;
  /** Called when the agent begins to stop, also after a failure. */
  readonly onClosing?: () => void;
  /** The directory for volumes, if the user has chosen one. */
  readonly volumes: string | undefined;
  /** If processes share the data directory, this tells the worker which volumes to take or free. */
  readonly onVolumesTurn?: (turn: VolumesTurn) => void;
  /** `createWorker` is called only after this has resolved. */
  readonly loadWorker?: () => Promise<unknown>;
  readonly createWorker: (setup: WorkerSetup) => Worker;
  /** Called with the agent's first token, and with each later one. */
  readonly onToken?: (token: string) => void;
  readonly logger: Logger;
}

function canRunInstances({ state, capabilities }: NodeView): boolean {
  if (state !== 'ready') return false;
  // A node that declares no capabilities may run anything.
  if (capabilities === null) return true;
  return capabilities.programs || capabilities.containers === true;
}

export class RunningAgent<Worker extends AgentWorker> {
  readonly #failure = Promise.withResolvers<Error>();
  readonly #serving = Promise.withResolvers<ManagerInfo>();
  readonly #locked = Promise.withResolvers<void>();
  /** Resolves after a fatal error of the manager, when the agent has closed itself. */
  readonly failed = this.#failure.promise;
  /** Resolves when the manager accepts the agent's token. Rejects if the agent ends before. */
  readonly serving = this.#serving.promise;
  /**
   * Resolves when this agent holds the lock and so runs the manager: at its start, or by takeover.
   */
  readonly locked = this.#locked.promise;
  /** Resolves when the thread has ended. */
  readonly exited: Promise<unknown>;
  readonly #setup: AgentSetup<Worker>;
  readonly #thread: Thread;
  readonly #metricsWaiters = new Set<(text: string | null) => void>();
  /** Whether `locked` has resolved. */
  #isLocked = false;
  /** Each process on the data directory has its own number. The thread reports it with `ready`. */
  #nodeNumber = 1;
  /** Aborted as soon as `close` is called. No worker is started after that. */
  readonly #closeRequest = new AbortController();
  #token: string | undefined;
  #worker: Worker | null = null;
  /** The first fatal error of the thread. */
  #error: Error | null = null;
  /** Null until `close` has stopped the worker, and has told the manager to stop. */
  #managerStopped: Promise<void> | null = null;

  /** Starts the manager. */
  constructor(setup: AgentSetup<Worker>) {
    const { dataDir } = setup.manager.flags;
    if (dataDir !== undefined && setup.volumes !== undefined)
      checkVolumesOption(dataDir, setup.volumes);

    this.#setup = setup;

    const { embedded = null } = setup;
    const thread = startManagerThread({
      workerData: {
        ...setup.manager,
        embedded,
        volumes: setup.volumes && resolvePath(setup.volumes),
        cas: listTrustedCas(),
      } satisfies ThreadSetup,
      transferList: embedded === null ? [] : [embedded.calls, embedded.connections.port],
      // The application's flags, such as a loader for TypeScript, are not meant for the thread.
      execArgv: [],
      name: 'quorate-manager',
      resourceLimits: prepareThreadHeap(),
    });
    this.#thread = thread.on('error', (error: Error) => this.#fail(error));
    this.exited = new Promise((resolve) => thread.once('exit', resolve));

    thread.on('message', (message: ManagerMessage) => this.#onMessage(message));
    void this.exited.then(() => this.#serving.reject(this.#whyEnded));
  }

  #onMessage(message: ManagerMessage): void {
    switch (message.type) {
      case 'log':
        this.#setup.logger.log(...message.record);
        return;
      case 'metrics':
        this.#onMetrics(message.text);
        return;
      case 'volumes':
        this.#setup.onVolumesTurn?.(message);
        return;
      case 'locked':
        this.#isLocked = true;
        this.#locked.resolve();
        return;
      case 'ready':
        this.#nodeNumber = message.nodeNumber;
        this.#setToken(message.info.token);
        this.#serving.resolve(message.info);
        return;
      case 'failed':
        this.#fail(Object.assign(message.error, { code: message.code }));
    }
  }

  /** The latest worker, or null before the first. */
  get worker(): Worker | null {
    return this.#worker;
  }

  /** Must be called only after `locked` has resolved. */
  async #prepareVolumesDir(): Promise<string> {
    const { volumes, logger } = this.#setup;
    return volumes ?? prepareVolumesDir((await this.serving).directory, logger);
  }

  /**
   * The manager's metrics as text. Rejects with `shuttingDown`, or after a while with `noLeader`.
   */
  async metrics(): Promise<string> {
    const { promise: response, resolve: waiter } = Promise.withResolvers<string | null>();
    this.#metricsWaiters.add(waiter);
    if (this.#managerStopped === null) this.#thread.postMessage('metrics');
    else waiter(null);

    const isInTime = await waitAtMost(systemClock, METRICS_TIMEOUT_MS, response);
    this.#metricsWaiters.delete(waiter);
    if (!isInTime)
      throw new QuorateError(
        'noLeader',
        `the manager sent no metrics within ${METRICS_TIMEOUT_MS} ms`,
      );

    const text = await response;
    if (text === null) throw new QuorateError('shuttingDown', 'the agent is closed');
    return text;
  }

  /** `text` is null if the agent has closed. */
  #onMetrics(text: string | null): void {
    for (const waiter of this.#metricsWaiters) waiter(text);
  }

  /**
   * Resolves when a new worker is registered. Rejects if it fails first, or if the agent closes.
   */
  async startWorker(): Promise<Worker> {
    const [info] = await Promise.all([this.serving, this.#setup.loadWorker?.()]);
    const volumesDir = this.#isLocked ? await this.#prepareVolumesDir() : null;
    if (this.#closeRequest.signal.aborted) throw this.#whyEnded;

    const worker = this.#setup.createWorker({
      ...info,
      token: this.#token,
      volumesDir,
      nodeNumber: this.#nodeNumber,
    });
    this.#worker = worker;

    try {
      await worker.start();
      return worker;
    } catch (error) {
      await worker.close({ timeout: 0, keepContainers: true });
      throw this.#error ?? error;
    }
  }

  /**
   * Starts a worker, and starts a new worker whenever the current one ends. Resolves when the first
   * worker is registered or has failed. A failure of the first worker rejects only if the manager
   * has no peers, because peers may need this manager's vote.
   */
  async superviseWorker(): Promise<void> {
    const { hasPeers } = await this.serving;
    const first = this.startWorker();
    await first.catch((error: Error) => {
      if (!hasPeers || this.#closeRequest.signal.aborted) throw error;
    });
    void this.#restartAfter(first);
  }

  async #restartAfter(first: Promise<Worker>): Promise<void> {
    const { signal } = this.#closeRequest;
    let pauseMs = 0;
    let started = first;
    for (;;) {
      const startedAt = systemClock.nowMs();
      // The worker fails either at its start, or at some time afterwards.
      const { message } = await started.then(
        ({ failed }) => failed,
        (error: Error) => error,
      );
      if (signal.aborted) return;

      if (systemClock.nowMs() - startedAt > STABLE_MS) pauseMs = 0;
      pauseMs = Math.min(MAX_RESTART_MS, Math.max(MIN_RESTART_MS, 2 * pauseMs));
      this.#setup.logger.log('error', `the worker has failed, and is started again: ${message}`, {
        pauseMs,
      });
      await pause(systemClock, pauseMs, signal);
      started = this.startWorker();
    }
  }

  #setToken(token: string | undefined): void {
    if (token === undefined) return;
    this.#token = token;
    this.#worker?.setToken(token);
    this.#setup.onToken?.(token);
  }

  /**
   * Whether no other node could run this node's instances. False if the cluster does not respond.
   */
  async isLastNode(): Promise<boolean> {
    if (this.#worker === null || this.#error !== null) return false;

    const { nodeId } = this.#worker;
    const { address } = await this.serving;
    const client = new QuorateClient({
      managers: [address],
      token: this.#token,
      requestTimeout: '1s',
    });
    const nodes = await client.nodes.list().catch(() => null);
    await client.close();

    if (nodes === null) return false;
    return !nodes.some((node) => node.id !== nodeId && canRunInstances(node));
  }

  /** Stops the worker as `Worker.close` does, then the manager, and frees the directory. */
  async close(options?: WorkerCloseOptions): Promise<void> {
    this.#closeRequest.abort();
    this.#setup.onClosing?.();
    await this.#worker?.close(options);
    this.#managerStopped ??= this.#stopManager();
    await this.#managerStopped;
  }

  async #stopManager(): Promise<void> {
    this.#thread.postMessage('stop');
    const timer = systemClock.after(MANAGER_STOP_MS, () => void this.#thread.terminate());
    await this.exited;
    timer.cancel();
    this.#onMetrics(null);
  }

  get #whyEnded(): Error {
    return this.#error ?? new Error('the agent was closed while it started');
  }

  #fail(error: Error): void {
    if (this.#error !== null) return;
    this.#error = error;
    // If there is no worker yet, the start itself rejects with the error, so it is not logged.
    if (this.#worker !== null) this.#setup.logger.log('error', `the agent stops: ${error.message}`);
    // A failure of the manager is no reason to stop services.
    void this.close({ timeout: 0, keepContainers: true }).finally(() =>
      this.#failure.resolve(error),
    );
  }
}
