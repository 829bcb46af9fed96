import {
  type QuorateClient,
  QuorateError,
  TasksRejectedError,
  WaitTimeoutError,
} from '../../src/client/index.ts';
import { toWallTime } from '../../src/model/dates.ts';
import type { SubmitResult, TaskRequest } from '../../src/protocol/schemas/task-requests.ts';
import type { TaskView } from '../../src/protocol/schemas/tasks.ts';
import type { Transport } from '../../src/protocol/transport.ts';
import { sleep } from '../../src/shared/clock.ts';
import { fail, SimFailure } from '../support/simulated/failure.ts';
import { SimRandom } from '../support/simulated/random.ts';
import type { Process } from '../support/simulated/scheduler.ts';
import { canonical } from './checkers/ledger.ts';
import { MailerWorkload } from './probation/mailers.ts';
import { drawLimiter, drawQueueSettings, LIMITED_QUEUES, SHARED_QUEUE } from './queues/settings.ts';
import { DeploymentWorkload } from './services/deployments.ts';
import { ServiceWorkload, silenceWorker } from './services/services.ts';
import { StepWorkload } from './steps/steps.ts';
import { exclusiveProgram } from './tasks/programs.ts';
import { GraphWorkload } from './workflows/graphs.ts';
import { TEAM } from './world/calls.ts';
import type { World } from './world/world.ts';

/** The input of the `work` handler that every worker has. */
export interface WorkInput {
  readonly ms: number;
  /**
   * ok: return. fail: throw. failFirst: throw in the first attempt. hang: wait to be stopped.
   * stubborn: ignore the abort signal and return.
   * deadly: kill the worker process silently.
   */
  readonly fate: 'ok' | 'fail' | 'failFirst' | 'hang' | 'stubborn' | 'deadly';
  /** The number of lines to log (see logLine in workers.ts). */
  readonly lines?: number;
  /** Makes the input large. It begins with the id of the task or of its schedule, and a space. */
  readonly padding?: string;
}

type OperationName =
  | 'submit'
  | 'submitMany'
  | 'resubmit'
  | 'conflict'
  | 'get'
  | 'getStale'
  | 'getWait'
  | 'waitFor'
  | 'list'
  | 'cancel'
  | 'retry'
  | 'update'
  | 'delete'
  | 'purge'
  | 'team'
  | 'explain'
  | 'nodes'
  | 'cluster'
  | 'missing'
  | 'getAt'
  | 'submitAt'
  | 'zombie';
const WEIGHTS: Record<OperationName, number> = {
  submit: 10,
  submitMany: 2,
  resubmit: 2,
  conflict: 1,
  get: 6,
  getStale: 2,
  getWait: 2,
  waitFor: 2,
  list: 1,
  cancel: 1,
  retry: 1.5,
  update: 1.5,
  delete: 1,
  purge: 0.2,
  team: 1,
  explain: 1,
  nodes: 1,
  cluster: 1,
  missing: 0.5,
  getAt: 4,
  submitAt: 2,
  zombie: 2,
};

/**
 * The error codes that a client may get during faults. Other checkers verify that they are
 * truthful.
 */
const OUTAGE = new Set([
  'noLeader',
  'outcomeUnknown',
  'overloaded',
  'shuttingDown',
  'notBootstrapped',
  'storageNearlyFull',
]);
/** The only operations that a nearly full disk may refuse. */
const NEEDS_DISK_SPACE = new Set([
  'submit',
  'submitMany',
  'resubmit',
  'conflict',
  'submitAt',
  'retry',
  'schedule',
]);

export interface WorkloadStats {
  operations: number;
  failed: number;
  acknowledged: number;
  unknown: number;
  overloaded: number;
  longestMs: number;
}

/**
 * `disputed` means that a different task was submitted under this id, and may have taken it after
 * the first was forgotten.
 */
interface Known {
  readonly request: TaskRequest;
  acknowledged: boolean;
  disputed: boolean;
}

/** One client. Runs random operations with pauses in between, and checks each result. */
export class Workload {
  readonly name: string;
  readonly process: Process;
  readonly client: QuorateClient;
  readonly underWay = new Map<number, { readonly what: string; readonly sinceMs: number }>();
  stopped = false;
  readonly #world: World;
  readonly #random: SimRandom;
  /** Separate random streams, so that the other draws are unaffected. */
  readonly #deadly: SimRandom;
  readonly #schedules: SimRandom;
  readonly #queues: SimRandom;
  readonly #newFeatureRandom: SimRandom;
  /** A separate random stream for task options. */
  readonly #optionsRandom: SimRandom;
  readonly #sizes: SimRandom;
  readonly #known: Known[] = [];
  readonly #port: Transport;
  /** The id of the task acknowledged most recently. */
  #newest: string | null = null;
  #count = 0;
  #tasks = 0;

