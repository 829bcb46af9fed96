import { statfsSync } from 'node:fs';
import { cpus, freemem, totalmem } from 'node:os';
import { join, relative, resolve } from 'node:path';
import { getHeapStatistics } from 'node:v8';
import type { DiskUsage, NodeUsage, WorkerMemory } from '../../model/nodes/usage.ts';
import type { Clock } from '../../shared/clock.ts';
import { isVisible, tryReadFile } from '../../shared/try-read.ts';
import { type CgroupPath, findLowestLimit, type findOwnCgroup } from './cgroups.ts';
import { withParents } from './directories.ts';

/** The kernel counts in ticks, so a shorter time gives no meaningful share. */
const MIN_SAMPLE_MS = 500;

/** The largest amount that the schema of a usage report accepts. */
const MAX_REPORTED_MIB = 2 ** 40;

const toMiB = (bytes: number): number =>
  Math.min(MAX_REPORTED_MIB, Math.max(0, Math.floor(bytes / 2 ** 20)));

type FindCgroup = typeof findOwnCgroup;

/** The processor time that was used, and that was available, since an arbitrary start. */
interface CpuTimes {
  readonly busyMs: number;
  readonly allMs: number;
  readonly cores: number;
}

/**
 * Returns a function that measures the whole machine. If a control group limits the worker's CPU or
 * memory, as in a pod, it measures that group instead. Pass null as `findCgroup` for a worker with
 * containers, which run outside of its group.
 */
export function createMeter(
  getDirectories: () => { readonly volumes: string | null; readonly images: string | null },
  findCgroup: FindCgroup | null,
  clock: Clock,
): () => NodeUsage {
  const [memory, cpu, accounting] = (['memory', 'cpu', 'cpuacct'] as const).map(
    (controller) => findCgroup?.(controller) ?? null,
  );
  const readGroupTimes = () => cpu && accounting && readGroupCpu(cpu, accounting, clock);
  // The first figure of a machine is its average since it has started.
  let last: Omit<CpuTimes, 'cores'> = readGroupTimes() ?? { busyMs: 0, allMs: 0 };
  let busyShare = 0;

  return () => {
    const { busyMs, allMs, cores } = readGroupTimes() ?? readMachineCpu();
    const isLongEnough = Math.abs(allMs - last.allMs) > MIN_SAMPLE_MS * cores;
    if (isLongEnough) {
      const share = (busyMs - last.busyMs) / (allMs - last.allMs);
      busyShare = Math.min(1, Math.max(0, share));
      last = { busyMs, allMs };
    }

    const groupMemory = memory ? readGroupMemory(memory) : null;
    const [usedBytes, totalBytes] = groupMemory ?? [totalmem() - freemem(), totalmem()];
    const directories = getDirectories();
    const volumes = directories.volumes && measureDisk(findExisting(directories.volumes));
    const images = directories.images && measureDisk(directories.images);

    return {
      cpuMillis: Math.round(busyShare * cores * 1000),
      totalCpuMillis: Math.round(cores * 1000),
      memoryMiB: toMiB(usedBytes),
      totalMemoryMiB: toMiB(totalBytes),
      worker: measureOwnProcess(),
      disks: { ...(volumes && { volumes }), ...(images && { images }) },
    };
  };
}

function measureOwnProcess(): WorkerMemory {
  const heap = getHeapStatistics();
  return {
    memoryMiB: toMiB(process.memoryUsage.rss()),
    heapMiB: toMiB(heap.used_heap_size),
    heapLimitMiB: toMiB(heap.heap_size_limit),
  };
}

function readMachineCpu(): CpuTimes {
  const times = cpus().map((core) => core.times);
  const busyMs = times.reduce((sum, { user, nice, sys, irq }) => sum + user + nice + sys + irq, 0);
  return {
    busyMs,
    allMs: times.reduce((sum, { idle }) => sum + idle, busyMs),
    cores: times.length,
  };
}

/** The number in a file of a group, or that after `key` in it. NaN if it is missing. */
function readCounter(group: string, file: string, key = ''): number {
  const text = tryReadFile(join(group, file)) ?? '';
  const match = new RegExp(`^${key} ?(\\d+)$`, 'm').exec(text);
  return Number(match?.[1]);
}

/** The working set, as `kubectl top` shows it, and the limit. Null without a limit. */
function readGroupMemory(cgroup: CgroupPath): [usedBytes: number, totalBytes: number] | null {
  const found = findLowestLimit('memory', cgroup);
  if (found.limit > totalmem()) return null;

  const [file, cache] =
    cgroup.version === 1
      ? ['memory.usage_in_bytes', 'total_inactive_file']
      : ['memory.current', 'inactive_file'];
  const usedBytes = readCounter(found.group, file) - readCounter(found.group, 'memory.stat', cache);
  return Number.isNaN(usedBytes) ? null : [usedBytes, found.limit];
}

/** Null without a limit. Version 1 counts the time in the separate controller `accounting`. */
function readGroupCpu(cgroup: CgroupPath, accounting: CgroupPath, clock: Clock): CpuTimes | null {
  const found = findLowestLimit('cpu', cgroup);
  if (found.limit > cpus().length * 1000) return null;

  // Version 1 counts nanoseconds, and version 2 counts microseconds.
  const busyMs =
    cgroup.version === 1
      ? readCounter(join(accounting.mount, relative(cgroup.mount, found.group)), 'cpuacct.usage') /
        1e6
      : readCounter(found.group, 'cpu.stat', 'usage_usec') / 1e3;
  const cores = found.limit / 1000;
  return Number.isNaN(busyMs) ? null : { busyMs, allMs: clock.nowMs() * cores, cores };
}

/**
 * Returns the path, or its nearest parent that exists. The directory for volumes may be missing
 * until the first volume is created.
 */
const findExisting = (path: string): string => withParents(resolve(path)).find(isVisible) ?? path;

function measureDisk(path: string): DiskUsage | null {
  try {
    const { bsize, blocks, bfree, bavail } = statfsSync(path);
    // The total leaves out the free blocks that are reserved for root.
    return { freeMiB: toMiB(bavail * bsize), totalMiB: toMiB((blocks - bfree + bavail) * bsize) };
  } catch {
    return null;
  }
}
