/**
 * The application `shop` on a ServiceCluster, which is a real manager with fake workers in virtual
 * time. A migration runs until the test ends it. The program `crash` exits at once, and the program
 * `slow` never becomes healthy. The names of the tests begin with the numbers of their rules in
 * src/model/deployment.ts.
 */

import type { DeploymentState } from '../../../src/model/deployment.ts';
import { scheduleId } from '../../../src/model/ids.ts';
import { must } from '../../../src/model/util/invariant.ts';
import type { DeploymentView } from '../../../src/protocol/schemas/deployments.ts';
import type { Manifest, ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { formatRun } from '../../../src/protocol/text/run.ts';
import { ServiceCluster } from '../services/service-cluster.ts';

export const UPDATE = { minHealthyTime: 300, maxFailures: 0, progressDeadline: 20_000 };
export const DATA = { volumes: [{ name: 'data' }] };
export const MIGRATES = { beforeRollout: { command: ['migrate'] } };
export const PRUNE = { prune: 'true' };
export const SHOP = { params: { id: 'shop' } };

/** A service whose program has this name, such as `v1` or `crash`. */
export const runs = (program: string, fields: ServiceDefinition = {}): ServiceDefinition => ({
  command: [program],
  update: UPDATE,
  ...fields,
});

export const scheduled = (program: string, trigger: object = { every: '1h' }) => ({
  ...trigger,
  task: { run: { type: 'exec' as const, argv: [program] } },
});

/** A file in which `web`, `worker` and the schedule `report` all run this program. */
export const release = (program: string, services: Manifest['services'] = {}): Manifest => ({
  services: { web: runs(program), worker: runs(program), ...services },
  schedules: { report: scheduled(program) },
});

/** What `Shop.running` returns for such a file. */
export const allAt = (program: string) => ({ web: program, worker: program, report: program });

export class Shop {
  readonly cluster: ServiceCluster;

  constructor(cluster: ServiceCluster) {
    this.cluster = cluster;
  }

  /** Starts a cluster with one worker, and deploys these files in turn. */
  static async open(...files: Manifest[]): Promise<Shop> {
    const shop = new Shop(await ServiceCluster.withWorkers(1));
    for (const file of files) await shop.deploy(file);
    return shop;
  }

  apply(file: Manifest, query: object = {}) {
    return this.cluster.call('apply', { body: { name: 'shop', ...file }, query });
  }

  async deploy(file: Manifest, query: object = {}): Promise<DeploymentView> {
    await this.apply(file, query);
    return this.until('succeeded');
  }

  rollback(body: object = {}): Promise<DeploymentView> {
    return this.cluster.call('rollbackApplication', { ...SHOP, body });
  }

  setSecret(value: string) {
    const body = { application: 'shop', values: { KEY: value } };
    return this.cluster.call('setSecrets', { body });
  }

  /** Newest first. */
  async history(): Promise<DeploymentView[]> {
    return (await this.cluster.call('listDeployments', SHOP)).deployments;
  }

  /** Waits until the latest deployment has this state, and the removed services are gone. */
  async until(wanted: DeploymentState): Promise<DeploymentView> {
    const { cluster } = this;
    await this.#waitFor(wanted, () => {
      const { deployments, services } = cluster.state;
      const isRemoving = [...services.byId.values()].some((service) => service.isRemoving);
      const latest = deployments.byApplication.get('shop')?.deployments.at(-1);
      return latest?.state === wanted && !isRemoving;
    });
    cluster.sim.checkAll();
    return must((await this.history())[0], 'there is a deployment');
  }

  /** Waits until the service runs only this program. */
  untilRunning(name: string, program: string): Promise<void> {
    return this.#waitFor(`${name} runs ${program}`, () => this.running()[name] === program);
  }

  /** Waits until the migration of the service is running, and returns the id of its task. */
  async untilMigrating(name: string): Promise<string> {
    const find = () =>
      this.cluster.listAssignments().find(({ taskId }) => taskId.startsWith(`shop.${name}:before`));
    await this.#waitFor(`${name} migrates`, () => find() !== undefined);
    return must(find(), 'the migration is running').taskId;
  }

  async #waitFor(what: string, isDone: () => boolean): Promise<void> {
    const deadline = this.cluster.nowMs + 60_000;
    while (!isDone()) {
      if (this.cluster.nowMs > deadline) {
        const seen = JSON.stringify([this.running(), (await this.history())[0]]);
        throw new Error(`waited in vain for "${what}": ${seen}`);
      }
      await this.cluster.elapse(100);
    }
  }

  /** The programs of each service's instances on the workers, and the program of each schedule. */
  running(): Record<string, string> {
    const programs: Record<string, string[]> = {};
    const add = (id: string, run: unknown): void => {
      const name = id.replace('shop.', '');
      programs[name] = [...(programs[name] ?? []), formatRun(run)].sort();
    };

    for (const { instance, run } of this.cluster.listAssignments())
      if (instance !== undefined) add(instance.service, run);
    for (const { id, task } of this.cluster.state.schedules.values()) add(id, task.run);
    return Object.fromEntries(Object.entries(programs).map(([name, all]) => [name, all.join(' ')]));
  }

  /** The values of the secrets that the service's instances have got. */
  secretsOf(name: string): string[] {
    return this.cluster
      .listAssignments()
      .filter(({ instance }) => instance?.service === `shop.${name}`)
      .flatMap(({ secretValues }) => Object.values(secretValues ?? {}));
  }

  instanceIds(): string[] {
    return [...this.cluster.state.services.instances.keys()].sort();
  }

  get report() {
    return must(this.cluster.state.schedules.get(scheduleId('shop.report')), 'report exists');
  }
}

/** The reason for each part that a deployment has left alone, by id. */
export const keptOf = ({ changes }: DeploymentView) =>
  Object.fromEntries(changes.flatMap(({ id, kept }) => (kept ? [[id, kept.code]] : [])));
