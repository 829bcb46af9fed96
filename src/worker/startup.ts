/** What a worker finds and opens on its machine before it registers. */

import type { Resources } from '../model/task.ts';
import { QuorateError } from '../protocol/errors.ts';
import { systemClock } from '../shared/clock.ts';
import { ignoreInGit } from '../shared/git-ignore.ts';
import type { WorkerContext } from './context.ts';
import type { ExecutorSet } from './create-executors.ts';
import { getDefaultDataDir } from './data-dir.ts';
import type { ContainerExecutor } from './executors/docker/executor.ts';
import { openIdentity, type WorkerIdentity } from './identity.ts';
import { findOwnCgroup, ownLimits } from './resources/cgroups.ts';
import { findGpus, resolveGpuIds } from './resources/gpus.ts';
import { createMeter } from './resources/meter.ts';
import { Secrets } from './resources/secrets.ts';
import type { TaskMeter } from './tasks/meter.ts';
import { UsageReporter } from './usage.ts';
import type { VolumeStore } from './volumes/volume-store.ts';
import { type Volumes, VolumesLockedError } from './volumes/volumes.ts';

/**
 * Returns null if the worker keeps the identity that it has in memory, or if `signal` has ended the
 * wait for a manager.
 */
export async function loadIdentity(
  { options, clock, random, logger }: WorkerContext,
  token: string | null,
  signal: AbortSignal,
): Promise<WorkerIdentity | null> {
  const { identity, dataDir, nodeId: name, managers } = options;
  if (identity !== undefined || dataDir === null) return null;

  try {
    const search = { name, managers, token, clock, logger, signal };
    return await openIdentity({ ...search, dataDir: dataDir ?? getDefaultDataDir() }, random);
  } catch (error) {
    const isAboutManagers = error instanceof QuorateError;
    if (isAboutManagers) throw error;

    // Under `node --permission`, the message does not name the path that is missing.
    const { message: reason, resource } = error as Error & { readonly resource?: string };
    const message = resource ? `${reason} (${resource})` : reason;
    if (dataDir !== undefined)
      throw Object.assign(
        new Error(`the data directory ${dataDir} cannot be used: ${message}`, { cause: error }),
        { code: 'invalidConfig' },
      );
    logger.log('info', 'the data directory cannot be used: after a restart this is a new worker', {
      reason: message,
    });
    return null;
  }
}

/** Adds the configured GPUs, or else those that nvidia-smi lists. */
export async function addGpus({ options, devices, clock, logger }: WorkerContext): Promise<void> {
  const configured = options.devices?.['gpu'];
  if (configured !== undefined) {
    devices.add('gpu', resolveGpuIds(configured, process.env));
  } else {
    const gpus = await findGpus(clock, logger);
    if (gpus.length > 0) {
      devices.add('gpu', gpus);
      logger.log('info', 'nvidia-smi found GPUs', { gpus });
    }
  }
}

/** Rejects if the secrets cannot be read. */
export async function openSecrets(context: WorkerContext): Promise<Secrets | null> {
  const { options, clock, logger, reregister } = context;
  const { secrets } = options;
  if (secrets === undefined) return null;
  return Secrets.open(secrets, { clock, logger, onChange: reregister }).catch((cause: Error) => {
    const message = `the secrets directory ${secrets} cannot be read: ${cause.message}`;
    throw new Error(message, { cause });
  });
}

/**
 * Opens the directory for volumes. By default, a failure is fatal only if the user has chosen the
 * directory (`isGiven`), because a worker without volumes can still run all other tasks.
 */
export async function openVolumes(
  parts: WorkerContext & { readonly volumes: Volumes; readonly executorSet: ExecutorSet },
  source: string | VolumeStore,
  { isGiven, mustWork = isGiven }: { readonly isGiven: boolean; readonly mustWork?: boolean },
): Promise<void> {
  const { volumes, executorSet, logger } = parts;
  const { embedded } = parts.options;
  const isolation = await executorSet.isolation.catch(() => null);
  const defaultDir = !isGiven && typeof source === 'string' ? source : null;
  const open = async (): Promise<void> => {
    const isSupervised = isolation !== 'group';
    await volumes.open(source, isSupervised);
    if (defaultDir !== null) ignoreInGit(defaultDir);
  };

  try {
    // Most applications have no volumes, and should not find a directory for them in their project.
    if (embedded !== undefined && defaultDir !== null) await volumes.openOnDemand(defaultDir, open);
    else await open();
  } catch (cause) {
    const isHeldByOtherAgent = cause instanceof VolumesLockedError && embedded?.sharesVolumes?.();
    if (isHeldByOtherAgent) return;

    const message = `the directory for volumes ${source} cannot be used: ${(cause as Error).message}`;
    if (!mustWork) logger.log('warn', message);
    else throw Object.assign(new Error(message, { cause }), { code: 'invalidConfig' });
  }
}

/** A worker on a simulated clock does not look at the real machine. */
export function createUsageReporter(
  { options, clock }: WorkerContext,
  containers: ContainerExecutor | null,
  getIdentity: () => WorkerIdentity,
  tasks: TaskMeter,
): UsageReporter | null {
  const { measureUsage, volumes } = options;
  if (measureUsage === undefined && clock !== systemClock) return null;
  const getDirectories = () => ({
    volumes: volumes ?? getIdentity().volumesDir,
    images: containers?.dataDir ?? null,
  });
  // Containers run outside of the worker's control group, so with them the machine is measured.
  return new UsageReporter(
    measureUsage ?? createMeter(getDirectories, containers ? null : findOwnCgroup, clock),
    tasks,
    containers?.images ?? null,
    clock,
  );
}

export function resolveCapacity(
  configured: Partial<Resources> | undefined,
  slots: number,
): Resources {
  const { cpuMillis, memoryMiB } = { ...ownLimits(), ...configured };
  return { cpuMillis, memoryMiB, slots: configured?.slots ?? slots };
}
