/*
 * The instance in which a dump is loaded. Host names and static ports lead to an instance whether it
 * is healthy or not, so this instance has neither. A container runs on the engine's default network,
 * and publishes no port. A program gets random ports.
 */
import { pause } from '../../../client/retry.js';
import { toLocalName } from '../../../model/application.js';
import { must } from '../../../model/invariant.js';
import { SERVICE_ROWS } from '../../../model/options/service.js';
import type { HealthCheck, InstanceOptions, InstanceStatus } from '../../../model/service.js';
import type { Assignment } from '../../../protocol/schemas/workers.js';
import type { Loader } from '../../../protocol/volume-steps.js';
import type { Executor, StartedContainer } from '../../executors/executor.js';
import { SecretMask } from '../../executors/mask.js';
import type { AttemptResources, PortBinding } from '../../resources/attempt-resources.js';
import { openTo, setOwnerOnce } from '../../resources/volume-store.js';
import { checkTcp } from '../../services/checks.js';
import { InstanceAttempt } from '../../services/instance.js';
import { announce, type VolumeTaskContext } from './context.js';

const POLL_MS = 100;
const CONNECT_MS = 1000;
/** A database that has just loaded a dump has more to write at its end than usual. */
const MIN_STOP_MS = 60_000;

/** Calls `load` once the instance is ready, and then stops the instance. `paths` are the new directories by volume. */
export async function withTemporaryInstance(
  context: VolumeTaskContext,
  { assignment: usual, ready }: Omit<Loader, 'dumps'>,
  paths: ReadonlyMap<string, string>,
  load: (instance: InstanceAttempt) => Promise<void>,
): Promise<void> {
  const { privateOutput, signal, instanceHost } = context;
  const check = ready
    ? ({ ...SERVICE_ROWS.healthCheck.default, type: 'command', argv: ready } as const)
    : (usual.instance?.healthCheck ?? null);
  const options = isolateOptions(usual, check);
  const { assignment, executor, hooks, resources, mask } = prepareTemporaryRun(
    context,
    { ...usual, instance: options },
    paths,
  );
  let status = null as InstanceStatus | null;
  const instance = new InstanceAttempt(
    {
      assignment,
      options,
      executor: waitingForPorts(context, executor, check),
      hooks,
      resources,
      ranMs: 0,
      report(reported, onAccepted) {
        status = reported;
        // Otherwise an instance that has exited would be restarted on its half-loaded data.
        onAccepted?.();
      },
    },
    { ...instanceHost, getBindAddress: async () => null },
  );
  let end = null as string | null;
  void instance.done.then(({ result }) => {
    end = result.error ?? 'it has exited';
  });
  const requireRunning = (): void => {
    signal.throwIfAborted();
    if (end !== null) throw new Error(`the temporary instance has failed: ${mask.text(end)}`);
    if (status?.health !== 'unhealthy' || isLoading) return;
    // The message has the output of the check's command.
    privateOutput.write('stderr', Buffer.from(`${status.message}\n`));
    throw new Error(
      `the temporary instance has not passed its ${ready ? 'ready command' : 'health check'} within the service's healthyDeadline`,
    );
  };
  let isLoading = false;
  let graceMs = 0;
  try {
    while (!isLoading) {
      await pause(instanceHost.clock, POLL_MS, signal);
      requireRunning();
      isLoading = instance.isHealthy;
      await refuseStaticPorts(context, usual);
    }
    await load(instance);
    requireRunning();
    announce(context, 'stopping the temporary instance');
    graceMs = Math.max(usual.stopTimeout, MIN_STOP_MS);
  } finally {
    const kill = (): void => instance.stop('cancelled', 0);
    signal.addEventListener('abort', kill);
    instance.stop('cancelled', graceMs);
    await instance.done;
    await instance.leftover();
    signal.removeEventListener('abort', kill);
  }
}

/** What an executor needs to run a service on the new directories. Throws if a secret is missing. */
export function prepareTemporaryRun(
  context: VolumeTaskContext,
  usual: Assignment,
  paths: ReadonlyMap<string, string>,
) {
  const assignment = { ...usual, run: isolateRun(usual.run) };
  const executor = context.findExecutor(assignment);
  if (executor === undefined) throw new Error(`this worker does not run ${usual.run.type} tasks`);

  const resources = {
    devices: {},
    ...context.readSecrets(assignment),
    ...mountVolumes(context, assignment, paths),
  };

  // A database logs each statement that it rejects.
  const hooks = { ...context.hooks, output: context.privateOutput };
  const mask = new SecretMask(resources.secrets);
  context.privateOutput.mask(mask);
  return { assignment, executor, hooks, resources, mask };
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

/** A failed restore must leave the old data as it was, and that includes the data in mounts. */
function isolateRun(run: Assignment['run']): Assignment['run'] {
  if (run.type !== 'container') return run;
  const mounts = (run.mounts ?? []).map((mount) => ({ ...mount, readOnly: true }));
  return { ...run, mounts, network: run.network === 'none' ? 'none' : 'bridge' };
}

function mountVolumes(
  { volumes: own }: VolumeTaskContext,
  { volumes: uses = [], application, run }: Assignment,
  paths: ReadonlyMap<string, string>,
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

/** A program can ignore the ports that it is given, and its clients would then reach it. */
async function refuseStaticPorts(
  context: VolumeTaskContext,
  { run, instance }: Assignment,
): Promise<void> {
  for (const { name, static: port, protocol } of (run.type === 'exec' && instance?.ports) || [])
    for (const host of port && !protocol
      ? ['127.0.0.1', await context.instanceHost.getAddress()]
      : [])
      if (await isListening(context, host, port as number))
        throw new Error(
          `the temporary instance listens on the static port ${port}, where clients would reach a half-loaded database. Make the program use \${ports.${name}} instead of the number, apply the file, and restore again`,
        );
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
): Executor {
  const { clock } = context.instanceHost;
  return {
    start(assignment, hooks, resources) {
      let hasEnded = false;
      const waitForPorts = async (container: StartedContainer): Promise<void> => {
        const declared =
          resources?.instance?.ports.flatMap(({ port, protocol }) => (protocol ? [] : port)) ?? [];
        const ports = [...declared, ...(container.exposedPorts ?? [])];
        const { address } = container;
        // An image may expose a port that this service never opens, so the wait has a limit.
        const untilMs = clock.nowMs() + (assignment.instance?.healthyDeadline ?? 0);
        while (address !== null && ports.length > 0 && !hasEnded && clock.nowMs() < untilMs) {
          const open = await Promise.all(ports.map((port) => isListening(context, address, port)));
          if (open.includes(true)) break;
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
