/** The worker of an agent. */
import { getSocketPath } from '../client/transport/unix-socket.ts';
import { ConfigError } from '../manager/shared/config.ts';
import type { Logger } from '../shared/logger.ts';
import { systemRandom } from '../shared/random.ts';
import { StoredIdentity } from '../worker/identity.ts';
import type { WorkerCloseOptions, WorkerOptions } from '../worker/options.ts';
import { Worker } from '../worker/worker.ts';
import { getNodeFolder } from './files.ts';
import type { ManagerInfo } from './messages.ts';

/** What a worker needs from its agent. It can be sent to another process as JSON. */
export interface WorkerSetup extends ManagerInfo {
  /** Null while another agent runs the manager. That agent names the directory later. */
  readonly volumesDir: string | null;
  /**
   * The number of this process's node in the directory: 1, unless another process serves node 1.
   */
  readonly nodeNumber: number;
}

/** A worker in this process or in another. */
export interface AgentWorker {
  /** Final when `start` has resolved. */
  readonly nodeId: string;
  /** Resolves with the reason if a started worker has ended by itself. */
  readonly failed: Promise<Error>;
  /** Resolves when the node is registered. */
  start(): Promise<void>;
  setToken(token: string): void;
  close(options?: WorkerCloseOptions): Promise<void>;
}

/** The code of a ConfigError tells a service manager that a restart will not help. */
const rejectOption = (subject: string) => (error: Error) =>
  Promise.reject(new ConfigError(`${subject} ${error.message}`));

export class InProcessWorker implements AgentWorker {
  readonly worker: Worker;
  readonly failed: Promise<Error>;
  /** The worker supplies this function through its option `watchToken`. */
  setToken!: (token: string) => void;

  constructor(
    { name, directory, address, token, volumesDir, nodeNumber }: WorkerSetup,
    options: Omit<WorkerOptions, 'managers' | 'token' | 'dataDir' | 'logger'>,
    logger: Logger,
  ) {
    const { nodeId = nodeNumber === 1 ? name : `${name}-${nodeNumber}` } = options;
    this.worker = new Worker({
      // A connection over a Unix socket has no IP address from which the node's could be derived.
      ...(getSocketPath(address) === null ? {} : { advertise: '127.0.0.1' }),
      ...options,
      nodeId,
      isAgent: true,
      managers: [address],
      token,
      watchToken: (listener) => {
        this.setToken = listener;
      },
      // Other workers keep one identity for each manager address. An agent has just one identity,
      // so that its node survives the change of address when TLS is turned on.
      identity: new StoredIdentity(
        getNodeFolder(directory, nodeNumber),
        null,
        nodeId,
        systemRandom,
        volumesDir,
      ),
      logger,
    });
    this.failed = this.worker.failed;
  }

  get nodeId(): string {
    return this.worker.nodeId;
  }

  async start(): Promise<void> {
    await this.worker.isolation.catch(rejectOption('isolation:'));
    await this.worker.handlers.catch(rejectOption('the handler module'));
    await this.worker.start();
  }

  close(options?: WorkerCloseOptions): Promise<void> {
    return this.worker.close(options);
  }
}
