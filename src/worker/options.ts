import { isIP, isIPv6 } from 'node:net';
import { checkOptions } from '../client/check-options.ts';
import { copyValue } from '../client/copy-value.ts';
import type { NodeUsage } from '../model/nodes/usage.ts';
import type { Resources } from '../model/task.ts';
import type { Duration } from '../model/text/durations.ts';
import { explainDuration, readDurationMs } from '../model/text/durations.ts';
import type { Handlers } from '../protocol/handlers.ts';
import type { Clock } from '../shared/clock.ts';
import type { Endpoint } from '../shared/endpoint.ts';
import type { ExternalLogger, Logger } from '../shared/logger.ts';
import type { Random } from '../shared/random.ts';
import type { WorkerCredentials } from './connection/keys.ts';
import type { ConnectionPort } from './connection/port.ts';
import type { ContainerPolicy } from './executors/docker/policy.ts';
import type { Isolation } from './executors/exec/launcher.ts';
import type { WorkerIdentity } from './identity.ts';
import type { Executors } from './tasks/launch.ts';
import type { VolumeShare } from './volumes/volume-locks.ts';
import type { VolumeStore } from './volumes/volume-store.ts';

/** The options of a worker. */
export interface WorkerOptions {
  /**
   * The id of the node to serve. Default: the host name. If that name is taken, the worker picks a
   * similar name.
   */
  readonly nodeId?: string | undefined;
  /** One or more managers, each as a base URL or as HOST:PORT, as for `QuorateClient`. */
  readonly managers: string | readonly string[];
  /** The token, if the managers require one: `quorate tokens create NAME --role worker`. */
  readonly token?: string | undefined;
  /** The labels of its node, which the `constraints` of tasks can select. */
  readonly labels?: { readonly [label: string]: string };
  /**
   * The resources that the node offers. By default, these are the cores and memory of the machine
   * (less a reserve, if the worker limits programs) and 10 slots. With `threads` or `processes`,
   * the default is one slot for each thread or process. If `handlers` is a list, the slots of its
   * items add up.
   */
  readonly capacity?: Partial<Resources>;
  /**
   * The ids of the devices that the worker offers, by kind: `{ gpu: ['0', '1'] }`. Each serves one
   * attempt at a time. Default: the GPUs that `nvidia-smi` lists. `{ gpu: [] }` offers none.
   */
  readonly devices?: { readonly [kind: string]: readonly string[] };
  /** A directory with one file per secret (docs/guides/worker.md). Default: no secrets. */
  readonly secrets?: string;
  /**
   * The directory for its volumes (docs/guides/volumes.md). Default: `volumes/NODE` in `dataDir`.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly volumes?: string;
  /**
   * The handlers that tasks can run. Pass an object with the functions by name, a URL, or a list of
   * these.
   *
   * The file URL of a module whose default export is `defineHandlers({...})` runs that module's
   * functions in threads. The file URL of a Python file or of an executable program runs it in
   * processes (docs/guides/python.md). So does the URL of a Python module, such as `new
   * URL('python:shop.tasks')`.
   */
  readonly handlers?: Handlers | URL | readonly (Handlers | URL)[];
  /** Threads for a handler module, each running one attempt at a time. Default: one per core. */
  readonly threads?: number;
  /**
   * How many processes to start for each Python file or program in `handlers`. A process runs one
   * attempt at a time, unless its code asks for more. Default: one per core, but no more than
   * `capacity.slots`.
   */
  readonly processes?: number;
  /** Replaces a process after this many attempts, for code that leaks. Default: never. */
  readonly maxTasksPerProcess?: number;
  /** The interpreter for Python files, such as `.venv/bin/python`. Default: `python3` in PATH. */
  readonly python?: string;
  /**
   * How long a handler that does not run in a thread may block the event loop, by computing without
   * an `await` or in a call such as `execSync`. After this time the worker ends, and its other
   * tasks will run elsewhere. If the task has a timeout, its timeout and grace period apply
   * instead. Give milliseconds or a string. Default: `'5m'`.
   */
  readonly maxBlock?: Duration;
  /**
   * Whether the worker accepts up to 16 tasks beyond its slots while its handlers are quick, so
   * that a slot does not idle between two tasks. A prefetched task that has not started within 100
   * ms returns to the cluster. Default: true.
   */
  readonly prefetch?: boolean;
  /**
   * Whether tasks may run programs. The default is true only if the worker has no handlers and no
   * remote managers.
   */
  readonly exec?: boolean;
  /**
   * The name or id of the user that programs run as. The constructor throws an error with the code
   * `invalidConfig` if the worker cannot switch to it. Default for root: `quorate-task` if it
   * exists, else `nobody`, except in a local cluster without tokens. Otherwise the worker's own
   * user.
   */
  readonly execUser?: string;
  /** The limit on processes and threads per program (with cgroups) or container. Default: 4096. */
  readonly maxProcesses?: number;
  /**
   * Whether tasks may run containers, or a policy that says what containers may use. By default,
   * containers are allowed in the same cases as `exec`, and may use everything except grants.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly containers?: boolean | ContainerPolicy;
  /**
   * The engine's socket, as a path or `unix:///PATH`. Default: DOCKER_HOST, else Docker's or Podman's.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly dockerHost?: string;
  /**
   * How a program's processes are tracked (docs/guides/worker.md#process-isolation). Default: the best
   * available mode.
   */
  readonly isolation?: Isolation;
  /** Serves `/metrics`, `/healthz` and `/readyz` if set. For port 0, see `Worker.metricsPort`. */
  readonly listenMetrics?: Endpoint;
  /**
   * The name or IP address at which others reach the instances of services on this machine.
   * Default: the address from which it reaches the managers.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly advertise?: string;
  /**
   * The IP address at which containers publish their ports. Default: the advertised address.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly bindAddress?: string;
  /**
   * The first and the last port for the instances of services. Default: `[20000, 32000]`.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly portRange?: readonly [first: number, last: number];
  /**
   * The static ports below 1024 that services may have, or null for any. Default: none.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly allowPorts?: readonly number[] | null;
  /**
   * Whether `services.exec` may run commands in its instances. Default: false.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly allowServiceExec?: boolean;
  /**
   * Leaves the process to the application, as `startAgent` does: the worker sets no exit code,
   * and calls `onBlocked` instead of ending the process after `maxBlock`.
   * @internal
   */
  readonly embedded?: Embedding;
  /**
   * For agents, which replace a revoked token: receives a function to call with each new token. A
   * worker that the managers reject then waits for one instead of stopping.
   * @internal
   */
  readonly watchToken?: (listener: (token: string) => void) => void;
  /**
   * For agents: the node belongs to the agent, so no other worker can take it while it is down.
   * @internal
   */
  readonly isAgent?: boolean;
  /** @internal For tests: replaces the WebSockets, which run in a thread. */
  readonly connection?: ConnectionPort;
  /** @internal The source of time and timers, for tests. Default: the system's. */
  readonly clock?: Clock;
  /** @internal The source of ids and of the jitter of retries, for tests. Default: the system's. */
  readonly random?: Random;
  /** `console`, pino or a similar logger. Default: warnings and errors go to stderr. */
  readonly logger?: Logger | ExternalLogger;
  /**
   * The directory for the worker's identity, which lets it keep its node across restarts. With
   * null, each start is a new worker. Default: QUORATE_DATA_DIR, else /var/lib/quorate for root and
   * ~/.local/state/quorate for other users.
   */
  readonly dataDir?: string | null;
  /**
   * The most disk space for logs of tasks under `dataDir`, in bytes. A log longer than 64 KiB is
   * stored there while its task runs, or for as long as the task asks. Collected files may use as
   * much again. 0 stores neither. Default: a tenth of the disk for each, but at most 1 GiB for logs.
   */
  readonly maxLogSize?: number;
  /**
   * Also prints each line of the tasks' output to this process's stdout, as JSON for a log
   * collector: `{ time, node, taskId, attempt, queue, stream, message }`. Secrets are masked. If
   * nothing reads stdout, lines are dropped there, and tasks do not wait. Default: false.
   */
  readonly printTaskOutput?: boolean;
  /**
   * How long an image that this worker has pulled stays after its last use, if no kept version,
   * unfinished task or schedule needs it. At most a minute on a nearly full disk. Default: `1h`.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly imageRetention?: Duration;
  /** @internal For tests: replaces the measurement of the machine. */
  readonly measureUsage?: () => NodeUsage;
  /** @internal For tests: replaces the identity under `dataDir`. */
  readonly identity?: WorkerIdentity;
  /** @internal For tests: replaces the directory for volumes. */
  readonly volumeStore?: VolumeStore;
  /** @internal For tests: replaces the built-in executors. */
  readonly executors?: Executors;
}

