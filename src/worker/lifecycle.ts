/*
 * Starts and stops the parts of a worker (wiring.ts) in the right order.
 *
 * A start first prepares the machine (`#prepare`), and then runs the session with the leader. The
 * worker can end in three ways, even in the middle of its start:
 *
 *   close            running tasks get time to finish, and everything is reported (`#shutDown`)
 *   a fatal error    the attempts are stopped, and nothing is reported (`#fatal`)
 *   process exit     there is only time for one synchronous report (`#onProcessExit`)
 *
 * The first two ways finish with `#closeParts`.
 */

import { QuorateError } from '../protocol/errors.ts';
import { systemClock, waitAtMost } from '../shared/clock.ts';
import type { Endpoint } from '../shared/endpoint.ts';
import type { WorkerContext } from './context.ts';
import { describeThrown } from './executors/describe-thrown.ts';
import { InstanceHint } from './executors/docker/adoption-marker.ts';
import type { CodeOwner } from './executors/handler/current-attempt.ts';
import { installFaultHandlers, type ProcessExit } from './executors/handler/faults.ts';
import { LAST_ASSIGNMENTS_MS } from './offered-handlers.ts';
import { parseCloseOptions, type WorkerCloseOptions } from './options.ts';
import { closeOnSignals } from './signals.ts';
import { addGpus, loadIdentity, openSecrets, openVolumes } from './startup.ts';
import { WorkerParts } from './wiring.ts';

/** How long a stopping worker waits for its last acknowledgements. */
const LAST_ACKS_MS = 5000;
const REMOVE_NODE_MS = 2000;
/** If the process may be about to end, the worker blocks this long for each of its last requests. */
const LAST_REPORT_MS = 2000;
/** How long attempts get to stop when the worker gives up, and their results no longer count. */
const ABANDON_GRACE_MS = 5000;
const SLOW_LOAD_MS = 30_000;

export class WorkerLifecycle {
  readonly parts: WorkerParts;
  readonly #failed = Promise.withResolvers<Error>();
  /** Resolves with the reason if the worker stops by itself. */
  readonly failed = this.#failed.promise;
  readonly #closeOnSignal: (options: WorkerCloseOptions) => Promise<void>;
  readonly #registered = Promise.withResolvers<void>();
  readonly #identitySearch = new AbortController();
  /** Resolves when the worker has adopted its containers. It is false if the worker was stopped. */
  #prepared: Promise<boolean> | null = null;
  /** Set by `start`. It resolves when the preparation and the session have ended. */
  #running: Promise<void> | null = null;
  /** Set by the first `close` or fatal error. It resolves when all parts are closed. */
  #stopping: Promise<void> | null = null;
  #unhookProcess: () => void = () => {};

  constructor(
    options: WorkerContext['options'],
    closeOnSignal: (options: WorkerCloseOptions) => Promise<void>,
  ) {
    this.#closeOnSignal = closeOnSignal;
    this.parts = new WorkerParts(options, {
      isStarted: () => this.#running !== null,
      isStopping: () => this.#isStopping,
      onRegistered: () => this.#registered.resolve(),
      onFatal: (error) => this.#fatal(error),
    });

    this.#registered.promise.catch(() => {});
  }

  /** Resolves when the node has registered for the first time. */
  start(): Promise<void> {
    this.#running ??= this.#run().catch((error: Error) => this.#fatal(error));
    return this.#registered.promise;
  }

  /** Throws if an option is invalid. */
  close(options: WorkerCloseOptions): Promise<void> {
    const { drainMs, graceMs } = parseCloseOptions(options);
    this.#stopping ??= this.#shutDown(drainMs, graceMs, options);
    return this.#stopping;
  }

