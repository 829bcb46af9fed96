import { existsSync, realpathSync } from 'node:fs';
import { resolve } from 'node:path';
import { isWindows } from '../../system/platform.ts';
import { isLoopback } from '../client/transport/loopback.ts';
import type { Capabilities } from '../model/node.ts';
import { GRANT_ADVICE, parseGrant } from '../model/options/engine.ts';
import type { Logger } from '../shared/logger.ts';
import type { WorkerContext } from './context.ts';
import { type CreatedHandlers, createHandlers } from './create-handlers.ts';
import { findDockerSocket, parseDockerHost } from './executors/docker/docker-config.ts';
import { ContainerExecutor, type ContainerExecutorOptions } from './executors/docker/executor.ts';
import { ALLOW_ALL, type ContainerPolicy } from './executors/docker/policy.ts';
import { ExecExecutor } from './executors/exec/exec.ts';
import { chooseExecUser, type ExecUser, warnIfReadable } from './executors/exec/exec-user.ts';
import type { Isolation } from './executors/exec/launcher.ts';
import { openLimits } from './executors/exec/limits.ts';
import { SharedMemoryLimit } from './executors/exec/shared-memory-limit.ts';
import type { HandlerInfo } from './executors/handler/describe.ts';
import { parseDurationOption, type WorkerOptions } from './options.ts';
import { findOwnInstance } from './own-instance.ts';
import { DEFAULT_MAX_PROCESSES, maxTaskMemoryMiB } from './resources/cgroups.ts';
import type { Executors } from './tasks/launch.ts';

/** The executors of a worker, and what they can do. */
export interface ExecutorSet {
  readonly executors: Executors;
  /** How the processes of programs are tracked. It resolves with null if no programs run here. */
  readonly isolation: Promise<Isolation | null>;
  /** Whether control groups hold each program to the memory and CPU that it asked for. */
  readonly limits: boolean;
  /** The memory limit of all programs together, or null if there is none. */
  readonly maxMemoryMiB: number | null;
  readonly execUser: ExecUser | null;
  readonly handlers: Promise<HandlerInfo>;
  readonly close: CreatedHandlers['close'];
}

/** If all managers are local, any client that can submit tasks can already run programs here. */
function runsProgramsByDefault({ handlers, managers }: WorkerContext['options']): boolean {
  if (isWindows || handlers !== undefined) return false;
  const isInstanceOfService = findOwnInstance() !== null;
  return managers.every(isLoopback) && !isInstanceOfService;
}

/**
 * Throws `invalidConfig` on Windows, where a worker runs only handlers. `option` names the option
 * that asked for programs or containers.
 */
export function rejectOnWindows(option: string, what: 'programs' | 'containers'): void {
  if (!isWindows) return;
  const message = `${option}: ${what} need Linux, and a worker on Windows runs only handlers. Leave this out, or start the worker in WSL 2`;
  throw Object.assign(new Error(message), { code: 'invalidConfig' });
}

function checkExecutorOptions({
  maxProcesses = DEFAULT_MAX_PROCESSES,
  exec,
  containers,
  dockerHost,
}: WorkerOptions): void {
  if (!Number.isInteger(maxProcesses) || maxProcesses < 1)
    throw new RangeError(`maxProcesses: expected a whole number from 1, got ${maxProcesses}`);
  if (typeof containers === 'object') containers.grants?.forEach(requireValidGrant);
  if (dockerHost !== undefined) parseDockerHost(dockerHost);
  if (exec) rejectOnWindows('exec', 'programs');
  if (containers) rejectOnWindows('containers', 'containers');
}