  constructor(
    world: World,
    name: string,
    process: Process,
    client: QuorateClient,
    port: Transport,
    random: SimRandom,
  ) {
    this.#world = world;
    this.name = name;
    this.process = process;
    this.client = client;
    this.#port = port;
    this.#random = random;
    this.#deadly = new SimRandom(world.plan.seed, `deadly tasks of ${name}`);
    this.#sizes = new SimRandom(world.plan.seed, `input sizes of ${name}`);
    this.#queues = new SimRandom(world.plan.seed, `queues of ${name}`);
    this.#schedules = new SimRandom(world.plan.seed, `schedules of ${name}`);
    this.#newFeatureRandom = new SimRandom(world.plan.seed, `news of ${name}`);
    this.#optionsRandom = new SimRandom(world.plan.seed, `what tasks of ${name} ask for`);
  }

  start(): void {
    this.#keepSchedules();
    this.#changeQueues(300);
    const random = new SimRandom(this.#world.plan.seed, `graphs of ${this.name}`);
    this.#keepGraphs(new GraphWorkload(this.name, this.client, random), random);

    const { plan, clients } = this.#world;
    if (plan.deployments && clients[0] === this) {
      const random = new SimRandom(plan.seed, 'deployments');
      this.#keepGraphs(new DeploymentWorkload(this.client, random), random, 300);
    } else if (plan.mailers && clients[0] === this) {
      const random = new SimRandom(plan.seed, 'mailers');
      this.#keepGraphs(new MailerWorkload(this.#world, this.client, random), random, 300);
    } else if (plan.services && clients[0] === this) {
      const random = new SimRandom(plan.seed, 'services');
      this.#keepServices(new ServiceWorkload(this.client, random, plan.workers), random);
      this.#keepBacklog(new SimRandom(plan.seed, 'backlog'));
    }
    if (plan.quickBacklog && clients[0] === this)
      this.#keepQuickBacklog(new SimRandom(plan.seed, 'quick backlog'));
    if (plan.steps) {
      const random = new SimRandom(plan.seed, `steps of ${this.name}`);
      this.#keepGraphs(new StepWorkload(this.name, this.client, random), random, 250);
    }

    if (this.#world.plan.profile.name === 'upgrades') this.#tryNewFeature();
    if (this.#world.plan.exclusive)
      this.#submitExclusive(
        new SimRandom(this.#world.plan.seed, `exclusive tasks of ${this.name}`),
      );

    this.process.at(this.#random.real(0, 500), 'client', () => this.#next());
  }

  #next(): void {
    if (this.stopped) return;
    const random = this.#random;
    // A client's operations may overlap.
    this.#run(random.weighted(WEIGHTS));

    const { plan, healthySinceMs } = this.#world;
    // The speed-up applies only during faults. A light load is enough to check a healed cluster.
    const hastyThinkMs = healthySinceMs === null ? plan.thinkMs / plan.haste : 400;
    const thinkMs = plan.haste === 1 ? plan.thinkMs : hastyThinkMs;
    this.process.at(random.exponential(thinkMs), 'client', () => this.#next());
  }

  /**
   * In the background, submits tasks that use a feature of the next build. They are refused until
   * the cluster is upgraded.
   */
  #tryNewFeature(): void {
    const { plan, stats, addresses } = this.#world;
    this.process.at(this.#newFeatureRandom.exponential(500 / plan.haste), 'client', () => {
      if (this.stopped) return;
      this.#startOperation('submit', async (who) => {
        const input: WorkInput = { ms: 1, fate: 'ok' };
        const request: TaskRequest = {
          id: `${this.name}-${this.#tasks++}`,
          run: { type: 'handler', name: 'work', input },
          logRetention: 1000,
        };

        const output = await this.#port.call(
          this.#newFeatureRandom.pick(addresses),
          'submitTask',
          { params: {}, query: {}, body: request },
          { timeoutMs: plan.clientTimeoutMs },
        );
        if (output.kind === 'ok') {
          this.#checkAcknowledged(
            { request, acknowledged: false, disputed: false },
            output.response,
            who,
          );
          stats.news++;
        } else if (
          output.kind === 'rejected' &&
          (output.problem.code === 'upgradeUnfinished' || output.problem.code === 'invalidRequest')
        )
          stats.newsRefused++;
      });
      this.#tryNewFeature();
    });
  }

  /** In the background, submits exclusive programs, and cancels some by force to retry them. */
  #submitExclusive(random: SimRandom): void {
    const { haste } = this.#world.plan;
    this.process.at(random.exponential(1500 / haste), 'client', () => {
      if (this.stopped || this.#world.healthySinceMs !== null) return;

      const id = `${this.name}-${this.#tasks++}`;
      const key = random.pick([id, 'exclusive 1', 'exclusive 2']);
      const request: TaskRequest = {
        id,
        ...exclusiveProgram(
          key,
          random.pick([200, 3000, 12_000]) / haste,
          random.pick([1000, 3000, 10_000 / haste]),
        ),
        unique: { key, onConflict: random.pick(['replace', 'coalesce']) },
        maxAttempts: random.pick([1, 3]),
        stopTimeout: random.pick([50, 15_000 / haste]),
      };

      this.#startOperation('submit', async () => {
        try {
          await this.client.submit(request);
          if (random.chance(0.7)) return;
          await sleep(this.process.clock, 500);
          await this.client.cancel(id, { force: true });
          await sleep(this.process.clock, random.pick([0, 4000]));
          await this.client.retry(id);
        } catch (error) {
          const { code } = error as QuorateError;
          const expected = ['taskFinished', 'taskNotFinished', 'taskNotFound', 'uniqueConflict'];
          if (!expected.includes(code) && !isOutdated(error)) throw error;
        }
      });
      this.#submitExclusive(random);
    });
  }

  /** In the background, changes the limits of three queues until the cluster is healed. */
  #changeQueues(meanMs: number): void {
    const random = this.#queues;
    const { haste } = this.#world.plan;
    this.process.at(random.exponential(meanMs / haste), 'client', () => {
      if (this.stopped || this.#world.healthySinceMs !== null) return;
      this.#startOperation('schedule', async () => {
        const name = random.pick([...LIMITED_QUEUES, SHARED_QUEUE]);
        const settings = {
          ...drawQueueSettings(random, haste),
          retention: { succeeded: random.pick([null, 0]), failed: random.pick([null, 5000]) },
        };
        await this.client.queues
          .upsert(name, { ...settings, limitedBy: drawLimiter(random, name) })
          .catch((error) => {
            // The draw may be a chain or an unknown queue, or may come before cluster version 11.
            if (error.path?.[0] !== 'limitedBy' && error.code !== 'upgradeUnfinished') throw error;
            return this.client.queues.upsert(name, settings);
          });
        if (name === SHARED_QUEUE) await this.#pauseBriefly(name, 'x');
      });
      this.#changeQueues(8000);
    });
  }

  /** In the background, works on workflows until the cluster is healed. */
  #keepGraphs(
    graphs: GraphWorkload | StepWorkload | DeploymentWorkload | MailerWorkload,
    random: SimRandom,
    everyMs = 1000,
  ): void {
    this.process.at(random.exponential(everyMs / this.#world.plan.haste), 'client', () => {
      if (this.stopped || this.#world.healthySinceMs !== null) return;
      this.#startOperation('submit', () => graphs.operate());
      this.#keepGraphs(graphs, random, everyMs);
    });
  }

  /** In the background, changes services until the cluster is healed. */
  #keepServices(services: ServiceWorkload, random: SimRandom): void {
    this.process.at(random.exponential(900 / this.#world.plan.haste), 'client', () => {
      if (this.stopped || this.#world.healthySinceMs !== null) return;
      this.#startOperation('submit', () => services.operate());
      if (random.chance(0.08)) silenceWorker(this.#world, random);
      this.#keepServices(services, random);
    });
  }

  /** In the background, keeps jobs waiting for every free slot and core until the cluster is healed. */
  #keepBacklog(random: SimRandom): void {
    const world = this.#world;
    this.process.at(100, 'client', () => {
      if (this.stopped || world.healthySinceMs !== null) return;
      const pending = world.oracle.state.queues.byName.get('backlog')?.counts.pending ?? 0;
      if (pending < 8 && this.underWay.size < 10)
        this.#startOperation('submit', async () => {
          const input: WorkInput = { ms: random.pick([2000, 8000]), fate: 'ok' };
          await this.client.submit({
            id: `${this.name}-${this.#tasks++}`,
            run: { type: 'handler', name: 'work', input },
            queue: 'backlog',
            resources: { cpuMillis: random.pick([250, 1000, 1000]) },
          });
        });
      this.#keepBacklog(random);
    });
  }

  /**
   * In the background, submits bursts of quick tasks until the cluster is healed. A few are slow, urgent,
   * or may not be prefetched. Now and then it cancels one that is on a node, or pauses their queue.
   */
  #keepQuickBacklog(random: SimRandom, turn = 0): void {
    const { client } = this;
    const world = this.#world;
    const draw = (): TaskRequest => {
      const input: WorkInput = {
        ms: random.pick(random.chance(0.02) ? [300] : [1, 10, 20, 30]),
        fate: 'ok',
      };
      const rare = [{ priority: 5 }, { maxAttempts: 1 }, { resources: { cpuMillis: 100 } }];
      return {
        id: `${this.name}-${this.#tasks++}`,
        run: { type: 'handler', name: 'work', input },
        queue: 'quick',
        group: random.pick(['', 'x']),
        maxLostAttempts: 1,
        ...(random.chance(0.04) && random.pick(rare)),
      };
    };

    this.process.at(50, 'client', () => {
      if (this.stopped || world.healthySinceMs !== null) return;
      const { queues, tasks } = world.oracle.state;
      const pending = queues.byName.get('quick')?.counts.pending ?? 0;
      if (turn % 6 === 0 && pending < 20 && this.underWay.size < 8)
        this.#startOperation('submit', async () => {
          await Promise.all(Array.from({ length: 50 }, () => client.submit(draw())));
        });

      const waiting = [...tasks.values()].findLast(({ status }) => status.prefetch === 'waiting');
      if (waiting?.options.queue === 'quick' && random.chance(0.3))
        this.#startOperation('cancel', async () => {
          if (random.chance(0.5)) await this.#pauseBriefly('quick');
          else
            await client.cancel(waiting.id).catch((error: QuorateError) => {
              if (error.code !== 'taskFinished' && error.code !== 'taskNotFound') throw error;
            });
        });
      this.#keepQuickBacklog(random, turn + 1);
    });
  }

  /** Resumes the queue or group even if that takes many tries, or its tasks would never finish. */
  async #pauseBriefly(queue: string, group?: string): Promise<void> {
    const { queues } = this.client;
    const pause = () => (group ? queues.pauseGroup(queue, group) : queues.pause(queue));
    const resume = () => (group ? queues.resumeGroup(queue, group) : queues.resume(queue));
    await pause().catch(() => {});
    do await sleep(this.process.clock, 50);
    while (
      !(await resume().then(
        () => true,
        () => false,
      ))
    );
  }

  /** Tasks with a unique key stay in one queue, so that their keys collide. */
  #withQueue(options: Partial<TaskRequest>): Partial<TaskRequest> {
    const random = this.#queues;
    if (options.unique !== undefined || random.chance(0.5)) return options;
    return { ...options, queue: random.pick(LIMITED_QUEUES), group: random.pick(['', 'x', 'y']) };
  }

  /** In the background, maintains one schedule and changes it occasionally. */
  #keepSchedules(): void {
    const { plan } = this.#world;
    this.process.at(this.#schedules.exponential(4000 / plan.haste), 'client', () => {
      if (this.stopped) return;
      this.#startOperation('schedule', this.#scheduleOperation);
      this.#keepSchedules();
    });
  }

  readonly #scheduleOperation = async (): Promise<void> => {
    const { client } = this;
    const random = this.#schedules;
    const id = `${this.name}-schedule`;
    const what = random.weighted({ put: 6, pause: 1, resume: 2, remove: 0.5, get: 1 });

    try {
      if (what === 'put') {
        const input: WorkInput = {
          ms: random.pick([0, 50, 3000]),
          fate: 'ok',
          ...this.#drawPadding(id),
        };
        const run = { type: 'handler', name: 'work', input } as const;
        const every = random.pick([1000, 1500, 5000]);
        const overlap = random.pick(['allow', 'skip', 'replace'] as const);
        const drawn = random.pick(['latest', 'all'] as const);
        // See `World.weekend`.
        const catchUp = overlap === 'allow' && this.#world.hadWeekend ? 'latest' : drawn;
        const isParallel = overlap === 'allow' && catchUp === 'all';
        if (isParallel) this.#world.parallelCatchUpsUnderWay++;
        const task = { run, maxAttempts: 5, backoff: { delay: 50 } };
        await client.schedules.upsert(id, { every, overlap, catchUp, task });
        if (isParallel) this.#world.parallelCatchUpsUnderWay--;
      } else if (what === 'pause') await client.schedules.pause(id);
      else if (what === 'resume') await client.schedules.resume(id);
      else if (what === 'remove') await client.schedules.delete(id);
      else await client.schedules.get(id);
    } catch (error) {
      if (!(error instanceof QuorateError) || error.code !== 'scheduleNotFound') throw error;
    }
  };

  /**
   * Writes through the current leader, then reads from a deposed leader, which must not return
   * stale data.
   */
  probe(ms: number): void {
    for (let turn = 0; turn < ms / 20; turn++) {
      this.process.at(turn * 20, 'probe', () => {
        if (!this.stopped) this.#run(turn % 4 === 0 ? 'submit' : 'getAt');
      });
    }
  }

  #run(name: OperationName): void {
    this.#startOperation(name, (who, committed) => this.#operate(name, who, committed));
  }

  /**
   * Starts an operation, and checks the error with which it may fail. `operate` gets a description
   * for messages, and the commit index at the start.
   */
  #startOperation(name: string, operate: (who: string, committed: number) => Promise<void>): void {
    if (this.underWay.size >= 30) return;

    const { raft, scheduler } = this.#world;
    const number = this.#count++;
    const startedMs = scheduler.nowMs;
    const committed = raft.committed.length;
    const who = `${this.name} (operation ${number}, ${name}, begun at ${startedMs.toFixed(1)} ms)`;
    this.underWay.set(number, { what: who, sinceMs: startedMs });
    const stats = this.#world.stats.workload;
    stats.operations++;

    operate(who, committed)
      .catch((error: unknown) => {
        if (error instanceof SimFailure) throw error;
        const code = getErrorCode(error);
        if (code === null)
          throw new SimFailure(
            'client',
            `${who} got an error without a code: ${error instanceof Error ? error.stack : String(error)}`,
            { cause: error },
          );

        stats.failed++;
        if (code === 'outcomeUnknown') stats.unknown++;
        if (code === 'overloaded') stats.overloaded++;
        if (code === 'waitTimeout' || code === 'nodeNotFound') return;

        if (code === 'storageNearlyFull' && !NEEDS_DISK_SPACE.has(name))
          fail('full disks end no reads', `${who}: ${(error as Error).message}`);
        if (OUTAGE.has(code)) {
          const since = this.#world.healthySinceMs;
          if (
            since !== null &&
            startedMs > since + this.#world.plan.graceMs &&
            code !== 'overloaded'
          )
            fail(
              'liveness',
              `${who} got ${code} at ${scheduler.nowMs.toFixed(1)} ms, although the cluster has been healthy since ${since.toFixed(1)} ms: ${(error as Error).message}`,
            );
          return;
        }
        throw new SimFailure('client', `${who} got ${code}: ${(error as Error).message}`, {
          cause: error,
        });
      })
      .then(() => {
        this.underWay.delete(number);
        stats.longestMs = Math.max(stats.longestMs, scheduler.nowMs - startedMs);
      })
      .catch((error: unknown) => scheduler.breakWith(error));
  }

  async #operate(name: OperationName, who: string, committed: number): Promise<void> {
    const { client } = this;
    const random = this.#random;
    const { oracle, plan, raft } = this.#world;
    const known = this.#known.length > 0 ? random.pick(this.#known) : null;
    const id = known?.request.id ?? 'none-yet';

    // A resubmit can overtake the first submit, and a retry can overtake the response.
    const wasFinished = (error: unknown, request: TaskRequest): boolean =>
      (error as { code?: string }).code === 'taskFinished' &&
      (oracle.ledger.unsuccessfulUntil.get(request.id as string) ?? 0) > committed;

    switch (name) {
      case 'submit': {
        const request = this.#newTask();
        const entry: Known = { request, acknowledged: false, disputed: false };
        this.#known.push(entry);
        try {
          this.#checkAcknowledged(entry, await client.submit(request), who);
        } catch (error) {
          if (!isRejection(error, request) && !wasFinished(error, request)) throw error;
        }
        return;
      }
      case 'submitMany': {
        const entries = Array.from(
          { length: random.between(2, 12) },
          (): Known => ({ request: this.#newTask(), acknowledged: false, disputed: false }),
        );
        this.#known.push(...entries);
        const results = await client
          .submitMany(entries.map((entry) => entry.request))
          .catch((error: unknown) =>
            error instanceof TasksRejectedError ? error.results : Promise.reject(error),
          );

        if (results.length !== entries.length)
          fail(
            'client',
            `${who} submitted ${entries.length} tasks and got ${results.length} results`,
          );
        results.forEach((result, at) => {
          const entry = entries[at] as Known;
          if (result.error === null) this.#checkAcknowledged(entry, result, who);
          else if (
            result.error.code !== 'outcomeUnknown' &&
            !mayReject(entry.request, result.error.code) &&
            !wasFinished(result.error, entry.request)
          )
            fail('client', `${who}: task ${at} was refused: ${result.error.code}`);
        });
        return;
      }
      case 'resubmit':
        if (known === null) return;
        try {
          this.#checkAcknowledged(known, await client.submit(known.request), who);
        } catch (error) {
          if (
            isRejection(error, known.request) ||
            (error instanceof QuorateError && error.code === 'taskConflict' && known.disputed)
          )
            return;
          if (!wasFinished(error, known.request)) throw error;
        }
        return;
      case 'conflict': {
        if (known === null || !known.acknowledged) return;
        known.disputed = true;
        try {
          // This may succeed only if the first task was forgotten. The ledger checks that.
          await client.submit({ ...known.request, priority: (known.request.priority ?? 0) + 1 });
        } catch (error) {
          if (
            !isRejection(error, known.request) &&
            !wasFinished(error, known.request) &&
            (!(error instanceof QuorateError) || error.code !== 'taskConflict')
          )
            throw error;
        }
        return;
      }
      case 'get':
        return this.#checkRead(id, () => client.getTask(id), who, committed);
      case 'getWait':
        return this.#checkRead(
          id,
          () => client.getTask(id, { wait: random.between(0, 3000 / plan.haste) }),
          who,
          committed,
        );
      case 'waitFor':
        return this.#checkRead(
          id,
          () => client.waitFor(id, { timeout: random.between(100, 8000 / plan.haste) }),
          who,
          committed,
        );
      case 'missing':
        return this.#checkRead(
          `never-${this.name}-${random.between(0, 9)}`,
          (missing) => client.getTask(missing),
          who,
          committed,
        );
      case 'getStale':
        try {
          oracle.reads.sawStale(
            id,
            await client.getTask(id, { consistency: 'stale' }),
            raft.committed.length,
            who,
          );
        } catch (error) {
          if (!(error instanceof QuorateError) || error.code !== 'taskNotFound') throw error;
        }
        return;
      case 'list': {
        const limit = random.pick([1, 5, 1000]);
        const state = random.chance(0.5)
          ? random.pick(['pending', 'running', 'succeeded'] as const)
          : undefined;
        const response = await client.scanTasks({
          limit,
          ...(state === undefined ? { kind: 'all' } : { state }),
        });

        const other = response.tasks.find(({ kind }) => kind !== 'job');
        if (state !== undefined && other !== undefined)
          fail('linearizable reads', `${who} asked for jobs, and got ${other.kind} ${other.id}`);
        if (response.revision > raft.committed.length)
          fail(
            'linearizable reads',
            `${who} got a list at revision ${response.revision}, but the commit index is only ${raft.committed.length}`,
          );
        for (const view of response.tasks) oracle.reads.sawAt(view, response.revision, who);
        if (state === undefined && response.cursor === null)
          oracle.reads.sawAll(response.tasks, committed, raft.committed.length, who);
        return;
      }
      case 'cancel':
        try {
          oracle.reads.saw(
            id,
            await client.cancel(id, {
              reason: 'the client does not want it any more',
              force: committed % 3 === 0,
            }),
            committed,
            raft.committed.length,
            who,
          );
        } catch (error) {
          if (
            !(error instanceof QuorateError) ||
            (error.code !== 'taskFinished' && error.code !== 'taskNotFound')
          )
            throw error;
        }
        return;
      case 'retry': {
        // Usually pick a task that can be retried.
        const ended = this.#known.filter(({ request }) =>
          /^(failed|cancelled)$/.test(
            oracle.ledger.accounts.get(request.id as string)?.state ?? '',
          ),
        );
        const chosen =
          ended.length > 0 && this.#optionsRandom.chance(0.8)
            ? this.#optionsRandom.pick(ended)
            : known;
        if (chosen === null) return;

        const chosenId = chosen.request.id as string;
        try {
          oracle.reads.saw(
            chosenId,
            await client.retry(chosenId),
            committed,
            raft.committed.length,
            who,
          );
        } catch (error) {
          if (
            !isRejection(error, chosen.request) &&
            !isOutdated(error) &&
            (!(error instanceof QuorateError) ||
              !['taskFinished', 'taskNotFinished', 'taskNotFound'].includes(error.code))
          )
            throw error;
        }
        return;
      }
      case 'update':
      case 'delete':
        try {
          const recent = this.#known.at(-random.between(1, 5))?.request.id ?? id;
          const later = toWallTime(oracle.state.clockSegments, oracle.state.nowMs) + 500;
          // The checkers must have seen the end of a task before its record is deleted.
          if (name === 'delete')
            await client.deleteTask(
              [recent, id].find((each) => oracle.ledger.accounts.get(each)?.final) ?? 'none',
            );
          else
            await client.updateTask(
              recent,
              random.pick([
                { priority: random.between(-3, 3) },
                { runAt: 'now' },
                { runAt: oracle.state.nowMs === 0 ? 0 : Math.round(later) },
              ]),
            );
        } catch (error) {
          if (!/^(taskNot|deadlineExceeded)/.test((error as QuorateError).code)) throw error;
        }
        return;
      case 'purge':
        await client.purgeTasks(random.pick([0, 2000]), {
          queue: 'work',
          state: random.pick(['succeeded', 'failed', 'cancelled']),
        });
        return;
      case 'team': {
        const route = random.pick(['getTask', 'cancelTask', 'retryTask', 'listTasks'] as const);
        const input = {
          params: route === 'listTasks' ? {} : { id },
          query: {},
          body: route === 'cancelTask' ? {} : null,
        };
        const options = { timeoutMs: 5000, authorization: TEAM.authorization };
        const result = await this.#port.call(
          random.pick(this.#world.addresses),
          route,
          input as never,
          options,
        );
        if (result.kind === 'ok' && /"queue":"(?!work")/.test(JSON.stringify(result.response)))
          fail('scopes', `${who} got a task of another queue from ${route}`);
        return;
      }
      case 'explain':
        try {
          await client.explain(id);
        } catch (error) {
          if (!(error instanceof QuorateError) || error.code !== 'taskNotFound') throw error;
        }
        return;
      case 'nodes':
        await client.nodes.list();
        return;
      case 'cluster':
        await (random.chance(0.5) ? client.cluster.get() : client.cluster.getLeader());
        return;
      case 'getAt': {
        // Call one manager directly, without the client's retries. Followers serve reads
        // themselves.
        const { suspect } = this.#world;
        const asked = suspect === null ? id : (this.#newest ?? id);
        const result = await this.#port.call(
          suspect ?? random.pick(this.#world.addresses),
          'getTask',
          { params: { id: asked }, query: {}, body: null },
          { timeoutMs: 5000 },
        );

        if (result.kind === 'ok')
          oracle.reads.saw(asked, result.response, committed, raft.committed.length, who);
        else if (result.kind === 'rejected' && result.problem.code === 'taskNotFound')
          oracle.reads.saw(asked, null, committed, raft.committed.length, who);
        else if (
          result.kind === 'rejected' &&
          (!OUTAGE.has(result.problem.code) || result.problem.code === 'storageNearlyFull')
        )
          fail('client', `${who} got ${result.problem.code}: ${result.problem.detail}`);
        return;
      }
      case 'submitAt': {
        // A follower forwards the request.
        const entry: Known = { request: this.#newTask(), acknowledged: false, disputed: false };
        this.#known.push(entry);
        const result = await this.#port.call(
          random.pick(this.#world.addresses),
          'submitTask',
          { params: {}, query: this.#sizes.chance(0.5) ? { wait: 100 } : {}, body: entry.request },
          { timeoutMs: 5000 },
        );
        if (result.kind === 'ok') this.#checkAcknowledged(entry, result.response, who);
        else if (
          result.kind === 'rejected' &&
          !OUTAGE.has(result.problem.code) &&
          !mayReject(entry.request, result.problem.code)
        )
          fail('client', `${who} got ${result.problem.code}: ${result.problem.detail}`);
        return;
      }
      case 'zombie': {
        // Report on an attempt that has ended, using the node's session. The ledger checks that the
        // report has no effect.
        const withEndedAttempts = [...oracle.ledger.accounts.values()].filter(
          (account) => account.ends.size > 0 && account.forgottenAt === null,
        );
        if (withEndedAttempts.length === 0) return;

        const account = random.pick(withEndedAttempts);
        const [epoch, end] = random.pick([...account.ends]);
        const session = oracle.state.nodes.get(end.nodeId as never)?.session;
        if (session === undefined || end.nodeId === null) return;

        const result = {
          exitCode: null,
          signal: null,
          output: '',
          outputTruncated: false,
          outputOffset: 0,
          outputSegments: [],
          outputBase64: null,
          value: 'from a zombie',
          error: null,
          errors: [],
          nonRetryable: false,
        };
        // Or repeat the earlier report, like a worker that lost the response.
        const again =
          end.state === 'failed' || end.state === 'cancelled' || end.state === 'timedOut'
            ? end.state
            : null;
        if (end.state === 'succeeded' && random.chance(0.5)) return;
        const state: 'succeeded' | 'failed' | 'cancelled' | 'timedOut' =
          again !== null && random.chance(0.5) ? again : 'succeeded';

        const items = [{ taskId: account.id, epoch, state, result }];
        await this.#port.call(
          random.pick(this.#world.addresses),
          'reportNode',
          { params: { id: end.nodeId }, query: {}, body: { session, items } },
          { timeoutMs: 5000 },
        );
        return;
      }
      default:
        name satisfies never;
    }
  }

  async #checkRead(
    id: string,
    read: (id: string) => Promise<TaskView>,
    who: string,
    committed: number,
  ): Promise<void> {
    const { oracle, raft, runs } = this.#world;
    try {
      const view = await read(id);
      oracle.reads.saw(id, view, committed, raft.committed.length, who);
      runs.finished(view);
    } catch (error) {
      if (!(error instanceof QuorateError) || error.code !== 'taskNotFound') throw error;
      oracle.reads.saw(id, null, committed, raft.committed.length, who);
    }
  }

  /**
   * Checks that an acknowledged task is committed exactly as submitted. Other checkers ensure that
   * it stays that way.
   */
  #checkAcknowledged(known: Known, result: SubmitResult, who: string): void {
    const { oracle, raft, stats } = this.#world;
    const { request } = known;
    stats.workload.acknowledged++;
    const account = oracle.ledger.accounts.get(result.id);

    // Another task holds the unique key. TaskOptionsChecker verifies this.
    if (
      result.id !== request.id &&
      result.existing &&
      typeof request.unique === 'object' &&
      request.unique?.onConflict === 'ignore'
    )
      return;

    if (result.id !== request.id)
      fail(
        'acknowledged is never lost',
        `${who} submitted ${request.id}, but the response is for ${result.id}`,
      );
    if (account === undefined)
      fail(
        'acknowledged is never lost',
        `${who} got an acknowledgement for ${result.id}, but no committed entry contains it`,
      );
    if (result.revision > raft.committed.length)
      fail(
        'acknowledged is never lost',
        `${who} got an acknowledgement at revision ${result.revision}, but the commit index is only ${raft.committed.length}`,
      );

    const spec = JSON.parse(account.spec) as {
      run: unknown;
      priority: number;
      maxAttempts: number;
    };
    if (
      canonical(spec.run) !== canonical(request.run) ||
      (!known.disputed && spec.priority !== (request.priority ?? 0))
    ) {
      fail(
        'acknowledged is never lost',
        `${who} submitted ${JSON.stringify(request)}; the log has ${account.spec}`,
      );
    }

    known.acknowledged = true;
    this.#newest = result.id;
  }

  #newTask(): TaskRequest {
    const random = this.#random;
    const drawn = random.weighted<WorkInput['fate']>({
      ok: 14,
      fail: 2,
      failFirst: 3,
      hang: 1,
      stubborn: 2,
    });
    const { plan, zones, healthySinceMs } = this.#world;
    // In a healed world everything has to end soon.
    const fate = healthySinceMs === null && this.#deadly.chance(0.03) ? 'deadly' : drawn;

    const { haste } = plan;
    const input: WorkInput = {
      ms: random.pick([0, 5, 50, 200, 1000 / haste, random.between(1, 4000 / haste)]),
      fate,
      ...this.#drawPadding(`${this.name}-${this.#tasks}`),
    };

    return {
      id: `${this.name}-${this.#tasks++}`,
      run: { type: 'handler', name: 'work', input },
      maxAttempts: random.between(1, 5),
      backoff: { delay: random.pick([0, 50, 500 / haste]), maxDelay: 2000 / haste },
      timeout: drawn === 'hang' || random.chance(0.2) ? random.between(300, 4000 / haste) : 0,
      stopTimeout: random.pick([50, 500 / haste]),
      ...(random.chance(0.3) ? { priority: random.between(-3, 3) } : {}),
      ...(random.chance(0.3)
        ? {
            resources: {
              cpuMillis: random.pick([100, 1000, 3000]),
              memoryMiB: random.pick([0, 64, 512]),
              slots: [1, 2, 1, 4, 1, 1, 6][this.#tasks % 7] as number,
            },
          }
        : {}),
      ...(plan.preemption && this.#tasks % 2 === 0 && { preemptible: true, priority: -2 }),
      // Avoid a random draw, which would shift all later draws.
      ...(this.#tasks % 5 === 0 ? { devices: { gpu: 1 + (this.#tasks % 2) } } : {}),
      ...this.#withQueue(this.#drawOptions()),
      ...(random.chance(0.2)
        ? {
            constraints: [{ label: 'zone', operator: 'in' as const, values: [random.pick(zones)] }],
          }
        : {}),
    };
  }

  /** Sizes on both sides of the limit above which an input has a record of its own. */
  #drawPadding(id: string): Pick<WorkInput, 'padding'> {
    const random = this.#sizes;
    if (!random.chance(0.25)) return {};
    const length = random.pick([random.between(1980, 2040), random.between(2100, 6000)]);
    return { padding: `${id} `.padEnd(length, `${random.uint32()}é`) };
  }

  #drawOptions(): Partial<TaskRequest> {
    const random = this.#optionsRandom;
    const { oracle, plan } = this.#world;
    const { nowMs } = oracle.state;
    const soon = (fromMs: number, toMs: number): number =>
      Math.round(random.between(fromMs, toMs) / plan.haste);
    const what = random.weighted({
      nothing: 12,
      delay: 2,
      runAt: 2,
      startDeadline: 2,
      deadline: 2,
      unique: 4,
    });
    const onConflict = random.pick(['reject', 'ignore', 'replace', 'coalesce'] as const);

    if (what === 'unique')
      return {
        unique: {
          key: `key ${random.between(1, 3)}`,
          ttl: random.pick([0, 0, soon(100, 3000)]),
          onConflict,
        },
      };
    if (what === 'delay') return { delay: soon(1, 3000), backoff: { jitter: 0.5 } };
    // `nowMs` is 0 until a block has set the cluster time.
    if (what === 'nothing' || nowMs === 0) return {};
    return {
      [what]:
        toWallTime(oracle.state.clockSegments, nowMs) +
        (what === 'runAt' ? soon(-500, 3000) : soon(100, 8000)),
    };
  }
}

/**
 * Whether a task with these options may be refused with `code`. The checkers verify that the
 * refusal was justified.
 */
function mayReject({ unique, startDeadline, deadline }: TaskRequest, code: string): boolean {
  return (
    (code === 'uniqueConflict' && unique !== undefined) ||
    (code === 'deadlineExceeded' && (startDeadline !== undefined || deadline !== undefined))
  );
}

function getErrorCode(error: unknown): string | null {
  if (error instanceof QuorateError) return error.code;
  return error instanceof WaitTimeoutError ? 'waitTimeout' : null;
}

/** A retry is refused if a newer task has replaced the task. */
const isOutdated = (error: unknown): boolean =>
  error instanceof QuorateError && /newer task \S+ has the same unique key/.test(error.message);

const isRejection = (error: unknown, request: TaskRequest | null): boolean =>
  error instanceof QuorateError && request !== null && mayReject(request, error.code);
