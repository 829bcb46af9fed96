import assert from 'node:assert/strict';
import { type LogIndex, plus } from '../../../raft/ids.ts';
import { decodeMeta, META_KEY } from '../../../src/cluster/codec/records.ts';
import { decodeBatch } from '../../../src/cluster/commands/command-batch.ts';
import { COMMAND_TYPES } from '../../../src/cluster/commands/table.ts';
import { allows } from '../../../src/model/access/permissions.ts';
import type { Command, Outcome } from '../../../src/model/command.ts';
import { epoch } from '../../../src/model/ids.ts';
import type { VolumeRef } from '../../../src/model/volume.ts';
import { QuorateError } from '../../../src/protocol/errors.ts';
import { type JsonRoute, routes } from '../../../src/protocol/routes.ts';
import { VirtualCluster, type VirtualManager } from '../../support/manager/virtual-cluster.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import { requestViolation } from '../../support/simulated/validation.ts';
import { CALLS, type Call, Draw, type Scene } from './calls.ts';
import { PROPOSALS } from './proposals.ts';
import { type PreviousRelease, Replicas } from './replicas.ts';

/** These fields were added to existing commands, so counting the types of commands misses them. */
const NEW_FIELDS = [
  'call',
  'hasProxy',
  'hosts',
  'isAgent',
  'isPostponed',
  'outputTimes',
  'prefetched',
  'unlessStarted',
];

/** What runs have reached, so that a test can tell that they do not only collect rejections. */
export class Coverage {
  /** The routes that have accepted a call. */
  readonly routes = new Set<string>();
  /** The types of the commands that were applied, and not rejected. */
  readonly commands = new Set<string>();
  readonly recordKinds = new Set<string>();
  /** The new fields that no applied command has had. */
  readonly missingFields = new Set(NEW_FIELDS);
  entries = 0;

  get missingCommands(): string[] {
    return COMMAND_TYPES.filter((type) => !this.commands.has(type));
  }
}

/** A real manager on virtual time, whose log is also applied by `Replicas`. */
export class Run implements Scene {
  readonly random: SimRandom;
  readonly disks = new Map<string, VolumeRef[]>();
  readonly sessions: Scene['sessions'] = new Map();
  #callCount = 0;
  readonly attempts: Scene['attempts'] = new Map();
  readonly tokens: Scene['tokens'] = [];
  /** The routes that have accepted a call of this run. */
  readonly accepted = new Set<JsonRoute>();
  readonly cluster: VirtualCluster;
  readonly #manager: VirtualManager;
  readonly #replicas: Replicas;
  readonly #coverage: Coverage;
  #comparedIndex;

  private constructor(
    cluster: VirtualCluster,
    seed: number,
    coverage: Coverage,
    previous?: PreviousRelease,
  ) {
    this.cluster = cluster;
    this.random = new SimRandom(seed, 'calls');
    this.#manager = cluster.manager(1);
    this.#coverage = coverage;
    const { recovered } = this.#manager.replica.storagePort;
    this.#replicas = new Replicas(recovered, new SimRandom(seed, 'replicas'), previous);
    this.#comparedIndex = recovered.applied.index;
  }

  static async open(
    seed: number,
    coverage = new Coverage(),
    previous?: PreviousRelease,
  ): Promise<Run> {
    const random = new SimRandom(seed, 'limits');
    const cluster = await VirtualCluster.open({
      seed,
      disabledControllers: previous === undefined ? [] : ['version'],
      timing: { tickMs: 200, leaseMs: random.pick([6000, 30_000]) },
      limits: {
        maxFinishedTasks: random.pick([10, 100]),
        taskRetentionMs: random.pick([10_000, 3_600_000]),
        retryWindowMs: random.pick([1000, 10_000]),
        lostNodeRetentionMs: 10_000,
      },
    });
    return new Run(cluster, seed, coverage, previous);
  }

  dateMs(): number {
    return this.#manager.replica.dateMs();
  }

