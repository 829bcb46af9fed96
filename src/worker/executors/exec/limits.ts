/**
 * Limits the memory, processor time and processes of programs, with Linux control groups:
 *
 *   the group in which the worker was started
 *     quorate-worker       the worker itself (only in version 2 of control groups)
 *     quorate-KEY-N        the *pool* of all programs, which leaves room for the rest of the machine
 *       attempt-EPOCH-N    one attempt, with the limits of its task
 *
 * KEY identifies the worker's process, EPOCH identifies the attempt, and N is a counter.
 *
 * Version 1 has a separate tree like this for each controller (memory, cpu and pids). Version 2 has
 * one tree for all of them.
 */
import {
  accessSync,
  constants,
  existsSync,
  mkdirSync,
  readdirSync,
  rmdirSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type { Clock } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import { tryReadFile } from '../../../shared/try-read.ts';
import {
  type CgroupController,
  type CgroupPath,
  countOomKills,
  DEFAULT_MAX_PROCESSES,
  findOwnCgroup,
  maxTaskMemoryMiB,
  measureGroup,
  type ResourceSample,
  readEffectiveLimit,
} from '../../resources/cgroups.ts';
import { isAlive, OWN_PROCESS_KEY } from '../../resources/processes.ts';

/** What a task asked for. 0 means no limit. */
export interface ResourceRequest {
  readonly cpuMillis: number;
  readonly memoryMiB: number;
}

/** The control groups of one attempt. */
export interface AttemptCgroup {
  /** The program joins each of these before it starts. */
  readonly directories: readonly string[];
  /**
   * Says whether the kernel has killed a process of the attempt for lack of memory, and whose
   * memory ran out: the task's own or the node's. `possibly` means that a process was killed, but
   * that it may have belonged to another attempt. Returns null if there was no such kill.
   *
   * `killed` says whether the program ended by SIGKILL. Call this once, before `remove`.
   */
  outOfMemory(killed: boolean): 'task' | 'node' | 'possibly' | null;
  /** Missing if the attempt has no group of its own. */
  measure?(): ResourceSample | null;
  /** Call it when the last process is gone, or soon will be. */
  remove(): void;
}

const DEFAULT_PID_MAX = 32_768;
const CPU_PERIOD_US = 100_000;
/** The smallest quota that the kernel accepts. */
const MIN_CPU_QUOTA_US = 1000;
const PREFIX = 'quorate-';
const WORKER_GROUP = `${PREFIX}worker`;
/** Removal is retried, because the programs of a killed worker take some seconds to exit. */
const REMOVE_MS = 200;
const REMOVE_TRIES = 100;

export interface CgroupLimitsOptions {
  /** Lowers the memory limit of all programs together. */
  readonly maxMemoryMiB?: number | undefined;
  /** The most processes and threads of one attempt. */
  readonly maxProcesses?: number | undefined;
  /** Default: the control groups of this process. */
  readonly cgroups?: Readonly<Record<CgroupController, CgroupPath | null>>;
}

/** Makes group names unique, also among several workers in one process. */
let sequence = 0;

/** The pool of one worker. */
export class CgroupLimits {
  /** The memory limit of all programs together. */
  readonly maxMemoryMiB: number;
  readonly #maxPoolProcesses: number;
  readonly #maxProcesses: number;
  readonly #version: 1 | 2;
  /** The pool's directory for each available controller. With version 2 they are the same. */
  readonly #pool: { readonly memory: string; readonly cpu: string; readonly pids: string | null };
  readonly #clock: Clock;
  #closed = false;

  /** Throws an Error with the reason if limits do not work here. */
  constructor(clock: Clock, options: CgroupLimitsOptions = {}) {
    const { memory, cpu, pids } = options.cgroups ?? {
      memory: findParentGroup('memory'),
      cpu: findParentGroup('cpu'),
      pids: findParentGroup('pids'),
    };
    if (memory === null || cpu === null)
      throw new Error('this system has no control groups for memory and processor time');
    if (memory.version !== cpu.version)
      throw new Error('the control groups for memory and processor time have different versions');
    for (const { directory } of [memory, cpu]) accessSync(directory, constants.W_OK);

    const hasPids = pids?.version === memory.version && offersPidsController(pids);
    sequence += 1;
    const name = `${PREFIX}${OWN_PROCESS_KEY}-${sequence}`;
    this.#pool = {
      memory: join(memory.directory, name),
      cpu: join(cpu.directory, name),
      pids: hasPids ? join(pids.directory, name) : null,
    };
    this.#version = memory.version;
    this.#clock = clock;

    this.maxMemoryMiB = maxTaskMemoryMiB(options.maxMemoryMiB);
    // The pool may take half of the available processes, and one attempt half of the pool's.
    this.#maxPoolProcesses = Math.ceil(readProcessLimit(hasPids ? pids : null) / 2);
    this.#maxProcesses = Math.min(
      options.maxProcesses ?? DEFAULT_MAX_PROCESSES,
      Math.ceil(this.#maxPoolProcesses / 2),
    );

    if (memory.version === 2) enableChildLimits(memory.directory, this.#controllers);
    this.#removeOrphans();
    // Every program needs a group, so find out now whether that works.
    try {
      this.create(0, { cpuMillis: 0, memoryMiB: 0 }).remove();
    } finally {
      this.#remove(this.#poolDirectories, { tries: 1 });
    }
  }

  /** Throws the error of the system if a group cannot be created. */
  create(epoch: number, { cpuMillis, memoryMiB }: ResourceRequest): AttemptCgroup {
    sequence += 1;
    const name = `attempt-${epoch}-${sequence}`;
    const memory = join(this.#pool.memory, name);
    const cpu = cpuMillis > 0 ? join(this.#pool.cpu, name) : null;
    const pids = this.#pool.pids === null ? null : join(this.#pool.pids, name);
    const directories = distinct([memory, cpu, pids]);

    const group: AttemptCgroup = {
      directories,
      outOfMemory: () => {
        if (countOomKills(this.#version, memory) === 0) return null;
        return memoryMiB > 0 && this.#reachedLimit(memory, memoryMiB * 2 ** 20) ? 'task' : 'node';
      },
      measure: () => measureGroup(this.#version, memory),
      remove: () => this.#remove(directories),
    };

    try {
      this.#ensurePool();
      for (const directory of directories) mkdirSync(directory);
      // Kill the whole attempt, not one of its processes. Linux has this file since 4.19.
      if (this.#version === 2 && existsSync(join(memory, 'memory.oom.group')))
        writeFileSync(join(memory, 'memory.oom.group'), '1');
      if (memoryMiB > 0) this.#limitMemory(memory, memoryMiB * 2 ** 20);
      if (cpu !== null)
        this.#limitCpu(cpu, Math.max(MIN_CPU_QUOTA_US, (cpuMillis * CPU_PERIOD_US) / 1000));
      if (pids !== null) writeFileSync(join(pids, 'pids.max'), String(this.#maxProcesses));
    } catch (error) {
      this.#remove([...directories, ...this.#poolDirectories], { tries: 1 });
      throw error;
    }

    return group;
  }

  /** Removes the pool as soon as its last group is gone. */
  close(): void {
    this.#closed = true;
    this.#removePoolIfEmpty();
  }

  #removePoolIfEmpty(): void {
    for (const pool of this.#poolDirectories) removeGroup(pool);
  }

  get #poolDirectories(): string[] {
    return distinct(Object.values(this.#pool));
  }

  /** The text for `cgroup.subtree_control` that enables the controllers in a group's children. */
  get #controllers(): string {
    return this.#pool.pids === null ? '+memory +cpu' : '+memory +cpu +pids';
  }

  /** Runs for each attempt: a worker in another PID namespace may remove an empty pool. */
  #ensurePool(): void {
    const { memory, pids } = this.#pool;
    for (const directory of this.#poolDirectories) {
      if (existsSync(directory)) continue;
      mkdirSync(directory);
      if (directory === pids) writeFileSync(join(pids, 'pids.max'), String(this.#maxPoolProcesses));
      if (directory === memory) this.#setUpMemoryPool();
    }
  }

  #setUpMemoryPool(): void {
    const { memory } = this.#pool;
    this.#limitMemory(memory, this.maxMemoryMiB * 2 ** 20);
    if (this.#version === 2)
      writeFileSync(join(memory, 'cgroup.subtree_control'), this.#controllers);
    else writeFileSync(join(memory, 'memory.use_hierarchy'), '1');
  }

  /** Version 1 does not record whose limit caused a kill, so a peak within 1% of it counts. */
  #reachedLimit(group: string, bytes: number): boolean {
    if (this.#version === 2)
      return /^oom [1-9]/m.test(tryReadFile(join(group, 'memory.events')) ?? '');
    return Number(tryReadFile(join(group, 'memory.max_usage_in_bytes'))) >= bytes * 0.99;
  }

  /** Also keeps the group from using swap space to exceed the limit. */
  #limitMemory(group: string, bytes: number): void {
    const isVersion1 = this.#version === 1;
    writeFileSync(join(group, isVersion1 ? 'memory.limit_in_bytes' : 'memory.max'), String(bytes));

    // Version 1 limits memory and swap together, whereas version 2 limits swap by itself.
    const swapFile = isVersion1 ? 'memory.memsw.limit_in_bytes' : 'memory.swap.max';
    const swapLimit = isVersion1 ? bytes : 0;
    try {
      writeFileSync(join(group, swapFile), String(swapLimit), { flag: 'r+' });
    } catch {
      // A system without swap accounting has no such file.
    }
  }

  #limitCpu(group: string, quotaUs: number): void {
    if (this.#version === 2) {
      writeFileSync(join(group, 'cpu.max'), `${quotaUs} ${CPU_PERIOD_US}`);
      return;
    }

    writeFileSync(join(group, 'cpu.cfs_period_us'), String(CPU_PERIOD_US));
    try {
      writeFileSync(join(group, 'cpu.cfs_quota_us'), String(quotaUs));
    } catch (error) {
      // A parent group has a smaller quota, and that one counts.
      if ((error as NodeJS.ErrnoException).code !== 'EINVAL') throw error;
    }
  }

  /** Removes the groups of workers that were killed. */
  #removeOrphans(): void {
    for (const parent of this.#poolDirectories.map((pool) => dirname(pool))) {
      const orphans = readdirSync(parent).filter((name) => {
        const [, processKey] = /^quorate-(\d+\.\d+)-\d+$/.exec(name) ?? [];
        return processKey !== undefined && !isAlive(processKey);
      });
      const directories = orphans.flatMap((name) => withChildren(join(parent, name)));
      this.#remove(directories, { areOrphans: true });
    }
  }

  /**
   * The kernel refuses to remove a group that has processes, so this tries again. After `close`,
   * orphans are left to the next worker, because the tries would delay the end of this process.
   */
  #remove(directories: readonly string[], { tries = REMOVE_TRIES, areOrphans = false } = {}): void {
    const remaining = directories.filter((directory) => !removeGroup(directory));
    if (this.#closed) this.#removePoolIfEmpty();

    const isLeftToNextWorker = areOrphans && this.#closed;
    if (remaining.length === 0 || tries <= 1 || isLeftToNextWorker) return;
    this.#clock.after(REMOVE_MS, () => this.#remove(remaining, { tries: tries - 1, areOrphans }));
  }
}

function offersPidsController({ version, directory }: CgroupPath): boolean {
  if (version === 1) return true;
  return /\bpids\b/.test(tryReadFile(join(directory, 'cgroup.controllers')) ?? '');
}

/** How many processes and threads the kernel and this control group allow. */
function readProcessLimit(group: CgroupPath | null): number {
  const limits = ['pid_max', 'threads-max'].map((file) =>
    Number(tryReadFile(`/proc/sys/kernel/${file}`) ?? DEFAULT_PID_MAX),
  );
  if (group !== null) limits.push(readEffectiveLimit('pids', group));
  return Math.min(...limits);
}

/**
 * Returns the control group in which the pool is created. That is normally this process's own
 * group. But an earlier worker or the agent may already have moved the process into WORKER_GROUP,
 * and then it is the parent of that group.
 */
function findParentGroup(controller: CgroupController): CgroupPath | null {
  const own = findOwnCgroup(controller);
  return own?.version === 2 && basename(own.directory) === WORKER_GROUP
    ? { ...own, directory: dirname(own.directory) }
    : own;
}

/**
 * Moves this process into WORKER_GROUP. If this process or one of its children will start a worker
 * later, call this before starting any children. The children would otherwise stay in the original
 * control group, and make `enableChildLimits` fail.
 */
export function enterWorkerGroup(): void {
  const parent = findParentGroup('memory');
  try {
    if (parent?.version === 2) enableChildLimits(parent.directory, '+memory +cpu');
  } catch {
    // The worker reports that it has no limits, and why.
  }
}

/**
 * With version 2, a group can limit its children only if it has no processes itself. So this
 * process moves into a child group. If the group has other processes, the kernel refuses, and this
 * process moves back.
 */
function enableChildLimits(directory: string, controllers: string): void {
  const own = join(directory, WORKER_GROUP);
  mkdirSync(own, { recursive: true });
  writeFileSync(join(own, 'cgroup.procs'), String(process.pid));

  try {
    writeFileSync(join(directory, 'cgroup.subtree_control'), controllers);
  } catch (error) {
    writeFileSync(join(directory, 'cgroup.procs'), String(process.pid));
    rmdirSync(own);
    throw new Error(
      `${directory} cannot have limited child groups (${(error as Error).message}): run the worker in its own control group, with Delegate=yes in systemd`,
    );
  }
}

const distinct = (paths: readonly (string | null)[]): string[] =>
  [...new Set(paths)].filter((path) => path !== null);

/** Returns false if the group is still in use. */
function removeGroup(directory: string): boolean {
  try {
    rmdirSync(directory);
    return true;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== 'EBUSY';
  }
}

/** The groups of a pool, and then the pool itself. Empty if another worker has just removed it. */
function withChildren(pool: string): string[] {
  try {
    const names = readdirSync(pool).filter((name) => name.startsWith('attempt-'));
    return [...names.map((name) => join(pool, name)), pool];
  } catch {
    return [];
  }
}

/** Returns null if limits do not work here, and logs the reason. */
export function openLimits(
  clock: Clock,
  logger: Logger,
  options: CgroupLimitsOptions,
): CgroupLimits | null {
  try {
    return new CgroupLimits(clock, options);
  } catch (error) {
    const { message } = error as Error;
    logger.log(
      'info',
      'programs have no limits of their own on memory, processor time and processes: control groups do not work here',
      { reason: message },
    );
    return null;
  }
}
