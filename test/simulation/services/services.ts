/** The simulated programs of services, and a client that keeps changing those services. */

import { type QuorateClient, QuorateError } from '../../../src/client/index.ts';
import { getVersion, type InstanceOptions, type Service } from '../../../src/model/service.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { sleep } from '../../../src/shared/clock.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  failure,
  finishedAttempt,
  stoppedState,
} from '../../../src/worker/executors/executor.ts';
import type { SimFailure } from '../../support/simulated/failure.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import type { Process } from '../../support/simulated/scheduler.ts';
import { APPLICATIONS, RELEASE_LABEL } from '../checkers/manifests.ts';
import { exclusiveProgram } from '../tasks/programs.ts';
import type { World } from '../world/world.ts';

const EXPECTED_ERRORS =
  /^(serviceNotFound|serviceConflict|volumeNotFound|volumeConflict|upgradeUnfinished)$/;
const SERVICE_WEIGHTS = {
  'svc-replicated': 4,
  'svc-global': 1,
  'svc-exclusive': 1,
  'svc-writer': 2,
  'svc-volume': 3,
};
const CRASH_MS = 150;
const FOREVER_MS = 3_600_000;

/** The checks of good versions fail for OUTAGE_MS in each period, until the cluster is healed. */
const OUTAGE_PERIOD_MS = 11_000;
const OUTAGE_MS = 3000;

/**
 * good: rarely exits by itself. crash: exits soon. sick: fails every health check. huge: fits no
 * node. missing: its program or image does not exist.
 */
type Fate = 'good' | 'crash' | 'sick' | 'huge' | 'missing';

export const isGoodVersion = (service: Service): boolean =>
  getVersion(service).template.task.labels?.['fate'] === 'good';

/** A command line, or the parts of an image's name, such as `['serve', 'good']`. */
function getWords(run: Assignment['run']): readonly string[] {
  if (run.type === 'exec') return run.argv;
  return run.type === 'container' ? run.image.split(':') : [];
}

/** Adds the programs and containers of services, and their health checks, to an executor. */
export function simulateServers(
  world: World,
  process: Process,
  nodeId: string,
  others: Executor,
): Executor {
  const random = new SimRandom(world.plan.seed, `servers of ${nodeId}`);
  const isDependencyDown = (): boolean =>
    world.healthySinceMs === null && world.scheduler.nowMs % OUTAGE_PERIOD_MS < OUTAGE_MS;
  let writers = 0;
  let volumeWriters = 0;
  /** When each instance had its first check with the fate `slow`. */
  const checkedSince = new Map<number, number>();

  const pull: Executor['start'] = ({ run }) => ({
    stop() {},
    done: sleep(process.clock, random.real(1, 300)).then(() =>
      getWords(run)[1] === 'missing' ? failure('not found') : createOutcome('succeeded', {}),
    ),
  });

  return {
    preflight: pull,
    start(assignment, hooks, resources) {
      const { run, epoch } = assignment;
      const [program, fate, recoveryMs] = getWords(run);
      if (fate === 'missing') return pull(assignment, hooks);

      // This check passes at once during a rollout, and after `recoveryMs` in a replacement.
      if (fate === 'slow') {
        const { nowMs } = world.scheduler;
        const since = checkedSince.get(epoch) ?? nowMs;
        const service = world.oracle.state.services.byId.get(assignment.instance?.service ?? '');
        checkedSince.set(epoch, service?.stableVersion ? since : Number.NEGATIVE_INFINITY);
        const isReady = nowMs - since >= Number(recoveryMs);
        return finishedAttempt(createOutcome(isReady ? 'succeeded' : 'failed', {}));
      }

      if (hooks.onStarted !== undefined) process.clock.soon(hooks.onStarted);
      if (program !== 'serve' && program !== 'check')
        return others.start(assignment, hooks, resources);

      let resolve: (outcome: ExecutionOutcome) => void;
      const done = new Promise<ExecutionOutcome>((settle) => {
        resolve = settle;
      });

      if (run.type === 'container') {
        const { version } = assignment.instance as InstanceOptions;
        try {
          world.oracle.rollouts.writerStarted(assignment.taskId, version, nodeId, writers);
        } catch (error) {
          world.scheduler.breakWith(error as SimFailure);
        }
        writers++;
        void done.then(() => writers--);
      }

      if (program === 'serve' && assignment.volumes !== undefined) {
        const [id, path] = [assignment.volumes[0]?.id, resources?.volumes?.[0]?.path];
        try {
          world.oracle.rollouts.volumeOpened(id as string, path as string, volumeWriters);
        } catch (error) {
          world.scheduler.breakWith(error as SimFailure);
        }
        if (assignment.volumes[0]?.generation)
          world.oracle.rollouts.reopenedVolumes.add(id as string);
        volumeWriters++;
        void done.then(() => volumeWriters--);
      }

      const endAfter = (ms: number, state: ExecutionOutcome['state']): void =>
        void process.clock.after(ms, () =>
          resolve(createOutcome(state, { exitCode: state === 'succeeded' ? 0 : 1 })),
        );
      if (program === 'check')
        endAfter(
          random.real(1, 50),
          fate === 'sick' || isDependencyDown() ? 'failed' : 'succeeded',
        );
      else if (fate === 'crash') endAfter(CRASH_MS, 'failed');
      else if (world.healthySinceMs === null && random.chance(0.2))
        endAfter(random.real(3000, 10_000), 'failed');

      return {
        done,
        stop: (reason, graceMs) => endAfter(random.real(0, graceMs), stoppedState(reason)),
      };
    },
  };
}

