import { isLinux } from '../../../../system/platform.ts';
import type { Clock } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import type { Sandbox } from '../../resources/attempt-resources.ts';
import type { Isolation, ProcessLauncher } from './launcher.ts';
import { ProcessGroup } from './process-group.ts';
import { ProcessReaper } from './reaper.ts';
import { Supervisor } from './supervisor.ts';

/**
 * How many idle supervisors are kept for the next programs. Each is a small process. Without them, a
 * short program takes three times as long (the load `programs` of bench/compare.ts).
 */
const MAX_IDLE = 16;

/** What each mode means for tasks, for the log. */
const DESCRIPTIONS: Record<Isolation, string> = {
  namespace:
    'each program runs in its own process namespace: no process that it starts outlives its attempt',
  tree: 'a supervisor adopts the processes that a program leaves: none outlives its attempt, unless the supervisor is killed',
  group:
    'each program runs in its own process group: a process that leaves the group (setsid, daemons) can outlive its attempt',
};

export interface LauncherPoolOptions {
  /** Null selects the best method available on this machine. */
  readonly isolation: Isolation | null;
  readonly maxOpenFiles: number | null;
  readonly clock: Clock;
  readonly logger: Logger;
}

export type Launchers = Pick<LauncherPool, 'acquire' | 'createSupervisor' | 'release'>;

/** Finds the best isolation that works on this machine, and keeps launchers ready for programs. */
export class LauncherPool {
  /** Rejects if the requested isolation does not work here. */
  readonly isolation: Promise<Isolation>;
  readonly #options: LauncherPoolOptions;
  readonly #reaper: ProcessReaper;
  readonly #idle: ProcessLauncher[] = [];
  #closed = false;

  constructor(options: LauncherPoolOptions) {
    this.#options = options;
    this.#reaper = new ProcessReaper(options.logger);
    this.isolation = this.#detectIsolation();
    this.isolation.catch(() => {});
  }

  async acquire(): Promise<ProcessLauncher> {
    return this.#idle.pop() ?? (await this.#create(await this.isolation));
  }

  /**
   * Starts a supervisor outside the pool, whatever the isolation mode. Only a supervisor can guard
   * the stdin of a command.
   */
  async createSupervisor(): Promise<Supervisor> {
    const { clock, maxOpenFiles } = this.#options;
    const namespace = (await this.isolation) === 'namespace';
    return Supervisor.start({ namespace, maxOpenFiles, clock });
  }

  /** The launchers for one program in a sandbox. They are never reused for other programs. */
  within(sandbox: Sandbox, scratch: string): Launchers {
    const { clock, maxOpenFiles } = this.#options;
    const start = async (): Promise<Supervisor> => {
      const namespace = sandbox.hidesProcesses || (await this.isolation) === 'namespace';
      return Supervisor.start({ namespace, maxOpenFiles, clock, prefix: sandbox.enter(scratch) });
    };
    return { acquire: start, createSupervisor: start, release: (launcher) => launcher.close() };
  }

  /** The launcher must be idle: after `onEmpty`, or never used. */
  release(launcher: ProcessLauncher): void {
    if (!this.#closed && launcher.reusable && this.#idle.length < MAX_IDLE)
      this.#idle.push(launcher);
    else launcher.close();
  }

  close(): void {
    this.#closed = true;
    for (const launcher of this.#idle.splice(0)) launcher.close();
    this.#reaper.close();
  }

  #create(mode: Isolation): Promise<ProcessLauncher> {
    const { clock, maxOpenFiles } = this.#options;
    return mode === 'group'
      ? ProcessGroup.start(this.#reaper, clock)
      : Supervisor.start({ namespace: mode === 'namespace', maxOpenFiles, clock });
  }

  /** The modes to try, the strongest first. */
  #listCandidates(): readonly Isolation[] {
    const { isolation } = this.#options;
    if (isolation !== null) return [isolation];

    // Without root, `namespace` is opt-in, because its user namespace breaks sudo and setuid.
    const isRoot = process.getuid?.() === 0;
    return isRoot ? ['namespace', 'tree', 'group'] : ['tree', 'group'];
  }

  async #detectIsolation(): Promise<Isolation> {
    const { isolation, logger } = this.#options;
    const failures: Record<string, string> = {};
    for (const mode of this.#listCandidates()) {
      try {
        // On other systems a supervisor would start, but it could neither adopt orphans nor find
        // them in /proc.
        if (mode !== 'group' && !isLinux) throw new Error(`the isolation ${mode} needs Linux`);
        this.release(await this.#create(mode));
        const isWeakFallback = mode === 'group' && isolation === null;
        logger.log(isWeakFallback ? 'warn' : 'info', DESCRIPTIONS[mode], {
          isolation: mode,
          ...(Object.keys(failures).length === 0 ? {} : { failures }),
        });
        return mode;
      } catch (error) {
        failures[mode] = (error as Error).message;
      }
    }

    throw new Error(`programs cannot run here: ${JSON.stringify(failures)}`);
  }
}
