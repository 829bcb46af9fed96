/** A cluster with thousands of workers, and the managers' metrics about them. */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { type buildConnector, Client } from 'undici';
import { createTrust } from '../../src/client/access/trust.ts';
import { DEFAULT_TIMING } from '../../src/manager/shared/config.ts';
import { bearer } from '../../src/protocol/token.ts';
import { cpuMs } from '../../test/support/cpu-time.ts';
import { Remote, temporary } from '../../test/support/processes.ts';
import type { FleetCommand } from './fleet-load.ts';
import { type LongPass, longPasses } from './long-passes.ts';
import { findProgram } from './programs.ts';

/** Three managers, by their ids from 1 on. */
export interface FleetCluster {
  readonly addresses: readonly string[];
  /** Absent if the managers require no token. */
  readonly token?: string;
  pid(id: number): number;
  leader(): Promise<{ readonly address: string }>;
  kill(id: number): Promise<void>;
  stop(): Promise<void>;
}

/** What the managers have counted, the dead ones included. */
export interface Counts {
  /** Nodes that were declared lost. */
  readonly lost: number;
  readonly leaderships: number;
}

/** Flags of Node.js that a manager needs for `Fleet.passes`. */
export const WATCHED = ['--import', findProgram('long-passes.ts')];
process.env['LONG_PASSES'] = join(temporary('passes'), 'long');

/** Workers in one process: each has three connections, and a process may open some 20,000 files. */
const MAX_WORKERS = 5000;
const PATIENCE_MS = 480_000;
const LOOK_MS = 250;

/** If the process of the workers stalls for longer, the managers are right to declare nodes lost. */
export const MAX_STALL_MS = DEFAULT_TIMING.leaseMs - DEFAULT_TIMING.workerHeartbeatMs;

/** The longest pass of the event loop in processes of workers that were started with WATCHED. */
export function findLongestStallMs(generators: readonly Remote<FleetCommand, number>[]): number {
  return generators
    .flatMap(({ started }) =>
      longPasses(process.env['LONG_PASSES'] as string, started.child.pid ?? 0),
    )
    .reduce((longest, { ms }) => Math.max(longest, ms), 0);
}

export class Fleet {
  readonly cluster: FleetCluster;
  workers = 0;
  readonly #loads: Remote<FleetCommand, number>[] = [];
  readonly #callers = new Map<string, Client>();
  /** The last numbers of each process, by its pid. */
  readonly #counted = new Map<number, Counts>();

  constructor(cluster: FleetCluster) {
    this.cluster = cluster;
  }

  /** Starts more workers. Resolves to the seconds until the last one is registered. */
  async start(name: string, workers: number, slots: number): Promise<number> {
    const { addresses: managers, token = null } = this.cluster;
    const processes = Math.ceil(workers / MAX_WORKERS);

    const startedMs = performance.now();
    const starts: Promise<number>[] = [];
    for (let at = 0; at < processes; at += 1) {
      const load = new Remote<FleetCommand, number>(process.execPath, [
        ...WATCHED,
        '--max-semi-space-size=64',
        findProgram('fleet-load.ts'),
      ]);
      this.#loads.push(load);
      const share = Math.ceil(workers / processes);
      starts.push(
        load.ask({
          managers,
          token,
          name: `${name}-${at}`,
          workers: Math.min(share, workers - at * share),
          slots,
        }),
      );
    }

    const timeout = sleep(PATIENCE_MS, null, { ref: false });
    if ((await Promise.race([Promise.all(starts), timeout])) === null)
      throw new Error(`${workers} workers did not register within ${PATIENCE_MS} ms`);
    this.workers += workers;
    return (performance.now() - startedMs) / 1000;
  }

