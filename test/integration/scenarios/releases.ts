import type { Manifest } from '../../../src/protocol/schemas/services.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { importServiceCluster } from '../../support/other-build.ts';
import type * as Helpers from '../../support/services/service-cluster.ts';

/** A program without a description runs until it is stopped. */
export interface Program {
  /** Called every second. Returns the exit code if the process ends now. */
  exit?(ageSeconds: number): number | false;
  /** While the program runs, a worker has these handlers. Each returns whether its job succeeds. */
  readonly handlers?: Readonly<Record<string, () => boolean>>;
}

const MAX_WAIT_SECONDS = 240;
const SLOTS = 50;

const getName = ({ run }: Assignment): string => (run.type === 'exec' && run.argv[0]) || '';

export class Releases {
  readonly cluster: Helpers.ServiceCluster;
  programs: Readonly<Record<string, Program>> = {};
  /** How many seconds have passed. */
  second = 0;
  /** The second in which each process was first seen, by epoch. */
  readonly #startedAt = new Map<number, number>();

  constructor(cluster: Helpers.ServiceCluster) {
    this.cluster = cluster;
  }

  /** `root` is the folder of a built clone. The cluster has the node w1. */
  static async open(root: string): Promise<Releases> {
    const { ServiceCluster } = await importServiceCluster(root);
    return new Releases(await ServiceCluster.withWorkers(1, { slots: SLOTS }));
  }

  isRunning(program: string): boolean {
    return this.cluster.listAssignments().some((assignment) => getName(assignment) === program);
  }

  async submit(name: string): Promise<string> {
    const { sim } = this.cluster;
    return (await sim.wait(sim.submit(sim.leader, { run: { type: 'handler', name } }))).id;
  }

  apply(file: Manifest) {
    return this.cluster.call('apply', { body: { name: 'shop', ...file } });
  }

  /** Returns 0 if the deploy has succeeded, and otherwise 1, as the exit code of `apply`. */
  async deploy(file: Manifest): Promise<number> {
    await this.apply(file);
    return this.finishDeploy();
  }

  async finishDeploy(): Promise<number> {
    await this.until(async () => !(await this.isDeploying()));
    const hasFailed = (await this.isDeploying()) || (await this.findError()) !== null;
    return Number(hasFailed);
  }

  async listServices() {
    return (await this.cluster.call('listServices')).services;
  }

  async isDeploying(): Promise<boolean> {
    if ((await this.#findDeployment())?.finishedAt === null) return true;
    return (await this.listServices()).some(({ state }) => state === 'updating');
  }

  async findError(): Promise<string | null> {
    const deployment = await this.#findDeployment();
    if (deployment !== undefined) return deployment.failure?.reason ?? null;

    const failures = (await this.listServices()).flatMap(({ rollout }) => rollout.failure ?? []);
    return failures[0]?.reason ?? null;
  }

  async #findDeployment() {
    return (await this.cluster.call('listDeployments', { params: { id: 'shop' } })).deployments[0];
  }

  /** Gives up after four minutes. Returns how many seconds have passed. */
  async until(isDone: () => boolean | Promise<boolean>): Promise<number> {
    const startedAt = this.second;
    while (this.second - startedAt < MAX_WAIT_SECONDS && !(await isDone())) {
      await this.cluster.elapse(1000);
      this.second++;
      await this.#runProcesses();
      for (const name of Object.keys(this.programs)) await this.#runWorker(name);
    }
    return this.second - startedAt;
  }

  async elapse(seconds: number): Promise<void> {
    const endsAt = this.second + seconds;
    await this.until(() => this.second >= endsAt);
  }

  async #runProcesses(): Promise<void> {
    for (const assignment of this.cluster.listAssignments()) {
      const startedAt = this.#startedAt.get(assignment.epoch) ?? this.second;
      this.#startedAt.set(assignment.epoch, startedAt);

      const exitCode = this.programs[getName(assignment)]?.exit?.(this.second - startedAt) ?? false;
      if (exitCode !== false) await this.cluster.exit(assignment.taskId, exitCode);
    }
  }

  /** All processes of a program share one worker, whose node is named after the program. */
  async #runWorker(program: string): Promise<void> {
    const { cluster } = this;
    const { handlers } = this.programs[program] ?? {};
    if (handlers === undefined) return;

    const worker = [...cluster.workers.values()].find(({ id }) => id.startsWith(`${program}-`));
    for (const { taskId, run } of [...(worker?.attempts.values() ?? [])]) {
      const hasSucceeded = run.type === 'handler' && handlers[run.name]?.();
      await cluster.exit(taskId, hasSucceeded ? 0 : 1);
    }

    const capabilities = { programs: false, handlers: Object.keys(handlers) };
    if (worker === undefined && this.isRunning(program))
      await cluster.join(`${program}-${this.second}`, 'a', SLOTS, { capabilities });
    if (worker !== undefined && !this.isRunning(program)) {
      await cluster.call('drainNode', { params: { id: worker.id } });
      cluster.kill(worker.id);
    }
  }
}
