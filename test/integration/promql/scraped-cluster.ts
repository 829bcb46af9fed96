import { BodyBudget } from '../../../src/manager/api/http/body-budget.ts';
import { Replies } from '../../../src/manager/api/http/replies.ts';
import { LocalServer } from '../../../src/manager/api/local.ts';
import { createMetrics } from '../../../src/manager/metrics/create-metrics.ts';
import type { Replica } from '../../../src/manager/replica/replica.ts';
import type { RouteName } from '../../../src/protocol/routes.ts';
import type { TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import {
  VirtualCluster,
  type VirtualClusterOptions,
  type VirtualManager,
} from '../../support/manager/virtual-cluster.ts';
import { ServiceCluster } from '../../support/services/service-cluster.ts';
import { Recording, SCRAPE_MS } from './recording.ts';

export const JOB = { run: { type: 'handler', name: 'work' } } as const;

/** The API and the metrics of a manager. The figures of the peer port are not in any query. */
function createShell(manager: VirtualManager) {
  const {
    replica,
    handlers,
    process: { clock },
  } = manager;
  const { work } = replica;
  const { maxBodyBytes } = manager.config.limits;
  const replies = new Replies(silentLogger, clock, work, maxBodyBytes);
  const bodies = new BodyBudget(maxBodyBytes);
  const page = createMetrics({
    replica,
    clock,
    version: 'test',
    responses: replies.counts,
    config: manager.config,
    http: () => null,
    transport: { peersConnected: 0, stats: { connectionsOpened: 0, rejected: {} } } as never,
    disk: {
      get space() {
        return replica.monitor.disk();
      },
      usedBytes: () => 0,
    } as never,
  });
  page.register(replies.seconds);

  return {
    page,
    server: new LocalServer({ handlers, work, authorizer: null, bodies, replies, clock }),
  };
}

/** Managers and fake workers on virtual time, whose metrics are recorded as time passes. */
export class ScrapedCluster extends ServiceCluster {
  readonly recording = new Recording(this.sim.leader.process.clock.wallMs() + SCRAPE_MS);
  readonly #shells = new Map<Replica, ReturnType<typeof createShell>>();
  #dueMs = this.nowMs;

  static async start(options: VirtualClusterOptions): Promise<ScrapedCluster> {
    return new ScrapedCluster(await VirtualCluster.open(options));
  }

  /** Lets `minutes` pass, and records a scrape of all managers every `SCRAPE_MS`. */
  async run(minutes: number, everySecond: () => unknown = () => {}): Promise<void> {
    for (let ms = 1000; ms <= minutes * 60_000; ms += 1000) {
      await everySecond();
      this.#dueMs += 1000;
      await this.elapse(1);
      if (this.#dueMs > this.nowMs) await this.sim.elapse(this.#dueMs - this.nowMs);

      if (ms % SCRAPE_MS > 0) continue;
      const targets = this.sim.managers.map(async (manager) => ({
        component: 'manager' as const,
        name: manager.config.name,
        page: manager.up ? await this.#getShell(manager).page.scrapeOwn() : null,
      }));
      this.recording.add(await Promise.all(targets));
    }
  }

  /** Sends a request that counts in the metrics of the API, and ignores its response. */
  send(route: RouteName, body: object, manager = this.sim.leader): void {
    const call = { id: 1, route, params: {}, query: {}, authorization: undefined };
    this.#getShell(manager).server.connect(() => {})({
      type: 'call',
      ...call,
      body: JSON.stringify(body),
    });
  }

  async submit(count: number, options: Partial<TaskRequest> = {}): Promise<void> {
    await this.call('submitTasks', {
      body: Array.from({ length: count }, () => ({ ...JOB, ...options })),
    });
  }

  /** Ends all attempts. Those on the nodes in `failing` fail. */
  async finish(...failing: string[]): Promise<void> {
    for (const worker of this.workers.values()) {
      const outcome = failing.includes(worker.id)
        ? { state: 'failed', result: { error: 'broken' } }
        : { state: 'succeeded', result: {} };
      const items = Array.from(worker.attempts.values(), ({ taskId, epoch }) => ({
        taskId,
        epoch,
        ...outcome,
      }));
      worker.attempts.clear();
      await this.report(worker, items);
    }
  }

  async restart(manager: VirtualManager): Promise<void> {
    if (manager.up) this.sim.crash(manager);
    await this.sim.wait(this.sim.boot(manager));
  }

  #getShell(manager: VirtualManager) {
    const shell = this.#shells.get(manager.replica) ?? createShell(manager);
    this.#shells.set(manager.replica, shell);
    return shell;
  }
}
