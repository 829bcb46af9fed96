/**
 * The CPU and memory that running tasks use. Workers measure them, and the leader keeps the latest
 * figures in its memory. Like the usage of nodes, they are not replicated.
 */

/** What a worker reports about one attempt of a program or container. */
export interface AttemptUsage {
  readonly taskId: string;
  readonly epoch: number;
  /** Missing if the worker cannot measure the attempt. */
  readonly used?: {
    /** Busy thousandths of a core, on average since the measurement before. */
    readonly cpuMillis: number;
    /** Memory in use, without the cached files that were not read lately, as in `docker stats`. */
    readonly memoryMiB: number;
    /** The part of that memory which the kernel cannot free by dropping cached files. */
    readonly anonymousMiB: number;
  };
}

/** The most attempts in one report. */
export const MAX_REPORTED_ATTEMPTS = 10_000;

/** Why a task has no figures: a few words for a table, and the whole reason. */
export const UNAVAILABLE_USAGE = {
  sharedProcess: {
    short: 'shares a process',
    text: 'Handlers share a process, so their CPU and memory cannot be measured for each task.',
  },
  noControlGroup: {
    short: 'no control group',
    text: 'The worker cannot create control groups, so it cannot measure its programs. Run it as root, or with Delegate=yes under systemd.',
  },
  noEngineStats: {
    short: 'no figures from the engine',
    text: 'The container engine gave no figures. It may be down, or run without control groups.',
  },
  notMeasuredYet: {
    short: 'not measured yet',
    text: 'The task has not been measured yet. Workers send their figures about every five seconds.',
  },
} as const;
export type UnavailableUsage = keyof typeof UNAVAILABLE_USAGE;

/** An instance that uses this share of its memory limit raises an alert. */
export const HIGH_MEMORY_SHARE = 0.9;
