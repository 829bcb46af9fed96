/*
 * A service whose instances run real workers, in good and broken releases, and a client that keeps
 * updating that service and submitting its jobs. So the rollouts of the service are on probation.
 */

import type { QuorateClient } from '../../../src/client/index.ts';
import { isRollingOut } from '../../../src/model/service.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { sleep } from '../../../src/shared/clock.ts';
import type { ConnectionPort } from '../../../src/worker/connection/port.ts';
import { NonRetryableError } from '../../../src/worker/executors/errors.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  stoppedState,
} from '../../../src/worker/executors/executor.ts';
import { createIdentity } from '../../../src/worker/identity.ts';
import { type HandlerContext, Worker } from '../../../src/worker/index.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import type { Process } from '../../support/simulated/scheduler.ts';
import type { MailRun } from '../checkers/repeats.ts';
import type { World } from '../world/world.ts';

/** The name of the service, and of its program. The checkers recognize a service by its prefix. */
const MAILER = 'svc-mailer';
/** The name of the handler, and so of its queue. */
export const MAIL = 'mail';

/**
 * A job is `fine` if it succeeds on every good release. A `bad` job always fails. A `declined` job
 * fails once in the usual way, and then throws a NonRetryableError.
 */
type Fate = 'fine' | 'bad' | 'declined';

interface MailInput {
  readonly fate: Fate;
  readonly ms: number;
  readonly maxAttempts: number;
}

interface Release {
  readonly number: number;
  readonly isBroken: boolean;
}

/** The text of an error goes into the log, so it must not depend on the build or directory. */
const withoutStack = (error: Error): Error => Object.assign(error, { stack: undefined });

function chooseOutcome({ fate }: MailInput, release: Release, attempt: number): MailRun['outcome'] {
  if (fate === 'declined' && attempt > 1) return 'nonRetryable';
  return fate === 'fine' && !release.isBroken ? 'succeeded' : 'failed';
}

function createHandlers(world: World, process: Process, release: Release) {
  return {
    async [MAIL](input: MailInput, { taskId, epoch, attempt }: HandlerContext): Promise<void> {
      const outcome = chooseOutcome(input, release, attempt);
      const run = { epoch, release: release.number, outcome };
      try {
        world.oracle.repeats.started(taskId, input.maxAttempts, run);
      } catch (error) {
        // Throwing into the worker would only fail the attempt.
        world.scheduler.breakWith(error);
      }

      await sleep(process.clock, input.ms);
      if (outcome === 'nonRetryable') throw withoutStack(new NonRetryableError('no such address'));
      if (outcome === 'failed') throw withoutStack(new Error('the mail was not sent'));
    },
  };
}

/** A real worker finds its instance in the environment, which all workers of a run would share. */
function nameInstance(connection: ConnectionPort, { taskId, epoch }: Assignment): ConnectionPort {
  const call = connection.call.bind(connection);
  connection.call = (address, route, input, options) => {
    if (route !== 'registerNode') return call(address, route, input, options);
    const body = { ...(input.body as object), instance: { taskId, epoch } };
    return call(address, route, { ...input, body } as typeof input, options);
  };
  return connection;
}

/** Adds the mailer's program to an executor. Its workers share all faults of their machine. */
export function simulateMailers(
  world: World,
  process: Process,
  machine: string,
  others: Executor,
): Executor {
  const random = new SimRandom(world.plan.seed, `mailers of ${machine}`);
  return {
    ...others,
    start(assignment, hooks, resources) {
      const [program, number, quality] = assignment.run.type === 'exec' ? assignment.run.argv : [];
      if (program !== MAILER) return others.start(assignment, hooks, resources);

      const nodeId = `mailer-${assignment.epoch}`;
      const own = random.fork(`${nodeId} at ${world.scheduler.nowMs}`);
      const release = { number: Number(number), isBroken: quality === 'broken' };
      const worker = new Worker({
        nodeId,
        managers: world.addresses,
        capacity: { cpuMillis: 1000, memoryMiB: 1024, slots: 4 },
        handlers: createHandlers(world, process, release),
        connection: nameInstance(world.lines(process, machine, own.fork('lines')), assignment),
        identity: createIdentity(nodeId, own.fork('identity')),
        clock: process.clock,
        random: own.fork('worker'),
        logger: world.logger(process),
      });

      let end: (state: ExecutionOutcome['state']) => void;
      const done = new Promise<ExecutionOutcome>((resolve) => {
        end = (state) => resolve(createOutcome(state, {}));
      });
      void worker.failed.then(() => end('failed'));
      worker.start().catch(() => end('failed'));
      if (hooks.onStarted !== undefined) process.clock.soon(hooks.onStarted);

      return {
        done,
        stop: (reason, graceMs) =>
          void worker
            .close({ timeout: graceMs / 2, stopTimeout: 0 })
            .then(() => end(stoppedState(reason))),
      };
    },
  };
}

export class MailerWorkload {
  readonly #world: World;
  readonly #client: QuorateClient;
  readonly #random: SimRandom;
  #releaseCount = 0;
  #jobCount = 0;
  #isApplying = false;

  constructor(world: World, client: QuorateClient, random: SimRandom) {
    this.#world = world;
    this.#client = client;
    this.#random = random;
  }

  /** Most updates wait for the previous rollout, but some interrupt it. */
  async operate(): Promise<void> {
    const service = this.#world.oracle.state.services.byId.get(MAILER);
    const updateChance = service !== undefined && isRollingOut(service) ? 0.005 : 0.5;
    if (!this.#isApplying && this.#random.chance(updateChance)) await this.#update();
    else if (service !== undefined) await this.#submit();
  }

  async #update(): Promise<void> {
    const number = ++this.#releaseCount;
    // Jobs with one attempt soon reach a new version only if the old version is broken.
    const isFirstBroken = this.#world.plan.seed % 2 === 1;
    const isBroken = number === 1 ? isFirstBroken : this.#random.chance(0.7);
    const mailer = {
      command: [MAILER, String(number), isBroken ? 'broken' : 'good'],
      // Even the instances of a broken release stay healthy, so the service must converge.
      labels: { fate: 'good' },
      replicas: 2,
      resources: { slots: 0 },
      stopTimeout: 2000,
      update: { minHealthyTime: 2000 },
    };

    this.#isApplying = true;
    try {
      await this.#client.apply({ services: { [MAILER]: mailer } }, { source: 'services.upsert' });
    } finally {
      this.#isApplying = false;
    }
  }

  async #submit(): Promise<void> {
    const random = this.#random;
    const input: MailInput = {
      fate: random.weighted<Fate>({ fine: 5, bad: 2, declined: 2 }),
      ms: random.pick([5, 50, 500]),
      maxAttempts: random.pick([1, 2, 3]),
    };
    await this.#client.submit({
      id: `${MAIL}-${this.#jobCount++}`,
      run: { type: 'handler', name: MAIL, input },
      maxAttempts: input.maxAttempts,
      backoff: { delay: 100 },
    });
  }
}