/** Creates the executor for handlers, and the executor for programs if the worker may run them. */
export function createExecutors(
  context: WorkerContext,
  onHandlersChanged?: () => void,
): ExecutorSet {
  const { options, devices, clock, logger } = context;
  checkExecutorOptions(options);

  const runsPrograms =
    options.executors === undefined && (options.exec ?? runsProgramsByDefault(options));
  const execUser = runsPrograms ? resolveExecUser(options, logger) : null;
  const { handler, handlers, close } = createHandlers(options, clock, logger, onHandlersChanged);
  const noPrograms = {
    isolation: Promise.resolve(null),
    limits: false,
    maxMemoryMiB: null,
    execUser,
    handlers,
    close,
  };
  if (options.executors !== undefined) return { executors: options.executors, ...noPrograms };
  if (!runsPrograms) return { executors: { handler }, ...noPrograms };

  // Opening the limits may move this process to another control group. That must happen before the
  // executor starts any processes, because they inherit the group.
  const limits = openLimits(clock, logger, {
    maxMemoryMiB: options.capacity?.memoryMiB,
    maxProcesses: options.maxProcesses,
  });
  const exec = new ExecExecutor({
    get nodeId() {
      return context.nodeId;
    },
    clock,
    logger,
    isolation: options.isolation ?? null,
    // `limits` is null if the worker cannot create control groups. The fallback enforces nothing,
    // and only detects that the kernel has killed a program for lack of memory.
    limits: limits ?? SharedMemoryLimit.open(),
    user: execUser,
    hasGpus: () => devices.has('gpu'),
  });
  const closeBoth = () => {
    exec.close();
    limits?.close();
    return close();
  };

  return {
    executors: { exec, handler },
    limits: limits !== null,
    maxMemoryMiB: limits?.maxMemoryMiB ?? null,
    execUser,
    isolation: exec.isolation,
    handlers,
    close: closeBoth,
  };
}

function resolveExecUser(
  { execUser, token, managers, secrets }: WorkerContext['options'],
  logger: Logger,
): ExecUser | null {
  const development = token === undefined && managers.every(isLoopback);
  const user = chooseExecUser(execUser, development);
  if (user !== null) {
    logger.log('info', `programs run as the user ${user.name}`);
    if (secrets !== undefined) warnIfReadable(user, secrets, logger);
  } else if (!development || secrets !== undefined) {
    logger.log(
      // No warning if the operator chose the worker's own user explicitly.
      execUser === undefined ? 'warn' : 'info',
      "programs run as the worker's own user, so they can read its key, its token and its secrets: to prevent that, start the worker as root with --exec-user USER",
    );
  }
  return user;
}

function requireValidGrant(text: string): string {
  const grant = parseGrant(text);
  if (grant === null) throw new RangeError(`containers.grants: ${GRANT_ADVICE}, got ${text}`);
  return grant;
}

function toPolicy(containers: WorkerOptions['containers']): ContainerPolicy {
  if (typeof containers !== 'object') return ALLOW_ALL;
  const grants = (containers.grants ?? []).map(requireValidGrant);
  return { ...containers, grants };
}

/**
 * What the worker allows, so that the managers place no instance that it would refuse. A setting of
 * null allows anything, and is left out.
 */
export function listAllowed({
  containers,
  allowPorts = [],
}: WorkerOptions): NonNullable<Capabilities['allows']> {
  const { mounts, networks, users, ulimits = {}, grants = [] } = toPolicy(containers);
  // A task may name an allowed directory through its link, or by its real path.
  const toPaths = (path: string) => [
    resolve(path),
    existsSync(path) ? realpathSync(path) : resolve(path),
  ];
  return {
    ...(allowPorts && { ports: allowPorts }),
    ...(mounts && { mounts: [...new Set(mounts.flatMap(toPaths))] }),
    ...(networks && { networks }),
    ...(users && { users }),
    ...(ulimits && { ulimits }),
    ...(grants.length > 0 && { grants }),
  };
}

/** Returns null if tasks may not run containers here. */
export function createContainerExecutor(
  { options, devices, clock, logger, reregister }: WorkerContext,
  rest: Pick<ContainerExecutorOptions, 'worker' | 'isNeeded' | 'onAdopted'>,
): ContainerExecutor | null {
  const isAllowedByDefault = options.exec !== false && runsProgramsByDefault(options);
  const { containers = isAllowedByDefault } = options;
  const isWanted = containers !== false && options.executors === undefined;
  if (!isWanted) return null;

  const socket =
    options.dockerHost === undefined ? findDockerSocket() : parseDockerHost(options.dockerHost);
  if (socket === null) return null;

  // These are only numbers for the container executor, which does not use `openLimits`.
  const limits = {
    maxMemoryMiB: maxTaskMemoryMiB(options.capacity?.memoryMiB),
    maxProcesses: options.maxProcesses ?? DEFAULT_MAX_PROCESSES,
  };
  return new ContainerExecutor({
    ...rest,
    socket,
    imageRetentionMs: parseDurationOption('imageRetention', options.imageRetention ?? '1h'),
    limits,
    policy: toPolicy(containers),
    hasGpus: () => devices.has('gpu'),
    onChange: reregister,
    clock,
    logger,
  });
}
