import { isDeepStrictEqual } from 'node:util';
import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { CommandBatch, CommandOf, Outcome } from '../../../src/model/command.ts';
import type { Deployment } from '../../../src/model/deployment.ts';
import { getVersion, type InstanceTemplate, type Service } from '../../../src/model/service.ts';
import { fail } from '../../support/simulated/failure.ts';
import { RELEASE_LABEL } from './manifests.ts';
import { listLive } from './services.ts';

/** The application's name begins like the ids of all other simulated services. */
export const SHOP = 'svc-shop';
/** The services of a file have this label if the file's migration will fail. */
export const DOOMED_LABEL = 'doomed';
const DATABASE = `${SHOP}.db`;
const RULE = 'deployments';

/** The release of each schedule, and of each service but the database, by id. */
interface Releases {
  readonly services: Record<string, unknown>;
  readonly schedules: Record<string, unknown>;
}

const releaseOf = ({ task }: InstanceTemplate) => task.labels?.[RELEASE_LABEL];

/** An application runs one whole file, except during a deployment and except for its database. */
export class DeploymentChecker {
  readonly stats = {
    deployed: 0,
    takenBack: 0,
    superseded: 0,
    rolledBack: 0,
    resumed: 0,
    keptDatabases: 0,
  };
  /** What each deployment has asked for, by its number. */
  readonly #files = new Map<number, Releases>();
  readonly #states = new Map<number, Deployment['state']>();
  /** The file of the last successful deployment. */
  #good: Releases | undefined;
  /** The file to which a rollback was returning when another file superseded that rollback. */
  #interrupted: Releases | undefined;
  #lastServices: readonly Service[] = [];
  /** The newest release that has opened the database's volume, or 0. */
  #dataRelease = 0;

  /** Called after the batch has been applied. */
  batch({ commands }: CommandBatch, outcomes: readonly Outcome[], state: ClusterState): void {
    const deployments = state.deployments.byApplication.get(SHOP)?.deployments ?? [];
    const latest = deployments.at(-1);
    if (latest === undefined) return;

    const file = commands
      .filter((_, at) => outcomes[at]?.code === 'ok')
      .filter((command) => command.type === 'applyManifest')
      .findLast(({ application }) => application === SHOP);
    const services = [...state.services.byId.values()].filter(
      ({ application, isRemoving }) => application === SHOP && !isRemoving,
    );

    for (const deployment of deployments) this.#follow(deployment, file);
    this.#checkReleases(state, latest, services);
    this.#checkPrunes(state, latest, services);
    this.#checkDatabase(state, file !== undefined);
    if (file === undefined) this.#checkSecrets(services);
    this.#lastServices = services;
  }

  #follow(deployment: Deployment, file: CommandOf<'applyManifest'> | undefined): void {
    const { number, state, rollbackTo, changes } = deployment;
    if (!this.#states.has(number)) {
      const wanted = rollbackTo === null ? file && readFile(file) : this.#files.get(rollbackTo);
      if (wanted === undefined) fail(RULE, `nobody has asked for deployment ${number}`);
      else this.#files.set(number, wanted);
    }
    if (this.#states.get(number) === state) return;

    this.#states.set(number, state);
    if (rollbackTo !== null && state === 'superseded') this.#interrupted = this.#files.get(number);
    if (state === 'succeeded') {
      if (rollbackTo !== null && deployment.requestId === null) this.stats.resumed++;
      this.#interrupted = undefined;
      this.#good = this.#files.get(number);
      this.stats[rollbackTo === null ? 'deployed' : 'rolledBack']++;
    } else if (state === 'superseded') this.stats.superseded++;
    else if (state === 'rollingBack') {
      this.stats.takenBack++;
      if (changes.some(({ kept }) => kept === 'singleWriter')) this.stats.keptDatabases++;
    }
  }

