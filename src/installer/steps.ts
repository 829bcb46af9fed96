/**
 * Carries out the steps of a plan for `quorate cluster apply` (make-plan.ts).
 *
 * Most steps make a `Change` to one machine (provision.ts): they install its release and settings,
 * restart its process, and wait until the leader sees the machine as healthy. If that fails, the
 * machine gets its previous installation back. The cluster may have changed since the plan was
 * made, so each step asks the cluster again just before it disturbs anything.
 */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import pLimit from 'p-limit';
import { clusterDigest } from '../client/access/fetch-ca.ts';
import { saveBackup } from '../manager/backups/file.ts';
import { MAX_VOTERS } from '../manager/membership/reconcile.ts';
import { SECRET_LENGTH } from '../protocol/token.ts';
import { systemClock } from '../shared/clock.ts';
import { randomString, systemRandom } from '../shared/random.ts';
import { requireUserDirectory } from '../shared/user-directories.ts';
import { print } from '../terminal/output.ts';
import { type ClusterApi, ignore } from './api.ts';
import type { Restore } from './backups/restore.ts';
import type { ClusterFile } from './cluster-file.ts';
import { InstallError, refuseIfAny } from './errors.ts';
import { JOIN_ROLES, runsManager, runsWorker } from './layout.ts';
import type { ClusterLock } from './lock.ts';
import { report, waitFor, waitForUnit } from './machines/health.ts';
import type { Host } from './machines/host.ts';
import { planProbes, probePorts } from './machines/ports.ts';
import { awaitReboot, runPrepare } from './machines/prepare.ts';
import {
  awaitChange,
  beginChange,
  type Change,
  ChangeFailed,
  findRollback,
  finishChange,
  initCluster,
  packFor,
  settleAll,
  upload,
} from './machines/provision.ts';
import {
  findManager,
  findNode,
  findProblem,
  isConnected,
  isVoter,
  type Members,
  type Reached,
  type RestoreRecord,
  type Rollback,
  type UnitFacts,
} from './plan/facts.ts';
import { listNames, type Plan, type Situation, type Start, type Step } from './plan/plan.ts';
import type { Release } from './release.ts';
import { hasMoved } from './settings.ts';

const JOIN_TOKEN_TTL = '10m';
const MACHINES_AT_ONCE = 8;
const NO_LEADER = 'the cluster has no leader';

export interface RunContext {
  readonly file: ClusterFile;
  readonly release: Release;
  readonly hosts: ReadonlyMap<string, Host>;
  readonly api: ClusterApi;
  readonly lock: ClusterLock;
  /** How long one machine may take to become healthy. */
  readonly timeoutMs: number;
  /** A new recovery key is written into the first of these files. */
  readonly recoveryKeyFiles: readonly string[];
  /** Set if the user has given --restore. */
  readonly restore: Restore | null;
  readonly backupDir: string | undefined;
}

export class StepRunner {
  /** The failures of workers, after which the run has continued. */
  readonly failures: InstallError[] = [];
  /** Set if this run has created the cluster. */
  firstToken: string | null = null;
  /**
   * Set if a prepare script has rebooted a machine. The other steps are then left to a new plan.
   */
  hasRebooted = false;
  readonly #context: RunContext;
  readonly #situation: Situation;
  readonly #limit = pLimit(MACHINES_AT_ONCE);

  constructor(context: RunContext, situation: Situation) {
    this.#context = context;
    this.#situation = situation;
  }