  get #isStopping(): boolean {
    return this.#stopping !== null;
  }

  async #run(): Promise<void> {
    this.#prepared = this.#prepare();
    if (await this.#prepared) await this.parts.session.run();
  }

  /** Returns false if it ends early, because the worker is stopping. */
  async #prepare(): Promise<boolean> {
    const { parts } = this;
    const { options } = parts;
    // A worker with the connection of a test leaves the process and the machine alone.
    const isRealWorker = options.connection === undefined;

    if (isRealWorker) this.#hookProcess();
    // The search for the identity can wait for a manager. Probes must get an answer meanwhile.
    if (options.listenMetrics !== undefined) await this.#serveMetrics(options.listenMetrics);

    if (isRealWorker) {
      const stored = await loadIdentity(parts, parts.token, this.#identitySearch.signal);
      parts.identity = stored ?? parts.identity;
      if (this.#isStopping) return false;
      parts.connect();
    }

    this.#openLogStore();
    if (isRealWorker) {
      await addGpus(parts);
      await parts.claims.begin();
    }
    parts.secrets = await openSecrets(parts);

    await this.#awaitHandlers().catch((cause: Error) => {
      if (!this.#isStopping) throw new Error(`the handler module ${cause.message}`, { cause });
    });
    // A stop can interrupt the loading, whose error was ignored above.
    if (!parts.offered.isLoaded) return false;

    const source = options.volumeStore ?? options.volumes ?? parts.identity.volumesDir;
    if (source !== null)
      await openVolumes(parts, source, { isGiven: options.volumes !== undefined });

    // Adopt the containers that an earlier process of this worker has left running.
    parts.containers?.images.open(parts.identity.imagesFile);
    const hint = new InstanceHint(parts.identity.instancesFile, parts.identity.bootId);
    await parts.containers?.open(hint, () => this.#isStopping);

    await parts.refreshAddress();
    return true;
  }

  /** Listens for signals, and for handlers that crash or block the process. */
  #hookProcess(): void {
    const { options, session } = this.parts;
    const removeFaultHandlers = installFaultHandlers({
      onProcessExit: (exit) => this.#onProcessExit(exit),
      onBlocked: options.embedded === undefined ? null : (...block) => this.#onBlocked(...block),
    });
    const removeSignalHandlers = closeOnSignals({
      close: this.#closeOnSignal,
      announceShutdown: (waitMs) => session.announceShutdown(waitMs),
    });

    this.#unhookProcess = () => {
      removeFaultHandlers();
      removeSignalHandlers();
    };
  }

  /** Waits for the handlers. If their import is slow or hangs, it logs why `start()` is waiting. */
  async #awaitHandlers(): Promise<void> {
    const { parts } = this;
    // Modules load in real time, even under the clock of a test.
    const timer = systemClock.after(SLOW_LOAD_MS, () =>
      parts.logger.log(
        'warn',
        'the worker has not started yet, because its handlers are still being loaded: check what their module waits for when it is imported',
      ),
    );
    await parts.handlerNames.finally(() => timer.cancel());
  }

  #openLogStore(): void {
    const { parts } = this;
    const { maxLogSize } = parts.options;
    const { logsDir } = parts.identity;
    if (logsDir !== null && maxLogSize !== 0) parts.logs.storeIn(logsDir, maxLogSize);
    parts.logs.watchDeletions(() => parts.getLeaderAccess());
  }

  /** Starts the metrics server. Rejects if the worker cannot listen on the address. */
  async #serveMetrics(listen: Endpoint): Promise<void> {
    const { serveMetrics } = await import('./metrics.ts');
    this.parts.metrics = await serveMetrics(listen, this.parts);
  }

  async #shutDown(
    drainMs: number,
    graceMs: number,
    { keepContainers = false, isLastNode = false }: WorkerCloseOptions,
  ): Promise<void> {
    const { parts } = this;
    this.#identitySearch.abort();
    // Wait until the containers have been adopted, or they would be removed without getting their
    // stop signal. There is no need to wait while the handlers are still loading, which can take
    // minutes, because no container is touched before then.
    if (parts.containers !== null && parts.offered.isLoaded) await this.#prepared?.catch(() => {});

    const isRestarting = keepContainers && parts.attempts.hasAdoptable;
    await Promise.all([
      parts.session.stopAssignments(LAST_ASSIGNMENTS_MS, isRestarting),
      parts.attempts.shutdown.run('shutdown', {
        graceMs,
        drainMs,
        keepsAdoptable: isRestarting,
        isLastNode,
      }),
    ]);

    await waitAtMost(parts.clock, LAST_ACKS_MS, parts.outbox.drained());
    const unreported = parts.outbox.unacknowledged().length;
    if (unreported > 0)
      parts.logger.log(
        'warn',
        'some attempts could not be reported before the worker stopped: the cluster will count them as lost',
        { unreported },
      );

    if (isRestarting)
      parts.logger.log(
        'info',
        'the containers of services keep running, for the next worker to adopt: to stop them too, end a worker with SIGINT',
      );
    else await parts.session.removeNode(REMOVE_NODE_MS);

    await this.#closeParts();
    // This has no effect if the worker had registered.
    this.#registered.reject(
      new QuorateError('shuttingDown', 'the worker was stopped before it was registered'),
    );
  }

  #onBlocked({ taskId, epoch }: CodeOwner, error: Error): void {
    const { parts } = this;
    parts.logger.log('error', error.message, { taskId, epoch });
    parts.options.embedded?.onBlocked(error);
  }

  /** Sends the last reports. This must be synchronous, because the process ends when it returns. */
  #onProcessExit({ owner, state, cause, isShutdown }: ProcessExit): void {
    const { parts } = this;
    if (owner !== null) {
      const { taskId, epoch } = owner;
      parts.logger.log(
        'error',
        `task ${taskId} ends this worker's process: its other tasks return to the cluster`,
        { taskId, epoch, error: cause.message },
      );
      parts.attempts.onProcessExit(owner, state, describeThrown(cause));
    }

    parts.logs.printer?.flush();
    parts.session.reportSync(isShutdown, LAST_REPORT_MS);
  }

  #fatal(error: Error): void {
    const { parts } = this;
    parts.logger.log('error', 'the worker cannot continue, and stops', { error: error.message });
    this.#registered.reject(error);
    // Set a failure exit code, so that the service manager does not see a planned stop.
    const { connection, embedded } = parts.options;
    if (connection === undefined && embedded === undefined) process.exitCode ??= 1;

    // Containers are left for the next process to adopt, unless another worker has this node now.
    const isTakenOver = error instanceof QuorateError && error.code === 'sessionSuperseded';
    const abandoned = this.#abandon({ keepContainers: !isTakenOver });
    this.#stopping ??= abandoned;
    void abandoned.then(() => this.#failed.resolve(error));
  }

  /**
   * Stops the attempts without reporting them, because the cluster would not accept the reports.
   */
  async #abandon({ keepContainers }: { readonly keepContainers: boolean }): Promise<void> {
    const { parts } = this;
    await parts.attempts.shutdown.run('superseded', {
      graceMs: ABANDON_GRACE_MS,
      keepsAdoptable: keepContainers,
    });
    await this.#closeParts();
  }

  async #closeParts(): Promise<void> {
    const { parts } = this;
    this.#identitySearch.abort();
    parts.knownManagers?.stopSearch();
    parts.session.close();
    const executorsClosed = parts.closeExecutors();
    // Close the connection first. Otherwise, somebody who is following the log of a container that
    // keeps running would be told that the log is complete.
    await parts.connection?.close();

    parts.execSessions.close();
    parts.attempts.detach();
    parts.logs.close();
    await parts.containers?.close((epoch) => parts.attempts.has(epoch));

    await this.#running;
    await executorsClosed;

    // Close these only now, because run() may have opened them at any time before it ended.
    parts.claims.close();
    if (parts.openingVolumes !== null) await parts.openingVolumes;
    await parts.volumes.close();
    parts.secrets?.close();
    await parts.metrics?.close();
    parts.logs.printer?.flush();
    await parts.identity.release();
    this.#unhookProcess();
  }
}
