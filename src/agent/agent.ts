/** A manager in a thread and a worker beside it, for both `quorate agent` and `quorate/agent`. */
import type { Worker as Thread } from 'node:worker_threads';
import { QuorateClient } from '../client/quorate-client.js';
import { getSocketPath } from '../client/unix-socket.js';
import { systemClock } from '../clock.js';
import type { Logger } from '../logger.js';
import { ConfigError } from '../manager/shared/config.js';
import type { NodeView } from '../protocol/schemas/nodes.js';
import { systemRandom } from '../random.js';
import { StoredIdentity } from '../worker/identity.js';
import type { WorkerCloseOptions, WorkerOptions } from '../worker/options.js';
import { Worker } from '../worker/worker.js';
import { getAgentFolder } from './files.js';
import type { ManagerInfo, ManagerMessage, ManagerSetup } from './messages.js';
import { startManagerThread } from './start-thread.js';
import { checkVolumesOption, prepareVolumesDir } from './volumes-dir.js';

/** A manager that takes longer to stop is ended as if by a crash, which loses nothing. */
export const MANAGER_STOP_MS = 15_000;

export interface AgentSetup {
  readonly manager: ManagerSetup;
  readonly worker: Omit<WorkerOptions, 'managers' | 'token' | 'dataDir' | 'logger'>;
  readonly logger: Logger;
}

/** The code tells a service manager that a restart does not help. */
const rejectOption = (subject: string) => (error: Error) =>
  Promise.reject(new ConfigError(`${subject} ${error.message}`));

export class RunningAgent {
  /** Resolves after a fatal error, when the agent has closed itself. */
  readonly failed: Promise<Error>;
  /** Resolves when the manager accepts the agent's token. Rejects if the agent ends before. */
  readonly serving: Promise<ManagerInfo>;
  readonly #setup: AgentSetup;
  readonly #thread: Thread;
  readonly #exited: Promise<unknown>;
  #worker: Worker | null = null;
  #error: Error | null = null;
  #settleFailed!: (error: Error) => void;
  #closing: Promise<void> | null = null;

  /** Starts the manager. */
  constructor(setup: AgentSetup) {
    const { dataDir } = setup.manager.flags;
    if (dataDir !== undefined && setup.worker.volumes !== undefined)
      checkVolumesOption(dataDir, setup.worker.volumes);
    this.#setup = setup;
    this.failed = new Promise((resolve) => {
      this.#settleFailed = resolve;
    });
    // The application's flags, such as a loader for TypeScript, are not meant for this file.
    const thread = startManagerThread({
      workerData: setup.manager,
      execArgv: [],
      name: 'quorate-manager',
    });
    this.#thread = thread.on('error', (error) => this.#fail(error));
    this.#exited = new Promise((resolve) => thread.once('exit', resolve));
    this.serving = new Promise((resolve, reject) => {
      thread.on('message', (message: ManagerMessage) => {
        if (message.type === 'log') setup.logger.log(...message.record);
        else if (message.type === 'ready') resolve(message.info);
        else this.#fail(Object.assign(message.error, { code: message.code }));
      });
      void this.#exited.then(() => reject(this.#whyEnded));
    });
  }

  /** Resolves when the worker is registered. Rejects when the agent has closed instead. */
  async startWorker(): Promise<Worker> {
    try {
      const { name, directory, address, token } = await this.serving;
      const { worker: options, logger } = this.#setup;
      const volumesDir = options.volumes ?? (await prepareVolumesDir(directory, logger));
      if (this.#closing !== null) throw this.#whyEnded;
      const { nodeId = name } = options;
      const worker = new Worker({
        ...(getSocketPath(address) === null ? {} : { advertise: '127.0.0.1' }),
        ...options,
        nodeId,
        managers: [address],
        token,
        // Not one for each address, as other workers have: the node must survive a move to TLS.
        identity: new StoredIdentity(
          getAgentFolder(directory),
          null,
          nodeId,
          systemRandom,
          volumesDir,
        ),
        logger,
      });
      this.#worker = worker;
      void worker.failed.then((error) => this.#fail(error));
      await worker.isolation.catch(rejectOption('isolation:'));
      await worker.handlers.catch(rejectOption('the handler module'));
      await worker.start();
      return worker;
    } catch (error) {
      await this.close();
      throw this.#error ?? error;
    }
  }

  /** Whether no other node could run this one's instances. False if the cluster does not respond. */
  async isLastNode(): Promise<boolean> {
    if (this.#worker === null || this.#error !== null) return false;
    const { nodeId } = this.#worker;
    const { address, token } = await this.serving;
    const client = new QuorateClient({ managers: [address], token, requestTimeout: '1s' });
    const nodes = await client.listNodes().catch(() => null);
    await client.close();
    const isOther = ({ id, state, capabilities: runs }: NodeView): boolean =>
      id !== nodeId &&
      state === 'ready' &&
      (runs === null || runs.programs || runs.containers === true);
    return nodes?.some(isOther) === false;
  }

  /** Stops the worker as `Worker.close` does, then the manager, and frees the directory. */
  async close(options?: WorkerCloseOptions): Promise<void> {
    await this.#worker?.close(options);
    this.#closing ??= this.#stopManager();
    await this.#closing;
  }

  async #stopManager(): Promise<void> {
    this.#thread.postMessage('stop');
    const timer = systemClock.after(MANAGER_STOP_MS, () => void this.#thread.terminate());
    await this.#exited;
    timer.cancel();
  }

  get #whyEnded(): Error {
    return this.#error ?? new Error('the agent was closed while it started');
  }

  #fail(error: Error): void {
    if (this.#error !== null) return;
    this.#error = error;
    // Before there is a worker, the caller gets the error from the start.
    if (this.#worker !== null) this.#setup.logger.log('error', `the agent stops: ${error.message}`);
    // A failure of the manager is no reason to stop services.
    void this.close({ keepContainers: true }).finally(() => this.#settleFailed(error));
  }
}
