/** The space of one file system. Blocks that are reserved for root are neither used nor free. */
export interface DiskUsage {
  /** What can still be written. */
  readonly freeMiB: number;
  /** What is used or free. */
  readonly totalMiB: number;
}

/** The memory of a worker's own process, without its child processes. */
export interface WorkerMemory {
  /** Resident memory, including that of threads. */
  readonly memoryMiB: number;
  /** The JavaScript heap of the main thread. The process crashes when the heap nears its limit. */
  readonly heapMiB: number;
  readonly heapLimitMiB: number;
}

/**
 * What the machine of a node uses, as its worker has measured. For a worker in a container with
 * limits, the CPU and memory are those of the container. It is not replicated.
 */
export interface NodeUsage {
  /** Busy thousandths of a core, on average since the measurement before. */
  readonly cpuMillis: number;
  /** 1000 for each core. */
  readonly totalCpuMillis: number;
  /** Memory in use, without caches that the kernel can drop. */
  readonly memoryMiB: number;
  /** Installed memory, or the container's limit. */
  readonly totalMemoryMiB: number;
  /** A third party's worker may leave this out. */
  readonly worker?: WorkerMemory;
  /** The disks of its volumes and of its container engine, if it has them. They may be the same. */
  readonly disks: { readonly volumes?: DiskUsage; readonly images?: DiskUsage };
}

/** How often a worker measures, unless the cluster is large. */
export const USAGE_INTERVAL_MS = 5000;

/** Whether less than a tenth of the disk is free. */
export const isLow = (disk: DiskUsage | undefined): boolean =>
  disk !== undefined && disk.freeMiB < disk.totalMiB / 10;

/** What to do about a container engine that cannot enforce memory limits. */
export const MEMORY_LIMIT_ADVICE =
  'run the engine as root, or use cgroups v2 with the memory controller enabled and delegated to the user of the engine';