  /** Kills the oldest process of workers, which must have a single worker. */
  async killFirstWorker(): Promise<void> {
    this.workers -= 1;
    const { child, exited } = (this.#loads.shift() as Remote<FleetCommand, number>).started;
    child.kill('SIGKILL');
    await exited;
  }

  /**
   * Resolves to the seconds until every worker gets its assignments from the next leader. With
   * SIGSTOP the old leader's connections stay open and silent meanwhile, as when its machine loses
   * power.
   */
  async killLeader(signal: 'SIGKILL' | 'SIGSTOP' = 'SIGKILL'): Promise<number> {
    const { cluster } = this;
    const id = await this.leaderId();
    await this.count();

    const killedMs = performance.now();
    process.kill(cluster.pid(id), signal);

    const others = cluster.addresses.toSpliced(id - 1, 1);
    for (;;) {
      // Each scrape costs the managers some milliseconds.
      await sleep(Math.max(LOOK_MS, (performance.now() - killedMs) / 10));
      const connected = await Promise.all(
        others.map(
          async (address) => (await this.#metrics(address))?.get('quorate_nodes_connected') ?? 0,
        ),
      );
      const tookMs = performance.now() - killedMs;
      if (Math.max(...connected) >= this.workers) {
        await cluster.kill(id);
        return tookMs / 1000;
      }
      if (tookMs > PATIENCE_MS)
        throw new Error(
          `after the leader's death ${Math.max(...connected)} of ${this.workers} workers came to the next one`,
        );
    }
  }

  /** The longest time for which a process of workers could send no heartbeat. */
  longestStallMs(): number {
    return findLongestStallMs(this.#loads);
  }

  async leaderId(): Promise<number> {
    return this.cluster.addresses.indexOf((await this.cluster.leader()).address) + 1;
  }

  /** CPU of each manager while nothing happens, as shares of a core: first the leader's. */
  async atRest(seconds: number): Promise<number[]> {
    const leader = await this.leaderId();
    const pids = [
      leader,
      ...this.cluster.addresses.map((_, at) => at + 1).filter((id) => id !== leader),
    ].map((id) => this.cluster.pid(id));
    const before = pids.map(cpuMs);
    const startedMs = performance.now();
    await sleep(seconds * 1000);
    const ms = performance.now() - startedMs;
    return pids.map((pid, at) => (cpuMs(pid) - (before[at] as number)) / ms);
  }

  /** Since the cluster was started. */
  async count(): Promise<Counts> {
    await Promise.all(
      this.cluster.addresses.map(async (address, at) => {
        const metrics = await this.#metrics(address);
        if (metrics === null) return;
        const lost = metrics.get('quorate_nodes_lost_total') ?? 0;
        this.#counted.set(this.cluster.pid(at + 1), {
          lost,
          leaderships: metrics.get('quorate_raft_leaderships_total') ?? 0,
        });
      }),
    );
    const all = [...this.#counted.values()];
    return {
      lost: all.reduce((sum, { lost }) => sum + lost, 0),
      leaderships: all.reduce((sum, { leaderships }) => sum + leaderships, 0),
    };
  }

  /**
   * The passes of the leader's event loop that took more than 50 ms and began after this moment, in
   * milliseconds since 1970. Before that it loaded its modules.
   */
  async passes(sinceMs: number, leader?: number): Promise<LongPass[]> {
    const id = leader ?? (await this.leaderId());
    return longPasses(process.env['LONG_PASSES'] as string, this.cluster.pid(id)).filter(
      ({ at, ms }) => at - ms >= sinceMs,
    );
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#callers.values()].map((caller) => caller.destroy()));
    for (const { started } of this.#loads) started.child.kill('SIGKILL');
    await Promise.all(this.#loads.map(({ started }) => started.exited));
    await this.cluster.stop();
  }

  /** Returns null if the manager does not answer. */
  async #metrics(address: string): Promise<ReadonlyMap<string, number> | null> {
    const { token } = this.cluster;
    try {
      let caller = this.#callers.get(address);
      if (caller === undefined) {
        caller = new Client(
          address,
          token === undefined
            ? {}
            : { connect: (await createTrust(token)(address)) as buildConnector.BuildOptions },
        );
        this.#callers.set(address, caller);
      }

      const { body } = await caller.request({
        method: 'GET',
        path: '/metrics',
        headers: token === undefined ? {} : { authorization: bearer(token) },
      });
      const text = await body.text();
      return new Map(
        [...text.matchAll(/^(\w+) (\S+)$/gm)].map(([, name, value]) => [
          name as string,
          Number(value),
        ]),
      );
    } catch {
      return null;
    }
  }
}
