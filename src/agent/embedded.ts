/**
 * Within a process, all calls of `startAgent` for the same directory share one agent. The first
 * call starts the agent, and each later call adds its handlers to the agent's worker. Each call
 * gets a share, and the agent stops when the last share is closed.
 */

import { existsSync } from 'node:fs';
import { MessageChannel } from 'node:worker_threads';
import { createTrust } from '../client/access/trust.ts';
import { copyRequest } from '../client/copy-request.ts';
import { createHttpTransport } from '../client/transport/http-call.ts';
import { LocalTransport } from '../client/transport/local.ts';
import { ConfigError } from '../manager/shared/config.ts';
import type { UnaryTransport } from '../protocol/transport.ts';
import { systemClock } from '../shared/clock.ts';
import { type Logger, toLogger } from '../shared/logger.ts';
import { getProcessWide } from '../shared/process-wide.ts';
import { createConnectionChannel } from '../worker/connection/thread.ts';
import {
  parseCloseOptions,
  type RemoveHandlers,
  type WorkerCloseOptions,
  type WorkerControls,
} from '../worker/options.ts';
import type { Worker } from '../worker/worker.ts';
import { RunningAgent } from './agent.ts';
import { getNodeFolder, toRealPath } from './files.ts';
import { differentAgent, type VolumesTurn } from './messages.ts';
import type { AgentOptions } from './options.ts';
import { findVolumesDir } from './volumes-dir.ts';
import type { InProcessWorker, WorkerSetup } from './worker.ts';

/** One call's share of an agent. */
export interface Share {
  readonly agent: EmbeddedAgent;
  /** Removes the call's handlers. The last share stops the agent. Idempotent. */
  readonly close: (options?: WorkerCloseOptions) => Promise<void>;
}

/** Starts the agent of a directory, unless this process has one. Rejects like `startAgent`. */
export async function shareAgent(options: AgentOptions): Promise<Share> {
  const { dataDir, signal } = options;
  if (typeof dataDir !== 'string' || dataDir === '')
    throw new ConfigError('dataDir is missing: give the directory for the data of this agent');

  const path = toRealPath(dataDir);
  const agents = getProcessWide('agents', new Map<string, EmbeddedAgent>());
  for (let existing = agents.get(path); existing !== undefined; existing = agents.get(path)) {
    // An earlier call may fail because of its own options or signal. This call must not inherit
    // that failure, and starts a new agent instead.
    await unlessAborted(Promise.allSettled([existing.started]), signal);
    if (agents.get(path) === existing) return existing.share(options);
  }

  const agent: EmbeddedAgent = new EmbeddedAgent(options, () => {
    if (agents.get(path) === agent) agents.delete(path);
  });
  agents.set(path, agent);
  return agent.started;
}

export class EmbeddedAgent {
  /** The share of the first call. If it rejects, the directory is free. */
  readonly started: Promise<Share>;
  readonly running: RunningAgent<InProcessWorker>;
  /** Uses HTTP while another process has the manager. */
  readonly transport: UnaryTransport;
  token = '';
  readonly #options: AgentOptions;
  readonly #logger: Logger;
  readonly #connections = createConnectionChannel();
  readonly #onClosing: () => void;
  /** The options of the open shares, oldest first. */
  readonly #shares = new Set<AgentOptions>();
  /** One promise for each closed share whose handlers still have tasks to finish. */
  readonly #removals = new Set<Promise<void>>();
  /** Set by `loadWorker`, which always ends before the worker is created. */
  #workerClass!: typeof InProcessWorker;
  /** The worker's internal operations. Valid once `started` has resolved. */
  #controls!: WorkerControls;
  #isTakingTurn = false;
  #lastTurnError = '';