/** @internal How a worker cooperates with the application around it. */
export interface Embedding {
  /** Called in the middle of a handler that blocks the event loop for too long. */
  readonly onBlocked: (error: Error) => void;
  /**
   * For agents: opens the connections in the agent's thread, which saves starting another thread.
   */
  readonly connect?: (
    managers: readonly string[],
    credentials: WorkerCredentials,
  ) => ConnectionPort;
  /** For agents: called when the worker has loaded its handlers. */
  readonly onControls?: (controls: WorkerControls) => void;
  /**
   * Set if several workers share the directory for volumes, and lock each volume separately.
   * Returns whether another process may still own the whole directory.
   */
  readonly sharesVolumes?: () => boolean;
}

export type HandlerOptions = Pick<
  WorkerOptions,
  | 'handlers'
  | 'threads'
  | 'maxBlock'
  | 'processes'
  | 'maxTasksPerProcess'
  | 'python'
  | 'capacity'
  | 'isolation'
>;
/** Removes a set of handlers, and drains their attempts in the same way as `Worker.close`. */
export type RemoveHandlers = (options: WorkerCloseOptions) => Promise<void>;

/** @internal What an agent can change in its started worker. */
export interface WorkerControls {
  /** Adds handlers, which replace those of the same names until they are removed. */
  addHandlers(options: HandlerOptions): Promise<RemoveHandlers>;
  /** Removes the handlers that the worker was created with. */
  readonly removeHandlers: RemoveHandlers;
  /**
   * Takes and frees volumes in the directory `path`, as far as the running tasks allow that now.
   * `isGiven` is true if the user has chosen the directory.
   */
  shareVolumes(path: string, isGiven: boolean, share: VolumeShare): Promise<void>;
}