  async run({ steps, isPartial }: Plan): Promise<void> {
    // A download that fails, or a closed port, should end the run before it has changed anything.
    const uploadTargets = steps.flatMap((step) => (step.kind === 'upload' ? step.machines : []));
    for (const machine of uploadTargets) await packFor(machine, this.#context.release);

    // The prepare script may be what opens the ports.
    await this.#prepare(steps.filter((step) => step.kind === 'prepare'));
    if (this.hasRebooted) return;

    // New machines, and their prepare scripts, are not part of a partial plan.
    const probed = this.#situation.reached.filter(
      ({ facts, wanted }) => !isPartial || (facts.hasData && hasMoved(facts, wanted.settings)),
    );
    refuseIfAny(await probePorts(planProbes(probed), (machine) => this.#host(machine)));

    await this.#runLeaderLast(steps.filter((step) => step.kind !== 'prepare'));
  }

  /**
   * Runs the steps in order. But the leader may have changed since the plan was made, so a manager
   * that leads when its restart is due swaps places with the next manager.
   */
  async #runLeaderLast(steps: readonly Exclude<Step, { kind: 'prepare' }>[]): Promise<void> {
    const queue = [...steps];
    for (let step = queue.shift(); step !== undefined; step = queue.shift()) {
      const [next] = queue;
      if (isManagerRestart(step) && isManagerRestart(next) && (await this.#leads(step.machine))) {
        queue[0] = step;
        step = next;
      }
      await this.#runStep(step, queue[0]);
    }
  }

  /** `next` is the step after this step, which shows where a series of joins ends. */
  async #runStep(
    step: Exclude<Step, { kind: 'prepare' }>,
    next: Step | undefined,
  ): Promise<unknown> {
    switch (step.kind) {
      case 'upload':
        return this.#forEach(step.machines, (machine) =>
          upload(this.#host(machine), machine, this.#context.release),
        );
      case 'check':
        return this.#forEach(step.machines, async (machine) => {
          await this.#host(machine).checkSettings(machine.wanted);
          report(machine, 'its settings are valid');
        });
      case 'backup':
        return this.#saveBackup();
      case 'create':
        return this.#create(step.machine);
      case 'restore':
        return this.#restore(step.machine, step.record);
      case 'rejoin':
        return this.#start([{ machine: step.machine, installation: step.machine.wanted }]);
      case 'start':
        return this.#situation.cluster.kind === 'led'
          ? this.#start(step.starts)
          : this.#revive(step.starts);
      case 'confirm':
        await this.#update(step.machine);
        return finishChange(this.#toChange(step.machine, step.machine.facts.rollback));
      case 'update':
        return this.#update(step.machine);
      case 'join':
        await this.#join(step.machine).catch((error) => this.#skipOrRethrow(step.machine, error));
        if (isManagerJoin(step) && !isManagerJoin(next)) await this.#awaitVotes(step.machine);
        return;
      case 'restart':
        return this.#restart(step.machine, { isOutage: step.isOutage });
    }
  }

