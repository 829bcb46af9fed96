/*
 * The instance in which a dump is loaded or checked. Host names and static ports lead to an instance
 * whether it is healthy or not, so this instance has neither. A container runs on the engine's
 * default network, and publishes no port. A program gets random ports. An offline instance has only
 * its own loopback interface.
 */

import { toLocalName } from '../../model/application.js';
import { must } from '../../model/invariant.js';
import { SERVICE_ROWS } from '../../model/options/service.js';
import {
  findDefaultPort,
  type HealthCheck,
  type InstanceOptions,
  type InstanceStatus,
} from '../../model/service.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import type { Loader } from '../../protocol/backups/volume-steps.js';
import type { Executor, StartedContainer } from '../executors/executor.js';
import { SecretMask } from '../executors/mask.js';
import type { AttemptResources, PortBinding } from '../resources/attempt-resources.js';
import { openTo, setOwnerOnce } from '../volumes/volume-store.js';
import { checkTcp } from '../services/checks.js';
import { InstanceAttempt } from '../services/instance.js';
import { announce, type RestoreContext, type VolumeTaskContext } from './context.js';
import { isolateProgram, isolateRun } from './isolation.js';
import { type OpenSandbox, parseListeningPorts } from './sandbox.js';
import { pause } from '../../shared/clock.js';

const POLL_MS = 100;
const CONNECT_MS = 1000;
const EXEC_MS = 30_000;
/** A database that has just loaded a dump has more to write at its end than usual. */
const MIN_STOP_MS = 60_000;

const TCP_TABLES = ['/proc/net/tcp', '/proc/net/tcp6'];
/** An image with init scripts has a shell, but may lack cat. */
const PRINT_FILES = 'for file do while read -r line; do echo "$line"; done < "$file"; done';

export interface TemporaryInstanceOptions extends Omit<Loader, 'dumps'> {
  /** Whether the instance runs without a network. The instances of a test never have a network. */
  readonly isOffline: boolean;
  /** Whether the data is still needed after a failure, so that the instance must not simply be killed. */
  readonly keepsData?: boolean;
}

type TemporaryRun = Awaited<ReturnType<typeof prepareTemporaryRun>>;

/** Calls `work` once the instance is ready, and then stops the instance. */
export async function withTemporaryInstance<Result>(
  context: RestoreContext,
  options: TemporaryInstanceOptions,
  work: (instance: InstanceAttempt) => Promise<Result>,
): Promise<Result> {
  const { assignment, keepsData } = options;
  const isOffline = options.isOffline || context.isTest;
  const run = await prepareTemporaryRun(context, assignment, isOffline);
  const isProgram = assignment.run.type === 'exec';
  const sandbox = isProgram ? await isolateProgram(context, isOffline) : null;
  const hasOwnNetwork = isOffline && (sandbox !== null || !isProgram);

  const { instance, requireRunning, isReady } = start(
    context,
    { ...options, isOffline: hasOwnNetwork },
    run,
    sandbox,
  );
  const fullGraceMs = Math.max(assignment.stopTimeout, MIN_STOP_MS);
  let graceMs = keepsData ? fullGraceMs : 0;
  try {
    for (let isWaiting = true; isWaiting; ) {
      await pause(context.instanceHost.clock, POLL_MS, context.signal);
      isWaiting = !isReady();
      // Check the static ports even in a test, where nobody can reach them, because a test must
      // fail wherever a real restore would fail.
      if (!hasOwnNetwork || !options.isOffline)
        await refuseStaticPorts(context, assignment, hasOwnNetwork ? sandbox : null);
    }

    const result = await work(instance);
    requireRunning();
    announce(context, 'stopping the temporary instance');
    graceMs = fullGraceMs;
    return result;
  } finally {
    await stop(instance, graceMs, context.signal);
    sandbox?.close();
  }
}

/** What an executor needs to run a service on the new directories. Throws if a secret is missing. */
export async function prepareTemporaryRun(
  context: RestoreContext,
  usual: Assignment,
  isOffline: boolean,
) {
  const assignment = { ...usual, run: await isolateRun(context, usual.run, isOffline) };
  const executor = context.findExecutor(assignment);
  if (executor === undefined) throw new Error(`this worker does not run ${usual.run.type} tasks`);

  const resources = {
    devices: {},
    ...context.readSecrets(assignment),
    ...mountVolumes(context, assignment),
  };

  // Keep the output private, because a database logs each statement that it rejects.
  const hooks = { ...context.hooks, output: context.privateOutput };
  const mask = new SecretMask(resources.secrets);
  context.privateOutput.mask(mask);
  return { assignment, executor, hooks, resources, mask };
}