/** Whether it is a name or an IP address, without a port or brackets. */
export const isHost = (text: string): boolean =>
  /^[A-Za-z0-9._-]{1,253}$/.test(text) || (isIPv6(text) && !text.includes('%'));

/** Whether these are the numbers of two ports, in order. */
export const isPortRange = ([first = 0, last = 0]: readonly number[]): boolean =>
  Number.isInteger(first) &&
  Number.isInteger(last) &&
  first >= 1 &&
  first <= last &&
  last < 2 ** 16;

const isPrivilegedPort = (port: number): boolean => isPortRange([port, 1023]);

/** Throws `invalidRequest` for an unknown option, and a RangeError for a bad address or port. */
export function checkWorkerOptions(options: WorkerOptions): void {
  checkOptions('Worker', options, {
    nodeId: true,
    managers: true,
    token: true,
    labels: true,
    capacity: true,
    devices: true,
    secrets: true,
    volumes: true,
    volumeStore: 'internal',
    handlers: true,
    threads: true,
    processes: true,
    maxTasksPerProcess: true,
    python: true,
    maxBlock: true,
    prefetch: true,
    exec: true,
    execUser: true,
    maxProcesses: true,
    containers: true,
    dockerHost: true,
    isolation: true,
    listenMetrics: true,
    advertise: true,
    bindAddress: true,
    portRange: true,
    allowPorts: true,
    allowServiceExec: true,
    embedded: 'internal',
    watchToken: 'internal',
    isAgent: 'internal',
    connection: 'internal',
    clock: 'internal',
    random: 'internal',
    logger: true,
    dataDir: true,
    maxLogSize: true,
    printTaskOutput: true,
    imageRetention: true,
    measureUsage: 'internal',
    identity: 'internal',
    executors: 'internal',
  });

  const { capacity = {}, advertise, bindAddress, portRange, listenMetrics } = options;
  if (advertise !== undefined && !isHost(advertise))
    throw new RangeError(`advertise: expected a name or IP address, got ${advertise}`);
  if (listenMetrics !== undefined && typeof listenMetrics.host !== 'string')
    throw new RangeError(
      "listenMetrics: expected an object such as { host: '127.0.0.1', port: 9464 }",
    );
  if (bindAddress !== undefined && isIP(bindAddress) === 0)
    throw new RangeError(`bindAddress: expected an IP address, got ${bindAddress}`);
  if (portRange !== undefined && !isPortRange(portRange))
    throw new RangeError(`portRange: expected the first and the last port, got ${portRange}`);
  if (options.allowPorts?.some((port) => !isPrivilegedPort(port)))
    throw new RangeError(`allowPorts: expected ports below 1024, got ${options.allowPorts}`);
  checkOptions('Worker capacity', capacity, { slots: true, cpuMillis: true, memoryMiB: true });
}