  #host({ name }: Reached): Host {
    return this.#context.hosts.get(name) as Host;
  }

  #forEach(machines: readonly Reached[], act: (machine: Reached) => Promise<void>): Promise<void> {
    return settleAll(machines.map((machine) => this.#limit(() => act(machine))));
  }

  /** A worker that was already down or empty must not block the changes of all other machines. */
  #skipOrRethrow(machine: Reached, error: unknown): void {
    const isOwnFault = error instanceof InstallError && error.code === 'machineFailed';
    // If the previous settings work, the new ones would break the next machine as well.
    const isFaultOfChange = error instanceof ChangeFailed && error.isRestored;
    if (runsManager(machine) || !isOwnFault || isFaultOfChange) throw error;

    report(machine, 'failed, and is skipped');
    this.failures.push(error);
  }

  /** Waits until `findObstacle` finds none. Rejects if that takes too long. */
  async #waitOrThrow(machine: Reached, what: string, findObstacle: () => Promise<string | null>) {
    const obstacle = await waitFor(this.#host(machine), this.#context.timeoutMs, findObstacle);
    if (obstacle !== null) throw new InstallError('machineFailed', `${what}: ${obstacle}.`);
  }

  async #leads({ name }: Reached): Promise<boolean> {
    const members = await this.#context.api.readMembers(name);
    return members !== null && findManager(members, name)?.role === 'leader';
  }

  /** The session of the machine's node, which changes when a restarted worker registers. */
  async #readNodeSession({ name }: Reached): Promise<number | undefined> {
    const members = await this.#context.api.readMembers(name);
    return members === null ? undefined : findNode(members, name)?.session;
  }

  /**
   * Runs the prepare script on all idle machines together, and then on one serving machine at a
   * time.
   */
  async #prepare(steps: readonly Extract<Step, { kind: 'prepare' }>[]): Promise<void> {
    const checksum = this.#situation.prepare as string;
    const idle = steps.filter(({ isServing }) => !isServing).map(({ machine }) => machine);
    await this.#forEach(idle, async (machine) => {
      await this.#runPrepare(machine, checksum);
      await this.#host(machine).markPrepared(checksum);
    });

    const serving = steps.filter(({ isServing }) => isServing).map(({ machine }) => machine);
    // The managers' machines note which machine is being prepared. If the script breaks that
    // machine, a later run can tell, and will not run the same script on the next machine.
    const managers = this.#situation.reached.filter(runsManager);
    for (const machine of serving) {
      const { name } = machine;
      await this.#forEach(managers, (manager) =>
        this.#host(manager).notePreparing({ name, checksum }),
      );
      await this.#prepareServing(machine, checksum);
    }

    if (serving.length > 0)
      await this.#forEach(managers, (manager) => this.#host(manager).notePreparing(null));
  }

  /** On a serving machine, the script has succeeded only if the machine is healthy afterwards. */
  async #prepareServing(machine: Reached, checksum: string): Promise<void> {
    const services = await this.#countHealthyInstances(machine);
    const session = await this.#readNodeSession(machine);

    const hasRebooted = await this.#runPrepare(machine, checksum);
    const oldSession = hasRebooted ? session : undefined;
    const problem = await this.#waitForHealth(machine, services, oldSession);
    if (problem !== null)
      throw new InstallError(
        'machineFailed',
        `${machine.name} is not healthy after the prepare script: ${problem}. Correct the script before you run the command again.`,
      );

    await this.#host(machine).markPrepared(checksum);
  }

  /** Resolves with true if the script has rebooted the machine, once the machine answers again. */
  async #runPrepare(machine: Reached, checksum: string): Promise<boolean> {
    const { file, lock, timeoutMs } = this.#context;
    const host = this.#host(machine);
    const hasRebooted = await lock.keepThroughReboot(host, async () => {
      const isRebooting = await runPrepare(host, machine.facts, file.prepare as string, checksum);
      if (isRebooting) await awaitReboot(host, timeoutMs);
      return isRebooting;
    });
    this.hasRebooted ||= hasRebooted;
    return hasRebooted;
  }

  async #saveBackup(): Promise<void> {
    const { api, backupDir } = this.#context;
    const folder = backupDir ?? join(requireUserDirectory('state'), 'backups');
    mkdirSync(folder, { recursive: true, mode: 0o700 });

    const { clusterId } = await api.call('getCluster');
    const time = new Date(systemClock.wallMs()).toISOString().replace(/[-:]|\.\d+/g, '');
    const path = join(folder, `${clusterId}-before-${this.#situation.version}-${time}.backup`);
    await saveBackup(path, await api.downloadBackup());
    print(`A backup of the cluster is in ${path}.`);
  }

  /**
   * The change that gives the machine its wanted installation. If `rollback` is null, a failure is
   * not undone. See `#waitForHealth` for `oldSession`.
   */
  #toChange(machine: Reached, rollback: Rollback | null, oldSession?: number): Change {
    const { cluster } = this.#situation;
    return {
      host: this.#host(machine),
      installation: machine.wanted,
      rollback,
      cluster: cluster.kind === 'led' ? clusterDigest(cluster.id) : machine.facts.cluster,
      wait: () => this.#waitForHealth(machine, rollback?.services ?? {}, oldSession),
    };
  }

  /**
   * Resolves with null once the machine is healthy, or else with the problem. It asks the cluster,
   * because systemd reports a process as started before it has joined.
   *
   * The `services` must get back their numbers of healthy instances. If `oldSession` is given, the
   * node must have another session, which proves that the restarted worker has registered.
   */
  #waitForHealth(machine: Reached, services: Rollback['services'], oldSession?: number) {
    const { api, timeoutMs } = this.#context;
    return waitForUnit(this.#host(machine), timeoutMs, async (unit: UnitFacts) => {
      const members = await api.readMembers(machine.name);
      if (members === null) return NO_LEADER;
      if (oldSession !== undefined && findNode(members, machine.name)?.session === oldSession)
        return 'its worker is not registered';
      return findProblem(machine, unit, members) ?? this.#findDegradedService(services);
    });
  }

  /**
   * Describes a service that has fewer healthy instances than before the change, if there is any.
   */
  async #findDegradedService(before: Rollback['services']): Promise<string | null> {
    if (Object.keys(before).length === 0) return null;
    const { services } = await this.#context.api.call('listServices');
    const degraded = services.find(
      ({ id, counts }) =>
        Object.hasOwn(before, id) &&
        counts.healthy < Math.min(before[id] as number, counts.desired),
    );
    return degraded === undefined
      ? null
      : `the service ${degraded.id} has ${degraded.counts.healthy} of ${degraded.counts.desired} healthy instances`;
  }

  /** The services that have an instance on this machine, each with its healthy instances. */
  async #countHealthyInstances(machine: Reached): Promise<Rollback['services']> {
    if (!runsWorker(machine)) return {};
    const { api } = this.#context;
    const local = new Set((await api.listRunning(machine.name)).map(({ serviceId }) => serviceId));
    const { services } = await api.call('listServices');
    return Object.fromEntries(
      services.filter(({ id }) => local.has(id)).map(({ id, counts }) => [id, counts.healthy]),
    );
  }

  async #update(machine: Reached): Promise<void> {
    const { host, installation, cluster } = this.#toChange(machine, null);
    await host.install(installation, cluster);
    await host.enable();
    report(machine, 'its files are up to date');
  }

  async #create(machine: Reached): Promise<void> {
    const change = this.#toChange(machine, null);
    await change.host.install(machine.wanted, null);
    // With `isFounding`, an interrupted run has prepared the cluster and saved its recovery key.
    if (!machine.facts.isFounding)
      this.firstToken = await initCluster(change.host, this.#context.recoveryKeyFiles[0]);
    await change.host.restart();
    await finishChange(change);
  }

  async #restore(machine: Reached, record: RestoreRecord): Promise<void> {
    const restore = this.#context.restore as Restore;
    await restore.putBackup(machine, record, this.#situation.reached, (other) => this.#host(other));
    const change = this.#toChange(machine, null);
    await change.host.restart();
    await finishChange(change);
  }

  #createJoinToken({ name, role }: Reached) {
    const body = {
      name: `join-${name}-${randomString(systemRandom, 4)}`,
      role: JOIN_ROLES[role],
      ttl: JOIN_TOKEN_TTL,
      secret: randomString(systemRandom, SECRET_LENGTH),
    };
    this.#context.hosts.get(name)?.assertMayChange();
    return this.#context.api.call('createToken', { body });
  }

  async #join(machine: Reached): Promise<void> {
    const { api } = this.#context;
    const change = this.#toChange(machine, null);
    const { host } = change;

    report(machine, 'joining the cluster');
    // The unit is waiting for its disk, and would start with an old token once the record is back.
    if (machine.facts.isDiskMissing) await host.stopIfEmpty();
    await host.install(machine.wanted, machine.facts.record?.cluster ?? null);
    // A process that an interrupted run has started may have joined since the plan was made.
    const isStillEmpty = await host.stopIfEmpty();
    if (isStillEmpty && runsWorker(machine)) await this.#freeNodeName(machine);

    const { id, token } = await this.#createJoinToken(machine);
    const { managers } = await api.call('listManagers');
    const leader = managers.find(({ role }) => role === 'leader')?.api as string;
    if (isStillEmpty) await host.join(leader, token);
    else await host.writeToken(token);

    await host.restart();
    await finishChange(change);

    // Revoking the token of a worker would lock that worker out.
    if (runsManager(machine))
      await api.call('revokeToken', { params: { id } }).catch(ignore('tokenNotFound'));
  }

  /**
   * Removes the node of the machine's previous worker. The name of a node is tied to the key on the
   * old disk, so the new worker would otherwise get a name with a suffix.
   */
  async #freeNodeName(machine: Reached): Promise<void> {
    const { api } = this.#context;
    const { name } = machine;
    await this.#waitOrThrow(machine, `${name} cannot take its name back`, async () => {
      const members = await api.readMembers(name);
      if (members === null) return NO_LEADER;
      const isLost = (findNode(members, name)?.state ?? 'lost') === 'lost';
      return isLost ? null : 'the previous worker of this name is not lost yet';
    });

    this.#host(machine).assertMayChange();
    await api.call('removeNode', { params: { id: name } }).catch(ignore('nodeNotFound'));
  }

  /** New managers get their votes in pairs, shortly after they have caught up. */
  #awaitVotes(last: Reached): Promise<void> {
    const { reached } = this.#situation;
    const joined = reached.filter(({ facts }) => !facts.hasData).map(({ name }) => name);
    return this.#waitOrThrow(last, 'The new managers have not got their votes', async () => {
      const managers = (await this.#context.api.readMembers(last.name))?.managers;
      if (managers === undefined) return NO_LEADER;

      const waiting = managers.filter(
        ({ name, role }) => role === 'learner' && joined.includes(name),
      );
      const isDone = waiting.length < 2 || managers.filter(isVoter).length >= MAX_VOTERS;
      return isDone ? null : `${listNames(waiting)} do not vote yet`;
    });
  }

  /** Starts the members that are down in a cluster that has a leader. */
  async #start(starts: readonly Start[]): Promise<void> {
    const returned: Reached[] = [];
    await settleAll(
      starts.map(async ({ machine }) => {
        const members = await this.#context.api.readMembers(machine.name);
        if (await this.#isManagerBack(machine, members)) {
          returned.push(machine);
          return;
        }
        await this.#startOne(machine, members).catch((error) =>
          this.#skipOrRethrow(machine, error),
        );
      }),
    );

    // A manager that has come back since the plan was made may be needed for the majority, so it
    // gets the safety checks of a restart.
    for (const machine of returned) await this.#restart(machine, { isOutage: false });
  }

  /** `members` is null if no leader has answered. A running manager then counts as back. */
  async #isManagerBack(machine: Reached, members: Members | null): Promise<boolean> {
    const mayBeConnected = members === null || isConnected(members, machine.name);
    if (!runsManager(machine) || !mayBeConnected) return false;
    const unit = await this.#host(machine).readUnit();
    return unit.state === 'running';
  }

  async #startOne(machine: Reached, members: Members | null): Promise<void> {
    // If a join was interrupted, its token may have expired. A manager keeps its join token until a
    // run has seen it join, and a worker has no node until it has joined.
    const hasNode = members !== null && findNode(members, machine.name) !== undefined;
    const needsToken = runsManager(machine) ? machine.facts.hasJoinToken : !hasNode;

    const change = this.#toChange(machine, findRollback(machine, {}));
    report(machine, 'starting');
    if (needsToken) await change.host.writeToken((await this.#createJoinToken(machine)).token);
    await beginChange(change);
    await finishChange(change);
  }

  /**
   * Starts the managers of a cluster without a leader. None can be healthy before the others run.
   */
  async #revive(starts: readonly Start[]): Promise<void> {
    const { api, timeoutMs } = this.#context;
    const revive = async ({ machine, installation }: Start): Promise<void> => {
      const host = this.#host(machine);
      const findSilence = async () =>
        (await api.askManager(host)) === null ? 'its manager does not answer' : null;
      const change: Change = {
        ...this.#toChange(machine, findRollback(machine, {})),
        installation,
        wait: () => waitForUnit(host, timeoutMs, findSilence),
      };

      report(machine, 'starting');
      await beginChange(change);
      // The other managers may be a majority. The next plan deals with a manager that has failed.
      await awaitChange(change).catch((error) => {
        if (!(error instanceof ChangeFailed) || error.isRestored) throw error;
        report(machine, 'does not start');
      });
    };

    await settleAll(starts.map(revive));
  }

  async #restart(machine: Reached, { isOutage }: { isOutage: boolean }): Promise<void> {
    // If the only manager moves, the instances on the workers are out of reach until those restart.
    const cutsOffWorkers = isOutage && hasMoved(machine.facts, machine.wanted.settings);
    const services = cutsOffWorkers ? {} : await this.#countHealthyInstances(machine);

    if (runsManager(machine))
      await this.#waitOrThrow(machine, `${machine.name} was not restarted`, () =>
        this.#findRisk(machine, isOutage),
      );

    const oldSession = await this.#readNodeSession(machine);
    const change = this.#toChange(machine, findRollback(machine, services), oldSession);

    report(
      machine,
      isOutage ? 'restarting. The cluster is unavailable until it is back' : 'restarting',
    );
    await beginChange(change);
    await finishChange(change);
  }

  /** Returns why this manager must not stop now, or null. */
  async #findRisk({ name }: Reached, isOutage: boolean): Promise<string | null> {
    const { api } = this.#context;
    const { managers } = await api.call('listManagers');
    // With five voters, `ok-to-stop` would approve a second failure.
    // `silentMs` is how long the leader has had no connection to the manager.
    const down = managers.filter(
      (other) => isVoter(other) && other.silentMs > 0 && other.name !== name,
    );
    if (down.length > 0) return `these managers are down: ${listNames(down)}`;

    const { ok, code, reason } = await api.call('okToStopManager', { params: { id: name } });
    const isPlannedOutage = isOutage && code === 'quorumAtRisk';
    if (ok || isPlannedOutage) return null;
    return reason ?? 'the cluster needs it';
  }
}

const isManagerJoin = (step: Step | undefined): boolean =>
  step?.kind === 'join' && runsManager(step.machine);

const isManagerRestart = (step: Step | undefined): step is Extract<Step, { kind: 'restart' }> =>
  step?.kind === 'restart' && runsManager(step.machine);