/** `requireRunning` throws if the instance has ended, and `isReady` also throws if its time is up. */
function start(
  context: RestoreContext,
  temporary: TemporaryInstanceOptions,
  { assignment, executor, hooks, resources, mask }: TemporaryRun,
  sandbox: OpenSandbox | null,
) {
  const check = chooseCheck(temporary);
  const options = isolateOptions(assignment, check);
  let status: InstanceStatus | null = null;
  const instance = new InstanceAttempt(
    {
      assignment: { ...assignment, instance: options },
      options,
      executor: waitingForPorts(context, executor, check, temporary.assignment),
      hooks,
      resources: { ...resources, ...(sandbox && { sandbox }) },
      ranMs: 0,
      report(reported, onAccepted) {
        status = reported;
        // Accept every report, or an instance that has exited would be restarted on half-loaded
        // data.
        onAccepted?.();
      },
    },
    { ...context.instanceHost, getBindAddress: async () => null },
  );

  let end: string | null = null;
  void instance.done.then(({ result }) => {
    end = result.error ?? 'it has exited';
  });

  const subject = temporary.isOffline
    ? 'the temporary instance, which runs without a network,'
    : 'the temporary instance';
  const requireRunning = (): void => {
    context.signal.throwIfAborted();
    if (end !== null) throw new Error(`${subject} has failed: ${mask.text(end)}`);
  };
  const isReady = (): boolean => {
    requireRunning();
    if (status?.health !== 'unhealthy') return instance.isHealthy;
    // Keep the message private, because it contains the output of the check's command.
    context.privateOutput.write('stderr', Buffer.from(`${status.message}\n`));
    throw new Error(
      `${subject} has not passed its ${temporary.ready ? 'ready command' : 'health check'} within the service's healthyDeadline`,
    );
  };
  return { instance, requireRunning, isReady };
}

/** The exit code does not matter, because many programs die by their stop signal. */
async function stop(
  instance: InstanceAttempt,
  graceMs: number,
  signal: AbortSignal,
): Promise<void> {
  const kill = (): void => instance.stop('cancelled', 0);
  signal.addEventListener('abort', kill);
  instance.stop('cancelled', signal.aborted ? 0 : graceMs);
  await instance.done;
  await instance.leftover();
  signal.removeEventListener('abort', kill);
}

function chooseCheck({
  assignment,
  ready,
  isOffline,
}: TemporaryInstanceOptions): HealthCheck | null {
  const toCheck = (argv: readonly string[]): HealthCheck => ({
    ...SERVICE_ROWS.healthCheck.default,
    type: 'command',
    argv,
  });
  if (ready !== null) return toCheck(ready);

  const { healthCheck, ports } = must(assignment.instance, 'a loader is an instance');
  const needsNetwork =
    healthCheck === null ? findDefaultPort(ports) !== undefined : 'port' in healthCheck;
  if (!isOffline || !needsNetwork) return healthCheck;

  // The worker cannot connect to an offline instance, so it only waits until the instance listens.
  // For a container, `waitingForPorts` does that.
  return assignment.run.type === 'exec'
    ? toCheck(['grep', '-qs', ':0000 0A ', ...TCP_TABLES])
    : null;
}

/** A container gets its `check` from `waitingForPorts`, once the numbers of its ports are known. */
function isolateOptions({ instance, run }: Assignment, check: HealthCheck | null): InstanceOptions {
  const options = must(instance, 'a loader is an instance');
  const isContainer = run.type === 'container';
  const ports = options.ports.map(({ static: number, ...port }) =>
    isContainer ? { ...port, containerPort: port.containerPort ?? number ?? null } : port,
  );
  return { ...options, ports, healthCheck: isContainer ? null : check };
}

/** Turns a check of a published port into a check at the container's own address. */
function toPrivateCheck(
  check: HealthCheck | null,
  ports: readonly PortBinding[],
): StartedContainer['healthCheck'] {
  // Without a check it is enough that `waitingForPorts` has found an open port.
  if (check === null) return { type: 'none', startPeriod: 0 };
  if (!('port' in check)) return { ...check, startPeriod: 0 };
  return {
    ...check,
    port: ports.find(({ name }) => name === check.port)?.port ?? check.port,
    startPeriod: 0,
  };
}

