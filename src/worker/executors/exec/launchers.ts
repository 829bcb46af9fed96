import type { Clock } from '../../../clock.js';
import type { Logger } from '../../../logger.js';
import { Guard } from './reaper.js';
import type { Containment, ProgramHost } from './launcher.js';
import { ProcessGroup } from './process-group.js';
import { Supervisor } from './supervisor.js';

/** How many idle supervisors are kept for the next programs. Each is a small process. */
const IDLE_MAX = 16;

/** What each way means for tasks, for the log. */
const MEANING: Record<Containment, string> = {
  namespace:
    'each program runs in its own process namespace: no process that it starts outlives its attempt',
  tree: 'a supervisor adopts the processes that a program leaves: none outlives its attempt, unless the supervisor is killed',
  group:
    'each program runs in its own process group: a process that leaves the group (setsid, daemons) can outlive its attempt',
};

export interface HostsOptions {
  /** Null selects the best method available on this machine. */
  readonly containment: Containment | null;
  readonly filesMax: number | null;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Finds the best containment that works on this machine, and keeps hosts ready for programs. */
export class Hosts {
  /** Rejects if the requested containment does not work here. */
  readonly containment: Promise<Containment>;
  readonly #options: HostsOptions;
  readonly #guard: Guard;
  readonly #idle: ProgramHost[] = [];
  #closed = false;

  constructor(options: HostsOptions) {
    this.#options = options;
    this.#guard = new Guard(options.logger);
    this.containment = this.#find();
    this.containment.catch(() => {});
  }

  async take(): Promise<ProgramHost> {
    return this.#idle.pop() ?? (await this.#make(await this.containment));
  }

  /** The host must be idle: after `empty`, or never used. */
  putBack(host: ProgramHost): void {
    if (!this.#closed && host.reusable && this.#idle.length < IDLE_MAX) this.#idle.push(host);
    else host.close();
  }

  close(): void {
    this.#closed = true;
    for (const host of this.#idle.splice(0)) host.close();
    this.#guard.close();
  }

  #make(way: Containment): Promise<ProgramHost> {
    const { clock, filesMax } = this.#options;
    return way === 'group'
      ? ProcessGroup.start(this.#guard, clock)
      : Supervisor.start({ namespace: way === 'namespace', filesMax, clock });
  }

  /**
   * Without root a process namespace needs a user namespace, in which sudo and other setuid
   * programs do not work. So it is used only on request.
   */
  async #find(): Promise<Containment> {
    const { containment, logger } = this.#options;
    const ways: readonly Containment[] =
      containment !== null
        ? [containment]
        : process.getuid?.() === 0
          ? ['namespace', 'tree', 'group']
          : ['tree', 'group'];
    const refused: Record<string, string> = {};
    for (const way of ways) {
      try {
        this.putBack(await this.#make(way));
        const weak = way === 'group' && containment === null;
        logger.log(weak ? 'warn' : 'info', MEANING[way], {
          containment: way,
          ...(Object.keys(refused).length === 0 ? {} : { refused }),
        });
        return way;
      } catch (error) {
        refused[way] = (error as Error).message;
      }
    }
    throw new Error(`programs cannot run here: ${JSON.stringify(refused)}`);
  }
}