/** The options of `close`. */
export interface WorkerCloseOptions {
  /**
   * How long running tasks may continue before they are stopped. Unless it is 0, instances of
   * services then wait up to their `healthyDeadline` for replacements that are starting. Default:
   * 10 s.
   */
  readonly timeout?: Duration;
  /** An upper limit on each task's own `stopTimeout`. Default: none. */
  readonly stopTimeout?: Duration;
  /**
   * Leaves the containers of services running, for the next worker with the same `dataDir` to
   * adopt. Default: false.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly keepContainers?: boolean;
  /**
   * Set this if no other node can run the instances of services. The instances then stop as soon as
   * the tasks have ended, without waiting for a replacement or for their `shutdownDelay`. Default:
   * false.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly isLastNode?: boolean;
}

/** Returns milliseconds. Throws a RangeError that names the option if the value is invalid. */
export function parseDurationOption(name: string, value: Duration): number {
  const ms = readDurationMs(value);
  if (ms >= 0) return ms;
  throw new RangeError(`${name}: ${explainDuration(value)}`);
}

/** A worker reads these options again whenever it registers, so the caller's objects will not do. */
export function copyWorkerOptions<
  Options extends Pick<WorkerOptions, 'labels' | 'capacity' | 'devices'>,
>(options: Options): Options {
  const { labels, capacity, devices } = options;
  return {
    ...options,
    ...copyValue({
      ...(labels && { labels }),
      ...(capacity && { capacity }),
      ...(devices && { devices }),
    }),
  };
}

/** The default `timeout` of `close`, also after a signal. */
export const DRAIN_MS = 10_000;

/** Throws if an option is unknown or invalid. */
export function parseCloseOptions(options: WorkerCloseOptions) {
  checkOptions('close', options, {
    timeout: true,
    stopTimeout: true,
    keepContainers: true,
    isLastNode: true,
  });
  return {
    drainMs: parseDurationOption('timeout', options.timeout ?? DRAIN_MS),
    graceMs: parseDurationOption('stopTimeout', options.stopTimeout ?? Number.POSITIVE_INFINITY),
  };
}