  /** `onClosing` is called when the agent takes no more shares. */
  constructor(options: AgentOptions, onClosing: () => void) {
    const { dataDir, name, listen, initialCluster } = options;
    this.#options = options;
    this.#onClosing = onClosing;
    this.#logger = toLogger(options.logger);

    // A token names the CA to trust, so `onToken` replaces this.
    let trust = createTrust(undefined);
    const http = createHttpTransport({ trust: (address) => trust(address) });
    const { port1: port, port2: calls } = new MessageChannel();
    const local = new LocalTransport((request) => port.postMessage(request), systemClock);

    this.running = new RunningAgent({
      manager: {
        flags: { ...copyRequest(options.manager), dataDir, name, listen, initialCluster },
        token: options.token?.trim(),
        usesSocket: listen === undefined && initialCluster === undefined,
        logsDebug: false,
      },
      embedded: { calls, connections: this.#connections.data },
      volumes: options.worker?.volumes,
      onVolumesTurn: (turn) => void this.#takeTurn(turn),
      // The worker's code is loaded while the manager's thread loads its own.
      loadWorker: async () => {
        this.#workerClass = (await import('./worker.ts')).InProcessWorker;
      },
      createWorker: (setup) => this.#createWorker(setup),
      onToken: (token) => {
        this.token = token;
        trust = createTrust(token);
        http.setToken(token);
        local.setToken(token);
      },
      onClosing,
      logger: this.#logger,
    });

    port.on('message', (response) => local.onResponse(response));
    this.transport = this.#createTransport(http, local);
    void this.running.exited.then(this.transport.close);

    this.started = this.#start();
  }

  /** Switches from HTTP to the message port once this process runs a manager without peers. */
  #createTransport(
    http: ReturnType<typeof createHttpTransport>,
    local: LocalTransport,
  ): UnaryTransport {
    let current: typeof http | LocalTransport = http;
    void Promise.all([this.running.serving, this.running.locked]).then(
      ([{ isAlone }]) => {
        if (isAlone) current = local;
      },
      // A failed start is reported through `started`.
      () => {},
    );

    return {
      call: (...call) => current.call(...call),
      follow: (...call) => current.follow(...call),
      close: async () => {
        await Promise.all([http.close(), local.close()]);
      },
    };
  }

  /** Valid once `started` has resolved. */
  get worker(): Worker {
    return (this.running.worker as InProcessWorker).worker;
  }