  #checkReleases(state: ClusterState, latest: Deployment, services: readonly Service[]): void {
    if (this.#good === undefined) return;

    const found: Releases = { services: {}, schedules: {} };
    for (const { id, task } of state.schedules.values())
      if (task.options.application === SHOP) found.schedules[id] = task.own.labels[RELEASE_LABEL];
    for (const service of services) {
      if (service.id === DATABASE) continue;
      found.services[service.id] = releaseOf(getVersion(service).template);
      for (const { id, version } of listLive(state, service.id))
        if (getVersion(service, version).template.task.labels?.[DOOMED_LABEL])
          fail(RULE, `${id} exists, although the migration of its file cannot succeed`);
    }

    // After a failed fix, a rollback that the fix has interrupted is still to be finished. If that
    // rollback fails too, each service stays with one of the two files.
    const mayBeMixed = latest.state === 'rollingBack' || latest.rollbackTo !== null;
    const isBetweenFiles =
      mayBeMixed &&
      this.#interrupted !== undefined &&
      Object.entries(found.services).every(([id, release]) =>
        [this.#good, this.#interrupted].some((file) => file?.services[id] === release),
      );
    const isInProgress = latest.state === 'progressing' || isBetweenFiles;
    const expected = isInProgress ? { ...this.#good, services: found.services } : this.#good;
    if (!isDeepStrictEqual(found, expected))
      fail(
        RULE,
        `deployment ${latest.number} is ${latest.state}, and ${SHOP} has ${JSON.stringify(found)} instead of ${JSON.stringify(expected)}`,
      );
  }

  /**
   * A pruned service stays until the deployment has succeeded, because no simulated service is in
   * the way of another. A schedule is held back exactly while a deployment is about to remove it.
   */
  #checkPrunes(state: ClusterState, latest: Deployment, services: readonly Service[]): void {
    for (const id of Object.keys(this.#good?.services ?? {}))
      if (!services.some((service) => service.id === id))
        fail(RULE, `${id} is gone, although deployment ${latest.number} is ${latest.state}`);

    const wanted = latest.state === 'progressing' ? this.#files.get(latest.number) : undefined;
    for (const { id, task, isPruned = false } of state.schedules.values()) {
      if (task.options.application !== SHOP) continue;
      const mustWait = wanted !== undefined && !(id in wanted.schedules);
      if (isPruned !== mustWait)
        fail(RULE, `${id} is ${isPruned ? '' : 'not '}held back in deployment ${latest.number}`);
    }
  }

  /** Only a user's file may give the data to older code than that which has opened it. */
  #checkDatabase(state: ClusterState, hasFile: boolean): void {
    const before = this.#lastServices.find(({ id }) => id === DATABASE);
    const service = state.services.byId.get(DATABASE);
    if (this.#dataRelease > 0) {
      if (!state.volumes.byName.has(`${SHOP}.data`)) fail(RULE, 'the volume is gone');
      if (service?.isRemoving !== false) fail(RULE, 'the database is removed');
    }
    if (service === undefined || before === undefined) return;

    for (const { version, status } of state.services.instancesOf(DATABASE).values())
      if (status?.health === 'starting' || status?.health === 'healthy')
        this.#dataRelease = Math.max(
          this.#dataRelease,
          Number(releaseOf(getVersion(service, version).template)),
        );

    const release = Number(releaseOf(getVersion(service).template));
    if (!hasFile && service.version !== before.version && release < this.#dataRelease)
      fail(
        RULE,
        `the database returns to release ${release}, although ${this.#dataRelease} has run`,
      );
  }

  /** Only a user's file changes the secrets of a service whose rollout is complete. */
  #checkSecrets(services: readonly Service[]): void {
    for (const service of services) {
      const before = this.#lastServices.find(({ id }) => id === service.id);
      if (before?.rollout.state !== 'complete') continue;
      if (!isDeepStrictEqual(getVersion(before).secrets, getVersion(service).secrets))
        fail(RULE, `${service.id} was healthy, and has got other values of its secrets`);
    }
  }
}

function readFile({ parts }: CommandOf<'applyManifest'>): Releases {
  const file: Releases = { services: {}, schedules: {} };
  for (const part of parts) {
    if (part.type === 'upsertSchedule')
      file.schedules[part.schedule.id] = part.schedule.task.own.labels[RELEASE_LABEL];
    if (part.type === 'upsertService' && part.settings.id !== DATABASE)
      file.services[part.settings.id] = releaseOf(part.template);
  }
  return file;
}
