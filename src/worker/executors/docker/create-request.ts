/** Translates an attempt into the request with which Docker or Podman creates its container. */
import { cpus } from 'node:os';
import { toLocalName } from '../../../model/application.ts';
import { CONTAINER_OPTIONS, type ContainerRun, type Mount } from '../../../model/task.ts';
import { hasSentFolder, hasSentStdin } from '../../../model/tasks/archive.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import { oomScoreAdjFor } from '../../resources/cgroups.ts';
import type { WriteAccess } from '../../resources/directories.ts';
import { TEMPORARY_VARIABLE } from '../executor.ts';
import { toWorkflowVariables } from '../results.ts';
import { toTraceVariables } from '../trace-variables.ts';
import { LEASE_VARIABLE } from '../watchdog.ts';
import { CONTAINER_WORK_DIRECTORY } from '../work-directory.ts';
import type { AttemptContext } from './context.ts';
import { ORIGINAL_IMAGE_LABEL } from './engine/containers.ts';
import { toHostConfig } from './engine-options.ts';
import { type Detour, withDetour } from './mounts/detour.ts';
import { type LateMounts, withLateMounts } from './mounts/late-mounts.ts';
import type { CreateRequest } from './mounts/relative-links.ts';
import type { VolumeFile } from './mounts/volume-files.ts';
import { WRITES_LABEL } from './mounts/writers.ts';
import { NETWORK_LABEL, type NetworkMembership } from './networks/networks.ts';
import { ADDRESS_LABEL } from './networks/service-addresses.ts';

/** The smallest limits that Docker accepts. */
const MIN_MEMORY_MIB = 6;
const MIN_CPU_MILLIS = 10;
/** The time between the stop signal and SIGKILL that an engine gives a container by default. */
export const DEFAULT_STOP_SECONDS = 10;
/** An interrupted job runs again anyway, so it should not delay a restart of Docker for long. */
const MAX_JOB_STOP_SECONDS = 60;

/** What an attempt has prepared for its container. */
interface CreateOptions {
  readonly assignment: Assignment;
  readonly context: AttemptContext;
  /** The mounts to which the container writes. A label shows them to other attempts. */
  readonly writes: readonly WriteAccess[];
  readonly resultVariables: { readonly [name: string]: string };
  /** The mounts that must come after the image's own VOLUMEs, or null if there are none. */
  readonly lateMounts: LateMounts | null;
  /** The service's files whose targets lie inside a volume. They are mounted instead of copied. */
  readonly volumeFiles: readonly VolumeFile[];
  readonly detour: Detour | null;
  readonly logConfig: object;
}

/**
 * Programs such as RabbitMQ store their data under their host name. So an instance that is the only
 * writer of a volume or mount is named after its service, which never changes. For any other
 * container this returns '', which lets the engine choose.
 */
function getDefaultHostname(
  { mounts = [], network }: ContainerRun,
  { assignment, context }: CreateOptions,
): string {
  const { instance, application } = assignment;
  if (instance === undefined || network === 'host') return '';
  const name = toLocalName(application, instance.service);
  const isOwn = ({ readOnly, shared }: Mount): boolean => !readOnly && !shared;
  return [...context.volumes, ...mounts].some(isOwn) ? name : '';
}

/**
 * How long the container may take to exit when the engine stops it, as Docker does at a restart.
 */
function getStopSeconds({ stopTimeout, instance }: Assignment): number {
  const seconds = Math.max(Math.ceil(stopTimeout / 1000), DEFAULT_STOP_SECONDS);
  return instance === undefined ? Math.min(seconds, MAX_JOB_STOP_SECONDS) : seconds;
}

/** The empty string leaves the choice to the image. */
const chooseDirectory = (run: ContainerRun): string =>
  hasSentFolder(run) ? CONTAINER_WORK_DIRECTORY : (run.cwd ?? '');

/** The body of the engine's `POST /containers/create`. `run` has passed the policy. */
export function buildCreateRequest(run: ContainerRun, options: CreateOptions): CreateRequest {
  const { assignment, context, writes } = options;
  const { network } = context;
  const variables = listVariables(run, options);
  const bindings = toPortBindings(context);
  // For the engine, one empty string clears the entry point.
  const entrypoint = run.entrypoint?.length === 0 ? [''] : run.entrypoint;

  return {
    Image: run.image,
    Hostname: run.hostname ?? getDefaultHostname(run, options),
    ...(network && { NetworkingConfig: toNetworkingConfig(network) }),
    ExposedPorts: Object.fromEntries(Object.keys(bindings).map((port) => [port, {}])),
    ...(entrypoint == null ? {} : { Entrypoint: entrypoint }),
    ...(run.command === undefined ? {} : { Cmd: run.command }),
    Env: variables,
    WorkingDir: chooseDirectory(run),
    ...(hasSentStdin(run) && { OpenStdin: true, StdinOnce: true }),
    User: run.user ?? '',
    ...(run.stopSignal == null ? {} : { StopSignal: run.stopSignal }),
    StopTimeout: getStopSeconds(assignment),
    // The worker runs the health checks of an instance, so turn off the engine's checks.
    ...(assignment.instance && { Healthcheck: { Test: ['NONE'] } }),
    // A container inherits the labels of its image. Always set every label that the worker reads
    // back, so that an image cannot supply the value.
    Labels: {
      ...run.containerLabels,
      ...context.labels,
      [WRITES_LABEL]: JSON.stringify(writes),
      [NETWORK_LABEL]: network?.name ?? '',
      [ADDRESS_LABEL]: network?.address ?? '',
      [ORIGINAL_IMAGE_LABEL]: '',
    },
    HostConfig: buildHostConfig(run, options, bindings),
  };
}

