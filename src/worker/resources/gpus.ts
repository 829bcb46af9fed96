import { spawn } from 'node:child_process';
import { mayStartProcesses } from '../../../system/platform.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';

/**
 * A driver without persistence mode may need seconds to respond. If the driver hangs, nvidia-smi
 * cannot even be killed.
 */
const TIMEOUT_MS = 20_000;

/**
 * Asks nvidia-smi for the visible GPUs. Returns UUIDs instead of numbers, because CUDA may number
 * the GPUs in another order. A GPU that is divided into instances (MIG) is replaced by its
 * instances. The list is empty if nvidia-smi is missing, may not be started or does not respond.
 */
export function findGpus(
  clock: Clock,
  logger: Logger,
  environment: NodeJS.ProcessEnv = process.env,
): Promise<readonly string[]> {
  if (!mayStartProcesses) return Promise.resolve([]);

  return new Promise((resolve) => {
    const child = spawn('nvidia-smi', ['-L'], { stdio: ['ignore', 'pipe', 'ignore'] });

    let finished = false;
    const end = (gpus: readonly string[], error: string | null = null): void => {
      if (finished) return;
      finished = true;
      timer.cancel();
      if (error !== null)
        logger.log(
          'warn',
          'nvidia-smi could not list the GPUs: this worker offers none. Name them with --device gpu=0,1',
          { reason: error },
        );
      resolve(gpus);
    };
    const timer = clock.after(TIMEOUT_MS, () => {
      child.kill('SIGKILL');
      child.unref();
      child.stdout.destroy();
      end([], `no response within ${TIMEOUT_MS / 1000} s`);
    });

    let text = '';
    child.stdout?.setEncoding('utf8').on('data', (chunk: string) => {
      text += chunk;
    });
    // A missing nvidia-smi deserves no warning. EACCES means the same here: this user may not read
    // one directory in PATH, and the others have no nvidia-smi. The 'close' event that follows is
    // ignored.
    child.on('error', (error: NodeJS.ErrnoException) =>
      end([], error.code === 'ENOENT' || error.code === 'EACCES' ? null : error.message),
    );
    child.on('close', (code, signal) =>
      code === 0
        ? end(parseGpuList(text, environment))
        : end([], `it ended with ${signal ?? `exit code ${code}`}`),
    );
  });
}

interface Gpu {
  readonly uuid: string;
  /** The UUIDs of its MIG instances. */
  readonly instances: string[];
}

/**
 * Returns the UUIDs in the output of nvidia-smi. Leaves out the GPUs that the environment hides,
 * which nvidia-smi lists all the same.
 */
export function parseGpuList(text: string, environment: NodeJS.ProcessEnv = {}): string[] {
  const { NVIDIA_VISIBLE_DEVICES: granted = '', CUDA_VISIBLE_DEVICES: visible } = environment;
  if (granted === 'none') return [];

  const gpus = keepGranted(parseGpusByIndex(text), granted);
  const selected = visible === undefined ? [...gpus.values()] : selectGpus(gpus, visible);
  const uuids = selected.flatMap((gpu) => (gpu.instances.length > 0 ? gpu.instances : gpu.uuid));
  return [...new Set(uuids)];
}

/** Parses lines like `GPU 0: A100 (UUID: GPU-...)` and, below, `MIG 1g.5gb ... (UUID: MIG-...)`. */
function parseGpusByIndex(text: string): Map<number, Gpu> {
  const gpus = new Map<number, Gpu>();
  let instances: string[] = [];
  for (const [, index, uuid = ''] of text.matchAll(/^(?:GPU (\d+):)?.*\(UUID: ([^)\s]+)\)/gm)) {
    // A line without an index is a MIG instance, which joins the list of the GPU above it.
    if (index === undefined) {
      instances.push(uuid);
    } else {
      instances = [];
      gpus.set(Number(index), { uuid, instances });
    }
  }
  return gpus;
}

