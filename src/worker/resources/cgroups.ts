/*
 * Finds the control groups of a process, and reads their limits and usage: see cgroups(7). Linux
 * has two versions of them, with different file names. Version 1 mounts a hierarchy for each
 * *controller*, such as memory or CPU, and version 2 has one hierarchy for all controllers.
 */

import { availableParallelism, totalmem } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { tryReadFile } from '../../shared/try-read.ts';

export type CgroupController = 'memory' | 'cpu' | 'pids';

/** The group of this process under one controller. */
export interface CgroupPath {
  readonly version: 1 | 2;
  /** Where the hierarchy is mounted, and the group's own directory there or below. */
  readonly mount: string;
  readonly directory: string;
}

/** Parses /proc/self/cgroup and /proc/self/mountinfo. null if the controller is not mounted. */
export function parseCgroupPath(
  controller: CgroupController | 'cpuacct',
  groups: string,
  mounts: string,
): CgroupPath | null {
  // A controller belongs to one version at a time.
  for (const version of [1, 2] as const) {
    const hierarchy = findHierarchy(mounts, version, controller);
    const path = findGroupPath(groups, version, controller);
    if (hierarchy === undefined || path === undefined) continue;

    // In a container, the mount's root is the container's own group. Version 1 still shows the path
    // outside of the container.
    const below = relative(hierarchy.root, path);
    return {
      version,
      mount: hierarchy.mount,
      directory: below.startsWith('..') ? hierarchy.mount : join(hierarchy.mount, below),
    };
  }
  return null;
}

/** A line of mountinfo reads `ID PARENT DEVICE ROOT MOUNT ... - TYPE SOURCE OPTIONS`. */
function findHierarchy(mounts: string, version: 1 | 2, controller: string) {
  for (const line of mounts.split('\n')) {
    const [before = '', after = ''] = line.split(' - ');
    const [, , , root = '', mount = ''] = before.split(' ');
    const [type = '', , options = ''] = after.split(' ');
    const matches =
      version === 1
        ? type === 'cgroup' && options.split(',').includes(controller)
        : type === 'cgroup2';
    if (matches) return { root, mount };
  }
  return undefined;
}

/** A line of /proc/PID/cgroup reads `ID:CONTROLLERS:PATH`. Version 2 lists no controllers. */
function findGroupPath(groups: string, version: 1 | 2, controller: string): string | undefined {
  for (const line of groups.split('\n')) {
    const [, controllers, path] = /^\d+:([^:]*):(.*)$/.exec(line) ?? [];
    const matches =
      version === 1 ? controllers?.split(',').includes(controller) : controllers === '';
    if (matches) return path;
  }
  return undefined;
}

export const findOwnCgroup = (controller: CgroupController | 'cpuacct'): CgroupPath | null =>
  findCgroupOf('self', controller);

export function findCgroupOf(
  pid: number | 'self',
  controller: CgroupController | 'cpuacct',
): CgroupPath | null {
  const groups = tryReadFile(`/proc/${pid}/cgroup`);
  const mounts = tryReadFile('/proc/self/mountinfo');
  return groups === null || mounts === null ? null : parseCgroupPath(controller, groups, mounts);
}

/** The lowest limit of a group and its ancestors, and the innermost group that has this limit. */
export function findLowestLimit(
  controller: CgroupController,
  { version, mount, directory }: CgroupPath,
): { readonly group: string; readonly limit: number } {
  let found = { group: directory, limit: Number.POSITIVE_INFINITY };
  for (let group = directory; group.startsWith(mount); group = dirname(group)) {
    const limit = readLimit(controller, version, group);
    if (limit < found.limit) found = { group, limit };
  }
  return found;
}

/** The limit that applies to a group (bytes, millicores or processes), or Infinity. */
export const readEffectiveLimit = (controller: CgroupController, cgroup: CgroupPath): number =>
  findLowestLimit(controller, cgroup).limit;

/** The limit of one group, without its ancestors. */
function readLimit(controller: CgroupController, version: 1 | 2, group: string): number {
  const readFields = (name: string): string[] =>
    (tryReadFile(join(group, name)) ?? '').trim().split(' ');
  // An unlimited resource reads `max` or `-1`, or has no file.
  const amount = (text: string | undefined): number =>
    text !== undefined && /^\d+$/.test(text) ? Number(text) : Number.POSITIVE_INFINITY;

  if (controller === 'memory')
    return amount(readFields(version === 1 ? 'memory.limit_in_bytes' : 'memory.max')[0]);
  if (controller === 'pids') return amount(readFields('pids.max')[0]);
  const [quota, period] =
    version === 1
      ? [readFields('cpu.cfs_quota_us')[0], readFields('cpu.cfs_period_us')[0]]
      : readFields('cpu.max');
  const millicores = (1000 * amount(quota)) / Number(period);
  // Without the files, the result is NaN.
  return millicores > 0 ? millicores : Number.POSITIVE_INFINITY;
}

