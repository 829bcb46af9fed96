/** `quorate-cluster/agent`: a whole installation inside an application (docs/operations/agent.md). */
import { copyValue } from '../client/copy-value.ts';
import { QuorateClient } from '../client/quorate-client.ts';
import type { Handlers } from '../protocol/handlers.ts';
import type { WorkerCloseOptions } from '../worker/options.ts';
import { copyWorkerOptions } from '../worker/options.ts';
import type { Worker } from '../worker/worker.ts';
import { shareAgent } from './embedded.ts';
import { type AgentOptions, checkAgentOptions } from './options.ts';

export type { AgentOptions } from './options.ts';

/** A running agent. It keeps the process alive until `close`. */
export interface Agent<HandlerMap extends Handlers = Handlers> {
  /** A client with the role admin. It closes with the agent. */
  readonly client: QuorateClient<HandlerMap>;
  /** The worker that runs the handlers, for its events, counts, `pause` and `setSlots`. */
  readonly worker: Worker;
  /** The base URL of the API, for the `managers` of other clients and workers. */
  readonly address: string;
  /**
   * The admin token of `client`. If it is revoked, the agent creates another, which appears here.
   */
  readonly token: string;
  /**
   * Resolves with the reason if the agent has stopped by itself, for example on a disk failure.
   * `dataDir` is free by then. Never rejects, and stays pending after `close`. If only the worker
   * stops, `worker.failed` resolves instead, and the manager keeps running.
   */
  readonly failed: Promise<Error>;
  /**
   * The manager's `quorate_*` metrics in Prometheus's text format, for the application's own
   * endpoint. All agents of a directory return the same series. Rejects with a QuorateError:
   * shuttingDown if the agent has stopped, or noLeader after 30 s without a manager.
   */
  readonly metrics: () => Promise<string>;
  /**
   * Stops the worker as `Worker.close` does, then the manager, and frees `dataDir`. While another
   * agent of this process uses `dataDir`, it stops only its own handlers and client. Idempotent.
   */
  readonly close: (options?: WorkerCloseOptions) => Promise<void>;
  /** Calls `close` with its defaults at the end of a block with `await using`. */
  readonly [Symbol.asyncDispose]: () => Promise<void>;
}

/**
 * Starts a durable manager in a thread, and a worker for `handlers`. If `dataDir` is empty, the
 * agent creates a new cluster, or joins `initialCluster`. The call resolves when tasks can run, so
 * with `initialCluster` it waits for a majority of the agents.
 *
 * If the process gets a signal that would end it, the worker is drained first, like any `Worker`.
 * If your application listens to that signal, it must call `close` itself.
 *
 * If another `startAgent` of the same user is already using `dataDir`, the new agent joins that
 * agent, and takes over the manager when that agent ends. Agents within one process share a worker,
 * and a newer handler replaces an older handler of the same name.
 * @throws An error with a `code` from docs/reference/errors.md, such as storageLocked,
 * invalidConfig or addressInUse; or the reason of `signal`. After an error, `dataDir` is free
 * again.
 */
export async function startAgent<HandlerMap extends Handlers = Handlers>(
  given: AgentOptions<HandlerMap>,
): Promise<Agent<HandlerMap>> {
  checkAgentOptions(given);
  const options = {
    ...given,
    ...(given.manager && { manager: copyValue(given.manager) }),
    ...(given.worker && { worker: copyWorkerOptions(given.worker) }),
  };
  const { handlers, middleware = [], signal } = options;
  signal?.throwIfAborted();

  const { agent, close } = await shareAgent(options);
  try {
    const { address } = await agent.running.serving;
    // The client can check inputs only if it has the handlers themselves, and not their files.
    const isHandlerMap =
      handlers !== undefined && !(handlers instanceof URL || Array.isArray(handlers));
    const client = new QuorateClient<HandlerMap>({
      managers: [address],
      transport: agent.transport,
      middleware,
      ...(isHandlerMap && { handlers: handlers as HandlerMap }),
    });
    // Otherwise a waiting client would mistake the ended manager for an outage, and wait forever.
    void agent.running.exited.then(() => client.close());

    let isClosed = false;
    const closeAgent = async (closeOptions?: WorkerCloseOptions): Promise<void> => {
      await close(closeOptions);
      // The client closes last, because handlers may use it until they end.
      await client.close();
      isClosed = true;
    };

    return {
      client,
      worker: agent.worker,
      address,
      get token() {
        return agent.token;
      },
      failed: new Promise((resolve) => {
        void agent.running.failed.then(async (error) => {
          await client.close();
          if (!isClosed) resolve(error);
        });
      }),
      metrics: () => agent.running.metrics(),
      close: closeAgent,
      [Symbol.asyncDispose]: () => closeAgent(),
    };
  } catch (error) {
    await close();
    throw error;
  }
}
