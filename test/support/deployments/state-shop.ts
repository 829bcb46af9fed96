/**
 * The application `shop` on a StateCluster. Its files are built with the functions of shop.ts. The
 * titles of the tests begin with the numbers of their rules in src/model/deployment.ts.
 */

import { findBeforeRollout } from '../../../src/cluster/queries/services/rollout-gates.ts';
import { observeAll } from '../../../src/cluster/queries/services/services.ts';
import type { Command, Outcome } from '../../../src/model/command.ts';
import { type DeploymentState, getLatest } from '../../../src/model/deployment.ts';
import { scheduleId } from '../../../src/model/ids.ts';
import { must } from '../../../src/model/util/invariant.ts';
import type { Manifest, ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { formatRun } from '../../../src/protocol/text/run.ts';
import { StateCluster } from '../services/state-cluster.ts';
import { SHOP, scheduled, UPDATE } from './shop.ts';

/** A container that is the only writer of a directory of its node. */
export const database = (image: string, source = '/srv/db'): ServiceDefinition => ({
  image,
  mounts: [{ source, target: '/data' }],
  update: UPDATE,
});

export const file = (services: NonNullable<Manifest['services']>): Manifest => ({ services });

export class StateShop extends StateCluster {
  /**
   * While this is false, the parts of a file are stored at once, and without a deployment.
   */
  recordsDeployments = true;

  /** Starts a cluster with one large node, and deploys these files in turn. */
  static async open(...files: Manifest[]): Promise<StateShop> {
    const shop = new StateShop(20);
    for (const each of files) await shop.deploy(each);
    return shop;
  }

  override propose(command: Command): Outcome {
    if (command.type !== 'applyManifest' || this.recordsDeployments) return super.propose(command);

    for (const part of command.parts) this.accept(part);
    return { code: 'ok', revision: this.state.revision };
  }

  /** Stores a file. The leader has yet to act on it. */
  store(manifest: Manifest, query: object = {}) {
    return this.apply({ name: 'shop', ...manifest }, query);
  }

  /** Stores a file, and lets its deployment go as far as it can within a few seconds. */
  async begin(manifest: Manifest, query: object = {}): Promise<void> {
    await this.store(manifest, query);
    this.run(2);
  }

  async deploy(manifest: Manifest, query: object = {}): Promise<void> {
    await this.store(manifest, query);
    this.untilState('succeeded');
  }

  /** Stores a file whose deployment will fail, and waits until it has been taken back. */
  async fail(manifest: Manifest, query: object = {}): Promise<void> {
    await this.store(manifest, query);
    this.untilState('failed');
  }

  beginRollback(body: object = {}) {
    return this.call('rollbackApplication', { ...SHOP, body });
  }

  async rollBack(body: object = {}): Promise<void> {
    await this.beginRollback(body);
    this.untilState('succeeded');
  }

  untilState(state: DeploymentState): void {
    this.until(() => this.latest.state === state);
  }

  setSecret(value: string, name = 'KEY'): void {
    this.accept({ type: 'setSecrets', application: 'shop', values: [[name, value]] });
  }

  remove(name: string): void {
    this.accept({ type: 'removeService', id: `shop.${name}` });
    this.settle();
  }

  /** Removes the application's schedule, and lets a user create one that has the same id. */
  async replaceScheduleByHand(name: string): Promise<void> {
    this.propose({ type: 'removeSchedule', id: scheduleId(`shop.${name}`) });
    const { schedule } = await this.parseSchedule({ id: `shop.${name}`, ...scheduled('mine') });
    this.accept({ type: 'upsertSchedule', schedule, dueAt: this.nowMs + 3_600_000 });
  }

  /** The id of the service's unfinished migration, if it has one. */
  findMigration(name: string): string | undefined {
    return findBeforeRollout(this.state, this.service(`shop.${name}`))?.id;
  }

  /** The instance of `web` that has been starting becomes healthy, so the deployment succeeds. */
  finishWeb(): void {
    this.setHealth(this.#startingWeb(), 'healthy', 'shop.web');
    this.untilState('succeeded');
  }

  /** The instance of `web` that has been starting crashes, so the deployment is taken back. */
  crashWeb(): void {
    this.crash(this.#startingWeb(), 'shop.web');
    this.untilState('failed');
  }

  #startingWeb(): string {
    return `v${this.service('shop.web').version}@n1:starting`;
  }

  endMigration(name: string, exitCode = 0): void {
    this.exit(must(this.findMigration(name), `${name} is migrating`), exitCode);
  }

  get history() {
    return must(this.state.deployments.byApplication.get('shop'), 'shop has a history');
  }

  get latest() {
    return getLatest(this.history);
  }

  /** The state of each deployment, oldest first. */
  get states(): DeploymentState[] {
    return this.history.deployments.map(({ state }) => state);
  }

  /** The reason for each part that the latest deployment has left alone. */
  get kept(): Record<string, string> {
    const { changes } = this.latest;
    return Object.fromEntries(
      changes.flatMap(({ id, kept }) => (kept ? [[toName(id), kept]] : [])),
    );
  }

  /** What the latest deployment changes, as in `update service web`. */
  get changes(): string[] {
    return this.latest.changes.map(({ action, kind, id }) => `${action} ${kind} ${toName(id)}`);
  }

  schedule(name = 'report') {
    return must(this.state.schedules.get(scheduleId(`shop.${name}`)), `${name} exists`);
  }

  /** The programs of each service's instances that are on a node, and the program of each schedule. */
  running(): Record<string, string> {
    const programs: Record<string, string> = {};
    for (const id of this.state.services.byId.keys()) {
      programs[toName(id)] = observeAll(this.state, id)
        .filter(({ state }) => state !== 'pending' && state !== 'failed')
        .map(({ instance }) => this.programOf(instance))
        .sort()
        .join(' ');
    }
    for (const { id, task } of this.state.schedules.values())
      programs[toName(id)] = formatRun(task.run);
    return programs;
  }

  /** The values of the secrets that the service's instances have got. */
  secrets(name: string): string[] {
    return observeAll(this.state, `shop.${name}`).flatMap(({ instance }) =>
      this.secretsOf(instance),
    );
  }

  instanceIds(name: string): string[] {
    return [...this.state.services.instancesOf(`shop.${name}`).keys()];
  }
}

const toName = (id: string): string => id.replace('shop.', '');