/** The CPU and memory available to this process, within its container or systemd unit. */
export function ownLimits(): { readonly cpuMillis: number; readonly memoryMiB: number } {
  const limit = (controller: CgroupController): number => {
    const cgroup = findOwnCgroup(controller);
    return cgroup === null ? Number.POSITIVE_INFINITY : readEffectiveLimit(controller, cgroup);
  };
  return {
    cpuMillis: Math.floor(Math.min(availableParallelism() * 1000, limit('cpu'))),
    memoryMiB: Math.floor(Math.min(totalmem(), limit('memory')) / 2 ** 20),
  };
}

/** The default limit on the processes and threads of one attempt. */
export const DEFAULT_MAX_PROCESSES = 4096;

/**
 * The memory for all tasks. The kernel, the worker and a manager keep 5% plus 384 MiB, but never
 * more than half.
 */
export const allocatableMiB = (totalMiB: number): number =>
  Math.floor(Math.max(totalMiB / 2, totalMiB * 0.95 - 384));

/** The memory that tasks may use here. A configured capacity (0 for none) can only lower it. */
export const maxTaskMemoryMiB = (capacityMiB = 0): number =>
  Math.min(capacityMiB || Number.POSITIVE_INFINITY, allocatableMiB(ownLimits().memoryMiB));

/** How far the oom_score_adj of an agent's handlers lies above that of its manager. */
export const HANDLER_OOM_SCORE_OFFSET = 250;
const MAX_OOM_SCORE_ADJ = 1000;

/**
 * The oom_score_adj of a task that requested `memoryMiB`. When memory runs out, the kernel should
 * first kill tasks without a request, then other tasks, and the worker last. In Kubernetes the
 * worker already has a high score, so every task needs the maximum in order to rank above it.
 */
export function oomScoreAdjFor(memoryMiB: number): number {
  if (memoryMiB === 0) return MAX_OOM_SCORE_ADJ;
  const workerScore = Number(tryReadFile('/proc/self/oom_score_adj'));
  return workerScore > HANDLER_OOM_SCORE_OFFSET ? MAX_OOM_SCORE_ADJ : MAX_OOM_SCORE_ADJ / 2;
}

/** How many processes of a group the kernel has killed for lack of memory. */
export function countOomKills(version: 1 | 2, group: string): number {
  const file = version === 1 ? 'memory.oom_control' : 'memory.events';
  return readCounters(group, file)['oom_kill'] ?? 0;
}

/** Reads a file with a name and a number on each line. A missing file gives no counters. */
function readCounters(group: string, file: string): Record<string, number> {
  const lines = (tryReadFile(join(group, file)) ?? '').matchAll(/^(\w+) (\d+)$/gm);
  return Object.fromEntries(Array.from(lines, ([, name, value]) => [name, Number(value)]));
}

/** What the processes of an attempt use at one moment. */
export interface ResourceSample {
  /** The processor time since they started. */
  readonly cpuMs: number;
  /** Without inactive cached files, as in `docker stats`. */
  readonly memoryBytes: number;
  /** Without any cached files: the kernel cannot free this memory. */
  readonly anonymousBytes: number;
}

/** The memory figures of a sample, from a group's total usage and the fields of its memory.stat. */
export function toMemoryFigures(usedBytes: number, stat: { readonly [name: string]: number }) {
  // In version 1, only the fields with `total_` include the groups below this group.
  const read = (name: string): number => stat[`total_${name}`] ?? stat[name] ?? 0;
  const memoryBytes = Math.max(0, usedBytes - read('inactive_file'));
  // The kernel's caches of file names and inodes can be freed too.
  const cachedBytes = read('active_file') + read('slab_reclaimable');
  return { memoryBytes, anonymousBytes: Math.max(0, memoryBytes - cachedBytes) };
}

/**
 * Measures a group of the memory controller. Returns null if it cannot be read. A caller that knows
 * the group's processor time from another controller passes it as `cpuMs`.
 */
export function measureGroup(version: 1 | 2, group: string, cpuMs?: number): ResourceSample | null {
  const used = tryReadFile(join(group, version === 1 ? 'memory.usage_in_bytes' : 'memory.current'));
  if (used === null) return null;
  return {
    cpuMs: cpuMs ?? readCpuMs(version, group),
    ...toMemoryFigures(Number(used), readCounters(group, 'memory.stat')),
  };
}

function readCpuMs(version: 1 | 2, group: string): number {
  if (version === 1) return sumCpuMs(group);
  return (readCounters(group, 'cpu.stat')['usage_usec'] ?? 0) / 1000;
}

/** Linux gives the times of processes in hundredths of a second (USER_HZ). */
const TICK_MS = 10;

/**
 * Version 1 counts processor time in a controller of its own, and one more group would slow down
 * the start of every program. So this adds up the times of the processes and of their ended
 * children.
 */
function sumCpuMs(group: string): number {
  let ticks = 0;
  for (const pid of tryReadFile(join(group, 'cgroup.procs'))?.match(/\d+/g) ?? []) {
    const stat = tryReadFile(`/proc/${pid}/stat`) ?? '';
    // proc_pid_stat(5): fields 14 to 17, after a name in brackets that can hold any character.
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    for (const field of fields.slice(11, 15)) ticks += Number(field);
  }
  return ticks * TICK_MS;
}