/** Cuts a worker off for longer than its lease, which the usual faults rarely do. */
export function silenceWorker(world: World, random: SimRandom): void {
  const { network, managers, scheduler } = world;
  const { nodeId } = random.pick(world.workers);
  world.note(`${nodeId} is cut off from all managers`);
  for (const { endpoint } of managers) network.cutBoth(nodeId, endpoint);

  scheduler.at(world.plan.timing.leaseMs * random.real(1.1, 1.8), null, 'heal', () => {
    for (const { endpoint } of managers) {
      network.healLink(nodeId, endpoint);
      network.healLink(endpoint, nodeId);
    }
  });
}

/** Applies good and bad versions, and scales, restarts, rolls back and removes services. */
export class ServiceWorkload {
  readonly #client: QuorateClient;
  readonly #random: SimRandom;
  /** With its surge, the replicated service fits on the workers. */
  readonly #maxReplicas: number;

  constructor(client: QuorateClient, random: SimRandom, workers: number) {
    this.#client = client;
    this.#random = random;
    this.#maxReplicas = workers + 2;
  }

  async operate(): Promise<void> {
    try {
      await this.#operate();
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      if (!EXPECTED_ERRORS.test(error.code) && !error.path?.includes('dependsOn')) throw error;
    }
  }

  #operate(): Promise<unknown> {
    const [client, random] = [this.#client, this.#random];
    const id = random.weighted(SERVICE_WEIGHTS);
    const action = random.weighted({
      apply: 10,
      scale: 2,
      restart: 2,
      rollback: 2,
      remove: 1,
      get: 1,
      files: 3,
    });

    if (action === 'files') return Promise.all([this.#applyFile(), this.#applyFile()]);
    if (action === 'apply') {
      const fate = random.weighted<Fate>({ good: 4, crash: 1, sick: 1, huge: 1, missing: 1 });
      const isDependent = id !== 'svc-global' && random.chance(0.3);
      if (isDependent && random.chance(0.5)) {
        const dependent = { ...this.#draw(id, 'good'), dependsOn: ['svc-global'] };
        const services = { [id]: dependent, 'svc-global': this.#draw('svc-global', fate) };
        return client.apply({ services }, { source: 'services.upsert' });
      }
      return this.apply(id, fate, isDependent ? ['svc-global'] : []);
    }

    if (action === 'scale')
      return client.services.scale(
        id,
        random.between(0, id === 'svc-writer' ? 1 : this.#maxReplicas),
      );
    if (action === 'get' && id === 'svc-volume') return client.volumes.delete('data');
    if (action === 'restart') return client.services.restart(id);
    if (action === 'rollback') return client.services.rollback(id);
    return action === 'remove' ? client.services.delete(id) : client.services.get(id);
  }

  apply(id: string, fate: Fate, dependsOn: readonly string[] = []): Promise<unknown> {
    return this.#client.apply(
      { services: { [id]: { ...this.#draw(id, fate), dependsOn } } },
      { source: 'services.upsert' },
    );
  }

  /** Its services have no replicas, so that they take no room from the others. */
  #applyFile(): Promise<unknown> {
    const random = this.#random;
    const services: Record<string, ServiceDefinition> = {};
    for (const name of ['a', 'b', 'c'].slice(random.between(0, 1))) {
      const labels = { fate: 'good', [RELEASE_LABEL]: random.pick(['1', '2']) };
      services[name] = { command: ['serve', 'good'], replicas: 0, labels };
    }
    return this.#client.apply({ name: random.pick(APPLICATIONS), services }, { prune: true });
  }

  #draw(id: string, fate: Fate): ServiceDefinition {
    const random = this.#random;
    const maxSurge = random.between(0, 2);
    // A version that crashes never becomes available.
    const update = {
      minHealthyTime: 600,
      healthyDeadline: 500,
      progressDeadline: 8000,
      maxFailures: random.between(0, 1),
    };
    const common = {
      labels: { fate, build: String(random.between(1, 3)) },
      stopTimeout: random.pick([20, 300]),
      shutdownDelay: random.pick([0, 200]),
      resources: {
        cpu: 0.25,
        slots: id === 'svc-replicated' ? 1 : 0,
        ...(fate === 'huge' && { memory: '256GiB' }),
      },
      ...((fate === 'sick' || random.chance(0.5)) && {
        healthCheck: { command: ['check', fate], interval: 1000, failureThreshold: 2 },
      }),
    };

    if (id === 'svc-writer') {
      const { healthCheck: _, ...options } = common;
      const mounts = [{ source: '/srv/data', target: '/data' }];
      const image = `serve:${fate === 'sick' ? 'crash' : fate}`;
      return { ...options, image, mounts, update, replicas: 1 };
    }

    if (id === 'svc-volume')
      return {
        ...common,
        command: ['serve', fate],
        volumes: [{ name: 'data' }],
        update,
        replicas: 1,
      };

    // The checker of exclusive programs sees if two of one service overlap.
    const { argv } = exclusiveProgram(`${id} migration`, random.pick([50, 1000]), 0).run;
    const order = random.chance(0.3) && {
      beforeRollout: { command: fate === 'crash' ? ['serve', fate] : argv },
    };

    if (id === 'svc-exclusive') {
      const { run, ...lease } = exclusiveProgram(
        id,
        fate === 'crash' ? CRASH_MS : FOREVER_MS,
        3000,
      );
      return {
        ...common,
        ...order,
        ...lease,
        command: fate === 'missing' ? ['serve', fate] : run.argv,
        update,
      };
    }

    return {
      ...common,
      ...order,
      command: ['serve', fate],
      update: { ...update, maxSurge, maxUnavailable: random.between(maxSurge === 0 ? 1 : 0, 1) },
      ...(id === 'svc-global'
        ? { mode: 'global' }
        : {
            replicas: random.between(1, this.#maxReplicas),
            ...(random.chance(0.5) && { spreadBy: 'zone' }),
          }),
    };
  }
}
