/** The managers of a benchmark: a `LocalCluster` with the settings of production. */
import { request } from 'undici';
import type { Child } from '../../src/cli/lib/processes/children.ts';
import { createHttpTransport } from '../../src/client/transport/http-call.ts';
import { DEFAULT_LIMITS } from '../../src/manager/shared/config.ts';
import type { Transport } from '../../src/protocol/transport.ts';
import { LocalCluster } from '../../test/support/local-cluster.ts';
import { packageRoot } from '../../test/support/package-root.ts';
import { remove, temporary, waitFor } from '../../test/support/processes.ts';
import { findCommand } from './package.ts';

export async function getJson(url: string): Promise<unknown> {
  const response = await request(url, { headersTimeout: 2000, bodyTimeout: 2000 });
  const body = await response.body.json();
  return response.statusCode === 200 ? body : null;
}

/** Benches of submits leave millions of tasks pending, which is beyond the default limit. */
const LARGE_STATE = { maxStateBytes: 12 * 2 ** 30 };
const LARGE_HEAP = '--max-old-space-size=32768';
/** Restores the defaults that a `LocalCluster` turns down. */
const PRODUCTION_FLAGS = [
  '--log-level',
  'info',
  '--max-reserve-bytes',
  String(DEFAULT_LIMITS.maxReserveBytes),
];

/** For loads that wait until the cluster has counted their tasks, because a purge lowers that count. */
export const KEEP_ALL_TASKS = ['--max-finished-tasks', '100000000'];

export class QuorateProcesses {
  readonly local: LocalCluster;
  readonly addresses: readonly string[];
  /** The admin token. Absent without TLS. */
  readonly token?: string;
  readonly #directory: string;
  readonly #transport: Transport;

  private constructor(local: LocalCluster, directory: string) {
    this.local = local;
    this.addresses = local.addresses;
    if (local.credentials.token !== undefined) this.token = local.credentials.token;
    this.#directory = directory;
    this.#transport = createHttpTransport(local.credentials);
    // This runs before the directories are removed.
    process.prependListener('exit', this.#killAll);
  }

  static async start(options: {
    readonly managers: number;
    /** The build whose package runs the managers, and the workers of `local`. Default: this one. */
    readonly root?: string;
    /** With TLS and tokens. */
    readonly tls?: boolean;
    readonly flags?: readonly string[];
    readonly nodeFlags?: readonly string[];
    /** Without LARGE_HEAP and LARGE_STATE. */
    readonly hasDefaultLimits?: boolean;
  }): Promise<QuorateProcesses> {
    const { managers, tls = false, flags = [], nodeFlags = [], hasDefaultLimits = false } = options;
    const command = findCommand(options.root ?? packageRoot());
    const directory = temporary('bench');
    const local = await LocalCluster.start({
      managers,
      workers: [],
      directory,
      mainOf: () => command,
      ...(tls ? {} : { plainText: 'the systems that it is compared with have no TLS' }),
      managerArgs: [...PRODUCTION_FLAGS, ...flags],
      nodeArgs: [...(hasDefaultLimits ? [] : [LARGE_HEAP]), ...nodeFlags],
    });
    if (!hasDefaultLimits) await local.client.cluster.updateSettings(LARGE_STATE);
    return new QuorateProcesses(local, directory);
  }

  startManager(id: number): void {
    this.local.startManager(id);
  }

  /** The leader that a majority names. Unlike `local.leader`, this does not wait for a paused one. */
  leader(timeoutMs = 120_000): Promise<{ readonly id: number; readonly address: string }> {
    const input = { params: {}, query: {}, body: null };
    const findLeader = async () => {
      const votes = new Map<number, number>();
      for (const address of this.addresses) {
        const result = await this.#transport.call(address, 'getLeader', input, { timeoutMs: 2000 });
        const id = result.kind === 'ok' ? result.response.leader?.serverId : undefined;
        if (id !== undefined) votes.set(id, (votes.get(id) ?? 0) + 1);
      }
      for (const [id, count] of votes)
        if (count > this.addresses.length / 2) return { id, address: this.local.addressOf(id) };
      return null;
    };
    return waitFor('a leader', findLeader, timeoutMs, () => this.local.lastLines());
  }

  pid(id: number): number {
    return this.#manager(id).pid;
  }

  async kill(id: number, signal: 'SIGKILL' | 'SIGTERM' = 'SIGKILL'): Promise<void> {
    if (signal === 'SIGKILL') await this.local.kill(this.#manager(id));
    else await this.local.stopOne(this.#manager(id));
  }

  async stop(): Promise<void> {
    await this.#transport.close();
    await this.local.close();
    process.off('exit', this.#killAll);
    remove(this.#directory);
  }

  #manager(id: number): Child {
    return this.local.managers.get(id) as Child;
  }

  readonly #killAll = (): void => {
    for (const manager of this.local.managers.values()) manager.signal('SIGKILL');
  };
}
