import { existsSync, statfsSync } from 'node:fs';
import { cpus, freemem, totalmem } from 'node:os';
import { resolve } from 'node:path';
import type { DiskUsage, NodeUsage } from '../../model/node-usage.js';
import { withParents } from './directories.js';

/** The kernel counts in ticks, so a shorter time gives no meaningful share. */
const MIN_SAMPLE_MS = 500;

const toMiB = (bytes: number): number =>
  Math.min(2 ** 40, Math.max(0, Math.floor(bytes / 2 ** 20)));

/**
 * Returns a function that measures the whole machine, because containers run outside of the worker's
 * control group. Its first figure for the CPU is the average since the machine has started.
 */
export function createMeter(
  getDirectories: () => { readonly volumes: string | null; readonly images: string | null },
): () => NodeUsage {
  let last = { busyMs: 0, allMs: 0, share: 0 };
  return () => {
    const times = cpus().map((each) => each.times);
    const busyMs = times.reduce(
      (sum, { user, nice, sys, irq }) => sum + user + nice + sys + irq,
      0,
    );
    const allMs = times.reduce((sum, { idle }) => sum + idle, busyMs);
    if (Math.abs(allMs - last.allMs) > MIN_SAMPLE_MS * times.length)
      last = {
        busyMs,
        allMs,
        share: Math.min(1, Math.max(0, (busyMs - last.busyMs) / (allMs - last.allMs))),
      };
    const directories = getDirectories();
    const volumes = directories.volumes && measureDisk(findExisting(directories.volumes));
    const images = directories.images && measureDisk(directories.images);
    return {
      cpuMillis: Math.round(last.share * times.length * 1000),
      totalCpuMillis: times.length * 1000,
      memoryMiB: toMiB(totalmem() - freemem()),
      totalMemoryMiB: toMiB(totalmem()),
      disks: { ...(volumes && { volumes }), ...(images && { images }) },
    };
  };
}

/** The directory for volumes may be created only with the first of them. */
const findExisting = (path: string): string =>
  withParents(resolve(path)).find((each) => existsSync(each)) ?? path;

function measureDisk(path: string): DiskUsage | null {
  try {
    const { bsize, blocks, bfree, bavail } = statfsSync(path);
    return { freeMiB: toMiB(bavail * bsize), totalMiB: toMiB((blocks - bfree + bavail) * bsize) };
  } catch {
    return null;
  }
}