  watch(nodeId: string, session: number): void {
    const read = async (): Promise<void> => {
      const updates = await this.#manager.handlers.watchAssignments(
        { params: { id: nodeId }, query: { session }, body: null },
        { forwarded: false, caller: null, signal: new AbortController().signal },
      );
      for await (const update of updates) {
        if (update.type !== 'set' && update.type !== 'change') continue;
        if (update.type === 'set' && update.volumes !== undefined) {
          const { create, delete: deleted } = update.volumes;
          const isKept = ({ name }: VolumeRef) =>
            ![...create, ...deleted].some((each) => each.name === name);
          this.disks.set(nodeId, [...(this.disks.get(nodeId) ?? []).filter(isKept), ...create]);
        }
        for (const assignment of update.type === 'set' ? update.assignments : update.start)
          this.attempts.set(assignment.epoch, { ...assignment, nodeId });
      }
    };
    read().catch(ignoreRejection);
  }

  /** Makes the call of this row of `CALLS`. The API may reject it. */
  async call(name: JsonRoute, draw: Draw): Promise<void> {
    const call = CALLS[name] as Call<JsonRoute>;
    const request = call.request(this, draw);
    if (request === null) return;

    const input = { params: {}, query: {}, body: null, ...request };
    assert.equal(requestViolation(name, input), null);

    // The HTTP server makes these checks before it calls a handler.
    const callers = this.tokens.filter(
      ({ role, queues }) =>
        allows(role, routes[name].role) && (queues === undefined || routes[name].scoped !== 'deny'),
    );
    const caller = this.random.pick([null, null, ...callers.slice(-2)]);
    // Calls come in pairs with the same id, so that some of them are repeats.
    const tryNumber = ++this.#callCount;
    const stamp = { term: null, call: { id: `call-${tryNumber >> 1}`, tryNumber } };

    try {
      const response = await this.cluster.call(this.#manager, name, input, { caller, stamp });
      this.accepted.add(name);
      this.#coverage.routes.add(name);
      call.onResponse?.(this, response);
    } catch (error) {
      ignoreRejection(error);
    }
  }

  /** Proposes a command of `PROPOSALS`. */
  async propose(draw: Draw): Promise<void> {
    const { replica } = this.#manager;
    const type = this.random.pick(Object.keys(PROPOSALS) as Command['type'][]);
    const proposal = PROPOSALS[type]?.(replica.state, draw);
    if (!proposal) return;
    const { prelude = [], ...fields } = proposal;
    await replica.propose([...prelude, { type, ...fields } as Command], 0).catch(ignoreRejection);
  }

  /** Restarts the manager, so that its controllers also work on a loaded state. */
  async restart(downtimeMs: number): Promise<void> {
    const { cluster } = this;
    cluster.crash(this.#manager);
    await cluster.elapse(downtimeMs);
    await cluster.wait(cluster.boot(this.#manager));
    await cluster.until(() => cluster.leading !== null, 'the manager leads again');
    for (const [nodeId, session] of this.sessions) this.watch(nodeId, session);
  }

  /** Applies the manager's new entries to the replicas. Throws if they differ. */
  async compare(lastIndex: number = this.#manager.replica.stats.appliedIndex): Promise<void> {
    const { replica, fatal } = this.#manager;
    const end = plus(lastIndex as LogIndex, 1);
    const from = plus(this.#comparedIndex, 1);
    const entries =
      from < end
        ? await this.cluster.wait(replica.storagePort.readEntries(from, end, 1 << 30))
        : [];

    for (const entry of entries) {
      const commands = entry.kind === 'command' ? decodeBatch(entry.data).commands : [];
      this.#coverage.entries += 1;
      this.#comparedIndex = entry.index;
      const outcomes = await this.#replicas.apply(entry).catch((error: Error) => {
        const text = JSON.stringify(commands).slice(0, 2000);
        throw new Error(`entry ${entry.index} ${text}\n${error.stack}`);
      });

      for (const [position, command] of commands.entries()) {
        const outcome = outcomes[position] as Outcome;
        if (!('revision' in outcome) && outcome.code !== 'assigned') continue;
        for (const { type } of [
          command,
          ...(command.type === 'applyManifest' ? command.parts : []),
        ])
          this.#coverage.commands.add(type);

        if (outcome.code === 'assigned' && outcome.epochs.includes(epoch(0))) continue;
        const { missingFields } = this.#coverage;
        const text = missingFields.size > 0 ? JSON.stringify(command) : '';
        for (const field of missingFields)
          if (text.includes(`"${field}":`)) missingFields.delete(field);
      }
    }

    if (fatal !== null) throw fatal;
  }

  /** Stops the manager, and compares its disk too. */
  async finish(): Promise<void> {
    const { replica } = this.#manager;
    await this.cluster.wait(replica.flush());
    const stored = new Map<string, Uint8Array>();
    const all = { gte: '', lt: '\u{10ffff}', limit: 1e9, reverse: false };
    for await (const [key, value] of replica.storagePort.scanState(all)) stored.set(key, value);

    // Controllers may have proposed more meanwhile.
    await this.compare(decodeMeta(stored.get(META_KEY) as Uint8Array).revision);
    this.cluster.crash(this.#manager);
    this.#replicas.finish(stored);
    for (const kind of this.#replicas.kinds) this.#coverage.recordKinds.add(kind);
  }
}

function ignoreRejection(error: unknown): void {
  if (!(error instanceof QuorateError) || error.code === 'internal') throw error;
}

/**
 * The calls of every third seed. Without pauses, limits and schedules there is no backlog, so tasks
 * and their children run, end in any order, and are purged together.
 */
const LIFECYCLE_WEIGHTS = {
  submitTask: 8,
  submitTasks: 2,
  submitWorkflow: 1,
  registerNode: 2,
  reportNode: 40,
  cancelTask: 15,
  retryTask: 2,
  deleteTask: 1,
  purgeTasks: 2,
};

/**
 * Makes `rounds` rounds of random calls. Throws at the first difference between the replicas. With
 * `previous`, the first three quarters of the rounds run at a cluster version which that release
 * knows.
 */
export async function runSeed(
  seed: number,
  rounds: number,
  coverage: Coverage,
  previous?: PreviousRelease,
): Promise<void> {
  const run = await Run.open(seed, coverage, previous);
  const { random, cluster } = run;
  const isNarrow = seed % 3 === 0;
  const draw = new Draw(run);

  // Each seed favours other calls, which reaches states that an even mix rarely does.
  const weights = Object.fromEntries(
    Object.entries(CALLS).map(([name, { weight }]) => [name, weight * random.pick([0.2, 1, 1, 3])]),
  ) as Record<JsonRoute, number>;
  for (let count = 0; count < 3; count++) await cluster.wait(run.call('registerNode', draw));

  for (let round = 0; round < rounds; round++) {
    if (previous !== undefined && round === Math.floor(0.75 * rounds))
      await cluster.wait(cluster.call(cluster.leader, 'finishUpgrade', {}));

    // Calls that are made together share an entry.
    const calls = draw.many(3, () =>
      run.call(isNarrow ? random.weighted(LIFECYCLE_WEIGHTS) : random.weighted(weights), draw),
    );
    if (random.chance(0.3)) calls.push(run.propose(draw));
    // Some calls succeed only in rare states, so they are tried more often until they have.
    const untried = (Object.keys(CALLS) as JsonRoute[]).filter((name) => !run.accepted.has(name));
    if (!isNarrow && untried.length > 0) calls.push(run.call(random.pick(untried), draw));
    await cluster.wait(Promise.all(calls));

    if (random.chance(0.3)) await cluster.elapse(random.pick([10, 300, 1000, 4000]));
    await run.compare();

    if (isNarrow || !random.chance(0.03)) continue;
    // A new schedule has no active task, so it can catch up after the downtime.
    for (const name of ['removeSchedule', 'upsertSchedule', 'upsertSchedule'] as const)
      await cluster.wait(run.call(name, draw));
    await run.restart(random.pick([0, 20_000, 20_000]));
  }

  await run.finish();
}