function buildHostConfig(run: ContainerRun, options: CreateOptions, bindings: object): object {
  const { assignment, context, lateMounts, logConfig } = options;
  const { memoryMiB = 0, cpuMillis = 0 } = assignment.resources ?? {};
  const memory = Math.max(memoryMiB || context.limits.maxMemoryMiB, MIN_MEMORY_MIB) * 2 ** 20;

  return {
    // Without an init, the program is process 1, and signals without a handler do not end it.
    Init: run.init ?? CONTAINER_OPTIONS.init,
    // The limit for memory and swap together. By default the container could use the same
    // amount of swap in addition.
    Memory: memory,
    MemorySwap: memory,
    ...(run.shmSizeMiB == null ? {} : { ShmSize: run.shmSizeMiB * 2 ** 20 }),
    ...(run.ulimits && {
      Ulimits: Object.entries(run.ulimits).map(([Name, { soft, hard }]) => ({
        Name,
        Soft: soft,
        Hard: hard,
      })),
    }),
    OomScoreAdj: oomScoreAdjFor(memoryMiB),
    PidsLimit: context.limits.maxProcesses,
    NanoCpus: toNanoCpus(cpuMillis),
    Mounts: listMounts(run, options),
    ...(run.network == null ? {} : { NetworkMode: run.network }),
    PortBindings: bindings,
    ...toHostConfig(run, lateMounts),
    LogConfig: logConfig,
  };
}

/** A task's `env` overrides the defaults, but not the variables that the worker sets. */
function listVariables(
  run: ContainerRun,
  { assignment, context, resultVariables }: CreateOptions,
): string[] {
  const { taskId, epoch, attempt } = assignment;
  const fromWorker = {
    ...context.variables,
    ...toTraceVariables(assignment),
    ...resultVariables,
    // The directory is '', because a container has the task's files below its root.
    ...toWorkflowVariables(assignment, ''),
    QUORATE_TASK_ID: taskId,
    QUORATE_EPOCH: epoch,
    QUORATE_ATTEMPT: attempt,
    QUORATE_NODE_ID: context.nodeId(),
    ...(assignment.isTemporary && { [TEMPORARY_VARIABLE]: '1' }),
    ...(context.watchdog && { [LEASE_VARIABLE]: context.watchdog.marker }),
  };

  const PWD = chooseDirectory(run);
  const variables = { ...context.defaults, ...(PWD && { PWD }), ...run.env, ...fromWorker };
  return Object.entries(variables).map(([name, value]) => `${name}=${value}`);
}

/** The node's addresses for each published port of the container, under keys such as `80/tcp`. */
function toPortBindings({ ports }: AttemptContext): Record<string, object[]> {
  const bindings: Record<string, object[]> = {};
  for (const { port, protocol = 'tcp', bindAddress, hostPort } of ports) {
    if (bindAddress === null) continue;
    const binding = { HostIp: bindAddress, HostPort: String(hostPort) };
    const key = `${port}/${protocol}`;
    bindings[key] = [...(bindings[key] ?? []), binding];
  }
  return bindings;
}

function toNetworkingConfig({ name, aliases, address }: NetworkMembership): object {
  const endpoint = { Aliases: aliases, ...(address && { IPAMConfig: { IPv4Address: address } }) };
  return { EndpointsConfig: { [name]: endpoint } };
}

/** In both units, 0 means no limit. */
function toNanoCpus(cpuMillis: number): number {
  if (cpuMillis === 0) return 0;
  // Docker rejects more processors than the machine has.
  const machineMillis = cpus().length * 1000;
  return Math.min(Math.max(cpuMillis, MIN_CPU_MILLIS), machineMillis) * 1_000_000;
}

function listMounts(
  { mounts = [] }: ContainerRun,
  { context, lateMounts, volumeFiles, detour }: CreateOptions,
): object[] {
  const files = volumeFiles.map((file) => ({ ...file, readOnly: true }));
  const all = withLateMounts(lateMounts, [...mounts, ...context.volumes, ...files]);
  return withDetour(detour, all).map(({ source, target, readOnly }) => ({
    Type: 'bind',
    Source: source,
    Target: target,
    ReadOnly: readOnly,
  }));
}
