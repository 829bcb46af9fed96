/*
 * The instance in which a dump is loaded or checked. Host names and static ports lead to an
 * instance whether it is healthy or not, so this instance has neither. A container runs on the
 * engine's default network, and publishes no port. A program gets random ports. An offline instance
 * has only its own loopback interface.
 */

import { toLocalName } from '../../model/application.ts';
import { SERVICE_ROWS } from '../../model/options/service.ts';
import {
  findDefaultPort,
  type HealthCheck,
  type InstanceOptions,
  type InstanceStatus,
} from '../../model/service.ts';
import { must } from '../../model/util/invariant.ts';
import type { Loader } from '../../protocol/backups/volume-steps.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { pause } from '../../shared/clock.ts';
import { SecretMask } from '../executors/secret-mask.ts';
import { openTo, setOwnerOnce } from '../executors/volume-access.ts';
import type { AttemptResources } from '../resources/attempt-resources.ts';
import { InstanceAttempt } from '../services/instance.ts';
import { announce, type RestoreContext } from './context.ts';
import { isolateProgram, isolateRun } from './isolation.ts';
import type { OpenSandbox } from './sandbox.ts';
import { refuseStaticPorts, TCP_TABLES, waitingForPorts } from './temporary-ports.ts';

const POLL_MS = 100;
/** How a listening socket looks in the kernel's tables: it has no remote port, and the state 0A. */
const LISTENING_SOCKET = ':0000 0A ';
/** A database that has just loaded a dump has more to write at its end than usual. */
const MIN_STOP_MS = 60_000;

export interface TemporaryInstanceOptions extends Omit<Loader, 'dumps'> {
  /** Whether the instance runs without a network. The instances of a test never have a network. */
  readonly isOffline: boolean;
  /**
   * Whether the data is still needed after a failure, so that the instance must not simply be
   * killed.
   */
  readonly keepsData?: boolean;
}

type TemporaryRun = Awaited<ReturnType<typeof prepareTemporaryRun>>;

/** Calls `work` once the instance is ready, and then stops the instance. */
export async function withTemporaryInstance<Result>(
  context: RestoreContext,
  options: TemporaryInstanceOptions,
  work: (instance: InstanceAttempt) => Promise<Result>,
): Promise<Result> {
  const { assignment, keepsData, isOffline: isOfflineInRealRestore } = options;
  const shouldBeOffline = isOfflineInRealRestore || context.isTest;
  const run = await prepareTemporaryRun(context, assignment, { isOffline: shouldBeOffline });
  const isProgram = assignment.run.type === 'exec';
  const sandbox = isProgram ? await isolateProgram(context, shouldBeOffline) : null;

  const canBeOffline = !isProgram || sandbox !== null;
  const isOffline = shouldBeOffline && canBeOffline;
  // Nobody can reach the static ports of a test, but a test must fail wherever a real restore would
  // fail. So the ports go unchecked only if a real restore would be offline too.
  const mayOpenStaticPorts = isOffline && isOfflineInRealRestore;

  const { instance, requireRunning, pollReady } = start(
    context,
    { ...options, isOffline },
    run,
    sandbox,
  );

  // After a failure, the instance is killed at once unless its data is still needed.
  const fullGraceMs = Math.max(assignment.stopTimeout, MIN_STOP_MS);
  let graceMs = keepsData ? fullGraceMs : 0;
  try {
    let isReady = false;
    while (!isReady) {
      await pause(context.instanceHost.clock, POLL_MS, context.signal);
      isReady = pollReady();
      if (!mayOpenStaticPorts)
        await refuseStaticPorts(context, assignment, isOffline ? sandbox : null);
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

/**
 * What an executor needs to run a service on the new directories. Throws if a secret is missing.
 */
export async function prepareTemporaryRun(
  context: RestoreContext,
  original: Assignment,
  { isOffline }: { readonly isOffline: boolean },
) {
  const assignment = { ...original, run: await isolateRun(context, original.run, isOffline) };
  const executor = context.findExecutor(assignment);
  if (executor === undefined)
    throw new Error(`this worker does not run ${original.run.type} tasks`);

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

/**
 * Starts the instance, and returns it with two checks. `requireRunning` throws if the instance has
 * ended. `pollReady` returns whether the instance is healthy, and throws if it has ended or has
 * missed its deadline.
 */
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

  let endReason: string | null = null;
  void instance.done.then(({ result }) => {
    endReason = result.error ?? 'it has exited';
  });

  const subject = temporary.isOffline
    ? 'the temporary instance, which runs without a network,'
    : 'the temporary instance';
  const requireRunning = (): void => {
    context.signal.throwIfAborted();
    if (endReason !== null) throw new Error(`${subject} has failed: ${mask.text(endReason)}`);
  };
  const pollReady = (): boolean => {
    requireRunning();
    if (status?.health !== 'unhealthy') return instance.isHealthy;
    // Keep the message private, because it contains the output of the check's command.
    context.privateOutput.write('stderr', Buffer.from(`${status.message}\n`));
    const checkName = temporary.ready ? 'ready command' : 'health check';
    throw new Error(
      `${subject} has not passed its ${checkName} within the service's healthyDeadline`,
    );
  };
  return { instance, requireRunning, pollReady };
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

/** Chooses the check that says when the instance is ready for the dump's commands. */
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
    ? toCheck(['grep', '-qs', LISTENING_SOCKET, ...TCP_TABLES])
    : null;
}

/**
 * Removes the static ports. A container gets its `check` from `waitingForPorts`, once the numbers
 * of its ports are known.
 */
function isolateOptions({ instance, run }: Assignment, check: HealthCheck | null): InstanceOptions {
  const options = must(instance, 'a loader is an instance');
  const isContainer = run.type === 'container';
  const ports = options.ports.map(({ static: staticPort, ...port }) =>
    isContainer ? { ...port, containerPort: port.containerPort ?? staticPort ?? null } : port,
  );
  return { ...options, ports, healthCheck: isContainer ? null : check };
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