function mountVolumes(
  { volumes: own, paths }: RestoreContext,
  { volumes: uses = [], application, run }: Assignment,
): Pick<AttemptResources, 'volumes' | 'execUser'> {
  const { execUser } = own;
  const volumes = uses.map((use) => {
    // The instance may read a volume that is not restored, but must never write to such a volume.
    const path = paths.get(use.name) ?? (use.readOnly ? own.findPath(use) : null);
    if (path === null)
      throw new Error(
        `the service also needs volume ${use.name}, which is not part of this restore`,
      );

    if (run.type === 'exec' && execUser !== null) {
      openTo(path, execUser);
      if (!use.readOnly) setOwnerOnce(path, execUser);
    }
    return { ...use, path, localName: toLocalName(application, use.name) };
  });
  return { volumes, execUser };
}

async function isListening(
  { instanceHost }: VolumeTaskContext,
  host: string,
  port: number,
): Promise<boolean> {
  const giveUp = new AbortController();
  const timer = instanceHost.clock.after(CONNECT_MS, () => giveUp.abort());
  const problem = await checkTcp({ host, port }, false, instanceHost.clock, giveUp.signal);
  timer.cancel();
  return problem === null;
}

/**
 * Throws if the temporary instance listens on one of the service's static ports. A program can
 * ignore the random ports that it is given, and clients would then reach the half-loaded database.
 * `network` is the sandbox whose network the program uses, or null for the network of the node.
 */
async function refuseStaticPorts(
  context: VolumeTaskContext,
  { run, instance }: Assignment,
  network: OpenSandbox | null,
): Promise<void> {
  if (run.type !== 'exec') return;
  const isOpen = async (port: number): Promise<boolean> => {
    if (network !== null) return network.listPorts().includes(port);
    if (await isListening(context, '127.0.0.1', port)) return true;
    return isListening(context, await context.instanceHost.getAddress(), port);
  };

  for (const { name, static: port, protocol } of instance?.ports ?? [])
    if (port && !protocol && (await isOpen(port)))
      throw new Error(
        `the temporary instance listens on the static port ${port}, where clients would reach a half-loaded database. Make the program use \${ports.${name}} instead of the number, apply the file, and restore again`,
      );
}

/** Whether the container is known to listen on none of these ports. */
async function areAllClosed(
  context: VolumeTaskContext,
  { address, exec }: StartedContainer,
  ports: readonly number[],
): Promise<boolean> {
  if (address !== null) {
    const open = await Promise.all(ports.map((port) => isListening(context, address, port)));
    return !open.includes(true);
  }

  // The ports of an offline container can only be seen from within, and only if its image has sh.
  const signal = AbortSignal.any([context.signal, AbortSignal.timeout(EXEC_MS)]);
  const argv = ['sh', '-c', PRINT_FILES, 'sh', ...TCP_TABLES];
  const result = await exec(argv, signal, () => {}).catch(() => null);
  if (!result?.output.includes('local_address')) return false;
  return !parseListeningPorts(result.output).some((port) => ports.includes(port));
}

/**
 * Delays the checks of a container until one of its ports is open. On an empty volume, the images of
 * PostgreSQL and MariaDB first start a server without TCP, and run their init scripts. That server
 * passes a check such as `pg_isready`, but is stopped a moment later.
 */
function waitingForPorts(
  context: VolumeTaskContext,
  executor: Executor,
  check: HealthCheck | null,
  usual: Assignment,
): Executor {
  const { clock } = context.instanceHost;
  const servesPorts = usual.run.type === 'container' && usual.run.network !== 'none';
  return {
    start(assignment, hooks, resources) {
      let hasEnded = false;
      const waitForPorts = async (container: StartedContainer): Promise<void> => {
        const declared =
          resources?.instance?.ports.flatMap(({ port, protocol }) => (protocol ? [] : port)) ?? [];
        const ports = [...declared, ...(container.exposedPorts ?? [])];

        // An image may expose a port that this service never opens, so the wait has a limit.
        const untilMs = clock.nowMs() + (assignment.instance?.healthyDeadline ?? 0);
        while (servesPorts && ports.length > 0 && !hasEnded && clock.nowMs() < untilMs) {
          if (!(await areAllClosed(context, container, ports))) break;
          await pause(clock, POLL_MS, context.signal);
          if (context.signal.aborted) return;
        }

        const healthCheck = toPrivateCheck(
          check ?? container.healthCheck,
          resources?.instance?.ports ?? [],
        );
        if (!hasEnded) hooks.onStarted?.({ ...container, healthCheck });
      };

      const onStarted = (container?: StartedContainer): void =>
        container === undefined ? hooks.onStarted?.() : void waitForPorts(container);
      const run = executor.start(assignment, { ...hooks, onStarted }, resources);
      void run.done.then(() => {
        hasEnded = true;
      });
      return run;
    },
  };
}
