import type { Response } from '../../../../src/manager/notify/send.ts';
import type { Timing } from '../../../../src/manager/shared/config.ts';
import type { ChannelDefinition } from '../../../../src/protocol/schemas/channels.ts';
import type { TaskRequest } from '../../../../src/protocol/schemas/task-requests.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';
import { ServiceCluster } from '../../../support/services/service-cluster.ts';

export const PROGRAM: Partial<TaskRequest> = { run: { type: 'exec', argv: ['encode'] } };
/** This is shorter than the lease of a node. */
const SKIP_STEP_MS = 4000;

/** PERF: ticks take most of the time of a long story, and a single manager needs few of them. */
export const RARE_TICKS = { tickMs: 4000 };

interface Received {
  readonly channel: string;
  readonly manager: number;
  readonly atMs: number;
  readonly body: string;
  readonly isAccepted: boolean;
}

/** A cluster on virtual time, whose channels lead to receivers that the test controls. */
export class NotifyingCluster {
  readonly requests: Received[] = [];
  /** How the receiver of a channel responds. The default is the status 200. */
  readonly responses = new Map<string, Response | 'hangs' | 'refuses'>();
  /** The ids of the managers whose disks take an hour for each write. */
  readonly hungDisks = new Set<number>();
  services!: ServiceCluster;
  /** What the tasks do while `skip` lets time pass. */
  everyMinute: (minute: number) => Promise<unknown> = async () => {};
  #minute = 0;

  static async open(
    managers = 1,
    timing: Partial<Timing> = {},
    { noticesCuts = false } = {},
  ): Promise<NotifyingCluster> {
    const cluster = new NotifyingCluster();
    const sim = await VirtualCluster.open({
      managers,
      timing,
      noticesCuts,
      writeMs: (id) => (cluster.hungDisks.has(id) ? 3_600_000 : 1),
      send: (manager) => (target, request, signal) =>
        cluster.#receive(manager, target.url, request.body, signal),
    });
    cluster.services = new ServiceCluster(sim);
    await cluster.add('ops');
    return cluster;
  }

  /** Opens a cluster with the worker w1, which has two slots. */
  static async openWithWorker(timing: Partial<Timing> = RARE_TICKS): Promise<NotifyingCluster> {
    const cluster = await NotifyingCluster.open(1, timing);
    await cluster.services.join('w1', 'a', 2);
    return cluster;
  }

  get sim(): VirtualCluster {
    return this.services.sim;
  }

  /** Adds or replaces a channel. `open` has already added the channel `ops`. */
  add(name: string, fields: Partial<ChannelDefinition> = {}) {
    const body = { name, format: 'ntfy', url: `https://example.com/hidden/${name}`, ...fields };
    return this.services.call('putChannel', { body });
  }

  elapse(seconds: number): Promise<void> {
    const { services } = this;
    return (services.workers.size > 0 ? services : services.sim).elapse(seconds * 1000);
  }

  /** Like `elapse`, but much cheaper, because the workers react only every few seconds. */
  async skip(minutes: number): Promise<void> {
    const { services, sim } = this;
    const endAt = services.nowMs + minutes * 60_000;
    while (services.nowMs < endAt) {
      await sim.elapse(Math.min(SKIP_STEP_MS, endAt - services.nowMs));
      await services.elapse(1);

      const minute = Math.floor(services.nowMs / 60_000);
      if (minute > this.#minute) await this.everyMinute(minute);
      this.#minute = minute;
    }
  }

  /** Submits tasks, by default to the queue `work`. A task that starts runs until the test ends it. */
  async submit(count: number, request: Partial<TaskRequest> = {}): Promise<void> {
    for (let task = 0; task < count; task++)
      await this.sim.wait(this.sim.submit(this.sim.leader, request));
    await this.elapse(0.2);
  }

  setQueue(body: object, id = 'work') {
    return this.services.call('upsertQueue', { params: { id }, body });
  }

  listRunning() {
    return [...this.services.workers.values()].flatMap(({ attempts }) => [...attempts.values()]);
  }

  async finishAll(): Promise<void> {
    for (const { taskId } of this.listRunning()) await this.services.succeed(taskId);
  }

  /** Sends the same report for each running handler. */
  async reportAll(item: object): Promise<void> {
    for (const worker of this.services.workers.values())
      for (const { taskId, epoch, run } of worker.attempts.values())
        if (run.type === 'handler')
          await this.services.report(worker, [{ taskId, epoch, ...item }]);
  }

  reportProgress(row: number): Promise<void> {
    return this.reportAll({
      state: 'running',
      progress: { fraction: null, message: `row ${row}` },
    });
  }

  /** With null, the workers say that they cannot measure their tasks. */
  async reportCpu(cpuMillis: number | null): Promise<void> {
    const usage = { cpuMillis: 0, totalCpuMillis: 1, memoryMiB: 0, totalMemoryMiB: 1, disks: {} };
    const used = cpuMillis === null ? undefined : { cpuMillis, memoryMiB: 1, anonymousMiB: 1 };
    for (const { id, session, attempts } of this.services.workers.values()) {
      const taskUsage = [...attempts.values()].map(({ taskId, epoch }) => ({
        taskId,
        epoch,
        used,
      }));
      await this.services.call('reportNode', {
        params: { id },
        body: { session, items: [], usage, taskUsage },
      });
    }
  }

  async stopWorker(id: string): Promise<void> {
    await this.services.call('drainNode', { params: { id }, body: {} });
    this.services.kill(id);
  }

  /** Kills the leader and starts it again. The workers keep their attempts, and join the next leader. */
  async restartLeader({ downMinutes = 0 } = {}): Promise<void> {
    const { sim, services } = this;
    const old = sim.leader;
    const elect = () => sim.until(() => sim.leading !== null, 'there is a leader', 30_000);

    sim.crash(old);
    if (downMinutes > 0) await sim.elapse(downMinutes * 60_000);
    if (sim.managers.length > 1) await elect();
    await sim.wait(sim.boot(old));
    await elect();

    for (const { id, capacity, capabilities } of [...services.state.nodes.values()])
      if (services.workers.has(id)) await services.join(id, 'a', capacity.slots, { capabilities });
  }

  /** The requests that the receiver of a channel has seen, accepted or not. */
  to(channel: string): Received[] {
    return this.requests.filter((request) => request.channel === channel);
  }

  /** For each message that the receiver has accepted, its headings, such as `PROBLEM: node w1`. */
  headings(channel = 'ops'): string[][] {
    return this.to(channel)
      .filter(({ isAccepted }) => isAccepted)
      .map(({ body }) => [...(body.match(/^[A-Z ]+: [^,\n]+/gm) ?? [])].sort());
  }

  async #receive(manager: number, url: string, body: string, signal: AbortSignal) {
    const channel = url.split('/').at(-1) ?? '';
    const response = this.responses.get(channel) ?? { status: 200, retryAfter: null };
    const isAccepted = typeof response === 'object' && response.status === 200;
    this.requests.push({ channel, manager, atMs: this.services.nowMs, body, isAccepted });

    if (typeof response === 'object') return response;
    if (response === 'hangs')
      await new Promise((resolve) => signal.addEventListener('abort', resolve));
    throw Object.assign(new Error(`cannot connect to ${url}`), { code: 'ECONNREFUSED' });
  }
}