/**
 * NVIDIA's container runtime usually hides the GPUs that were not granted, and renumbers the rest.
 * In a privileged container it does not, so this function does both.
 */
function keepGranted(gpus: Map<number, Gpu>, granted: string): Map<number, Gpu> {
  const isListOfGpus = /^(\d|GPU-|MIG-)/.test(granted);
  const isAlreadyFiltered = splitList(granted).length >= gpus.size;
  if (!isListOfGpus || isAlreadyFiltered) return gpus;

  const selected = selectGpus(gpus, granted);
  return selected.length > 0 ? new Map(selected.entries()) : gpus;
}

/**
 * Reads a list of GPUs as CUDA does. Each entry is an index or a unique prefix of a UUID, and the
 * first invalid entry ends the list.
 */
function selectGpus(gpus: ReadonlyMap<number, Gpu>, list: string): Gpu[] {
  const all = [...gpus.values()].flatMap((gpu) => [
    gpu,
    ...gpu.instances.map((uuid) => ({ uuid, instances: [] })),
  ]);

  const selected: Gpu[] = [];
  for (const entry of splitList(list)) {
    const gpu = /^\d+$/.test(entry) ? gpus.get(Number(entry)) : findByUuidPrefix(all, entry);
    if (gpu === undefined) break;
    selected.push(gpu);
  }
  return selected;
}

function findByUuidPrefix(gpus: readonly Gpu[], prefix: string): Gpu | undefined {
  const matches = gpus.filter(({ uuid }) => uuid.startsWith(prefix));
  return matches.length === 1 ? matches[0] : matches.find(({ uuid }) => uuid === prefix);
}

const splitList = (list: string): string[] => list.match(/[^,\s]+/g) ?? [];

/** The variables that select GPUs of NVIDIA, AMD and Intel. */
const SELECTORS = [
  'ROCR_VISIBLE_DEVICES',
  'HIP_VISIBLE_DEVICES',
  'CUDA_VISIBLE_DEVICES',
  'GPU_DEVICE_ORDINAL',
  'ZE_AFFINITY_MASK',
];
/** Programs inherit these, so that they see no GPU that is hidden from their worker. */
export const GPU_VARIABLES = [...SELECTORS, 'CUDA_DEVICE_ORDER'];

/**
 * Turns configured GPU ids into the machine's. Under CUDA_VISIBLE_DEVICES=2,3, both `2,3` and `0,1`
 * mean those two. Other ids stay as they are.
 */
export function resolveGpuIds(
  ids: readonly string[],
  environment: NodeJS.ProcessEnv,
): readonly string[] {
  const firstSelector = SELECTORS.map((name) => environment[name]).find(Boolean);
  const visible = splitList(firstSelector ?? '');
  const hidesGpus = visible.includes('-1');
  const areMachineIds = ids.every((id) => visible.includes(id));
  if (hidesGpus || areMachineIds) return ids;

  const resolved = ids.flatMap((id) => visible[Number(id)] ?? []);
  return resolved.length === ids.length ? resolved : ids;
}

/**
 * Returns the variables that limit a program to these GPUs. CUDA_VISIBLE_DEVICES is always set, and
 * the other selectors are set if the program would inherit them from the worker.
 */
export function toGpuVariables(
  ids: readonly string[],
  inherited: NodeJS.ProcessEnv,
): Record<string, string> {
  const has = (name: string): boolean => inherited[name] !== undefined;
  const variables = Object.fromEntries(
    [...SELECTORS.filter(has), 'CUDA_VISIBLE_DEVICES'].map((name) => [name, ids.join()]),
  );
  if (!has('ROCR_VISIBLE_DEVICES')) return variables;

  // ROCm's upper layers number the GPUs within ROCR_VISIBLE_DEVICES, so they get positions. HIP
  // needs its own variable, or it would read the ids in CUDA_VISIBLE_DEVICES.
  const positions = [...ids.keys()].join();
  return { ...variables, HIP_VISIBLE_DEVICES: positions, GPU_DEVICE_ORDINAL: positions };
}