  /** Adds the handlers of a later call, which replace older handlers with the same names. */
  async share(options: AgentOptions): Promise<Share> {
    const adding = this.#addHandlers(options);
    const share = this.#addShare(options, async (closeOptions) => {
      const removeHandlers = await adding.catch(() => null);
      return removeHandlers?.(closeOptions);
    });

    try {
      await adding;
      const { slots = this.worker.slots } = options.worker?.capacity ?? {};
      // This also waits until the cluster knows the new handlers.
      await unlessAborted(this.worker.setSlots(slots), options.signal);
      return share;
    } catch (error) {
      await share.close();
      throw error;
    }
  }

  async #addHandlers(options: AgentOptions): Promise<RemoveHandlers> {
    const info = await this.running.serving;
    const hasOtherName = options.name != null && options.name !== info.name;
    const hasOtherAddress = !isSameJson(listAddresses(options), listAddresses(this.#options));
    if (hasOtherName || hasOtherAddress) throw differentAgent(info);

    if (!isSameJson(listFixedOptions(options), listFixedOptions(this.#options)))
      toLogger(options.logger).log(
        'warn',
        `an agent of this process already uses ${info.directory} with other options for its manager or worker. Those stay until the process is restarted`,
      );

    return this.#controls.addHandlers({ ...options.worker, handlers: options.handlers ?? {} });
  }

  async #start(): Promise<Share> {
    const { signal } = this.#options;
    const share = this.#addShare(this.#options, (options) =>
      this.#controls.removeHandlers(options),
    );

    try {
      const { failed } = await unlessAborted(this.running.startWorker(), signal);
      void failed.then(this.#onClosing);
      return share;
    } catch (error) {
      await share.close();
      throw error;
    }
  }

  /**
   * If several processes use the directory, the process with the manager plans which process has
   * which volume. In a turn, this process takes and frees volumes according to its part of the
   * plan. The plan is repeated until it has been carried out, so a turn can be skipped, and the
   * same error is logged only once.
   */
  async #takeTurn({ share: partOfPlan, volumes }: VolumesTurn): Promise<void> {
    if (this.#isTakingTurn) return;
    this.#isTakingTurn = true;
    try {
      const [{ directory }] = await Promise.all([this.running.serving, this.started]);
      const isChosenByUser = volumes !== undefined;
      await this.#controls.shareVolumes(
        volumes ?? findVolumesDir(directory),
        isChosenByUser,
        partOfPlan,
      );
    } catch (error) {
      const { message } = error as Error;
      if (this.#shares.size > 0 && message !== this.#lastTurnError)
        this.#logger.log('error', message);
      this.#lastTurnError = message;
    } finally {
      this.#isTakingTurn = false;
    }
  }

  #createWorker(setup: WorkerSetup): InProcessWorker {
    const { handlers, worker: { volumes, ...worker } = {} } = this.#options;
    // If another process runs the manager, that process chooses the directory for volumes.
    const hasJoined = setup.volumesDir === null;
    return new this.#workerClass(
      setup,
      {
        ...worker,
        ...(volumes === undefined || hasJoined ? {} : { volumes }),
        ...(handlers === undefined ? {} : { handlers }),
        exec: false,
        containers: false,
        devices: { gpu: [] },
        embedded: {
          onBlocked: (error) => {
            const newest =
              [...this.#shares].findLast((options) => options.onBlocked) ?? this.#options;
            newest.onBlocked?.(error);
          },
          ...(setup.isAlone && { connect: this.#connections.open }),
          // The folder of node 2 exists once a second process has used the directory.
          sharesVolumes: () => existsSync(getNodeFolder(setup.directory, 2)),
          onControls: (controls) => {
            this.#controls = controls;
          },
        },
      },
      this.#logger,
    );
  }

  #addShare(given: AgentOptions, removeHandlers: RemoveHandlers): Share {
    // Two calls may pass the same object.
    const options = { ...given };
    this.#shares.add(options);

    const leave = async (closeOptions: WorkerCloseOptions): Promise<void> => {
      this.#shares.delete(options);
      if (this.#shares.size > 0) {
        const removal = removeHandlers(closeOptions);
        this.#removals.add(removal);
        await removal;
        this.#removals.delete(removal);
        return;
      }

      // The last share closes the agent, which drains all handlers. That must not cut short the
      // time that an earlier share gave its tasks to end.
      this.#onClosing();
      if (this.#removals.size > 0)
        await Promise.all([...this.#removals, removeHandlers(closeOptions)]);
      await this.running.close(closeOptions);
    };

    let leaving: Promise<void> | null = null;
    return {
      agent: this,
      async close(closeOptions = {}) {
        // Reject invalid options before anything is closed.
        parseCloseOptions(closeOptions);
        leaving ??= leave(closeOptions);
        return leaving;
      },
    };
  }
}

const isSameJson = (a: unknown, b: unknown): boolean => JSON.stringify(a) === JSON.stringify(b);

function listAddresses({ listen, initialCluster }: AgentOptions): unknown[] {
  return [listen, String(initialCluster)];
}

/** The options that a later call in the same process cannot change. */
function listFixedOptions({ manager = {}, worker = {} }: AgentOptions): unknown[] {
  const { labels, secrets, volumes, maxLogSize, capacity } = worker;
  const logs = [maxLogSize, worker.printTaskOutput];
  return [
    copyRequest(manager),
    labels,
    secrets,
    volumes,
    ...logs,
    capacity?.cpuMillis,
    capacity?.memoryMiB,
  ];
}

/** Rejects with the reason of `signal` if it aborts before `promise` settles. */
function unlessAborted<Value>(promise: Promise<Value>, signal?: AbortSignal): Promise<Value> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal?.reason);
    if (signal?.aborted === true) abort();
    signal?.addEventListener('abort', abort);
    void promise.then(resolve, reject).then(() => signal?.removeEventListener('abort', abort));
  });
}
