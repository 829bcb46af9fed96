/**
 * `quorate cluster apply` makes a set of machines match the user's cluster.yaml ("the file").
 *
 * A run connects to the machines over SSH, and locks them. It then gathers facts, makes a plan
 * (make-plan.ts), and carries the plan out (steps.ts). It repeats these three stages if a machine
 * has rebooted, or if the plan was partial, which means that it only started stopped managers.
 * Finally, the run sets the store for backups, and logs the user in.
 *
 * With --restore, the plan begins by putting a backup on one machine, the founder
 * (backups/plan.ts). A drill is a restore that only makes an independent copy of the cluster.
 */
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { hostname, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import pLimit from 'p-limit';
import { isWindows } from '../../system/platform.ts';
import { clusterDigest } from '../client/access/fetch-ca.ts';
import { shell } from '../model/text/shell.ts';
import { parseToken, SECRET_LENGTH } from '../protocol/token.ts';
import { sleep, systemClock } from '../shared/clock.ts';
import { randomString, systemRandom } from '../shared/random.ts';
import { readContexts } from '../terminal/contexts.ts';
import { formatError, formatErrorMessage, invalidConfig, UsageError } from '../terminal/exit.ts';
import { formatTime, print, printStderr } from '../terminal/output.ts';
import { saveLogin } from '../terminal/ssh-tunnel.ts';
import { ClusterApi } from './api.ts';
import { applyStore, checkStore, type StoreContext } from './backup-store.ts';
import { describeRestore, readOutcome } from './backups/outcome.ts';
import { addEmptyMachines, findUnfinished } from './backups/plan.ts';
import { Restore, type RestoreOptions } from './backups/restore.ts';
import { LostVolumes } from './backups/volumes.ts';
import { hashFile } from './cache.ts';
import type { ClusterFile, Machine } from './cluster-file.ts';
import { failIfAny, refuseIfAny } from './errors.ts';
import { runsManager, runsWorker } from './layout.ts';
import { ClusterLock } from './lock.ts';
import { checkReplacedDisks, type DiskOptions, setAsideDiskless } from './machines/disks.ts';
import { POLL_MS } from './machines/health.ts';
import { Host } from './machines/host.ts';
import { planProbes, probePorts } from './machines/ports.ts';
import { toReached } from './machines/provision.ts';
import { connect, hasLackedAnswer } from './machines/shell.ts';
import { describeInterruptions, describeStep } from './plan/describe.ts';
import {
  type ClusterFacts,
  findProblem,
  type LedCluster,
  type Reached,
  type RestoreRecord,
  type Unreached,
} from './plan/facts.ts';
import { makePlan } from './plan/make-plan.ts';
import {
  checkReach,
  describeUnreached,
  listNames,
  type Plan,
  type Situation,
} from './plan/plan.ts';
import { readGivenOrSavedKeys } from './recovery-keys.ts';
import { openRelease } from './release.ts';
import { getApiUrl } from './settings.ts';
import { type RunContext, StepRunner } from './steps.ts';

export interface ApplyOptions extends DiskOptions {
  readonly create: boolean;
  readonly dryRun: boolean;
  readonly timeoutMs: number;
  readonly recoveryKeyFiles: readonly string[];
  /** Set if the user has given --restore. */
  readonly restore: RestoreOptions | null;
  /** Whether the credentials in this shell replace those that the store has in the cluster. */
  readonly updateCredentials: boolean;
  readonly backupDir: string | undefined;
}

const CONNECTIONS_AT_ONCE = 8;
/** A process that is running but not healthy gets this long, for example to finish an election. */
const SETTLE_MS = 20_000;
/** Each CI job starts without a login, so tokens that never expire would pile up. */
const CI_LOGIN_TTL = '1d';

export const getUserName = (): string =>
  `${process.env['USER'] ?? process.env['USERNAME'] ?? 'admin'}@${hostname()}`;
/** A unique name for this run, which other users see while the run holds the lock. */
export const createHolder = (): string =>
  `${getUserName()} (process ${process.pid}, run ${randomString(systemRandom, 6)})`;

function requireDestinations(machines: readonly Machine[]): void {
  const missing = machines.filter(({ ssh }) => ssh === null);
  if (missing.length > 0)
    throw invalidConfig(
      `these machines need the key ssh, such as ssh: root@one.example: ${listNames(missing)}`,
    );
}

function checkOptions(file: ClusterFile, options: ApplyOptions): void {
  for (const name of options.replaceDisks) {
    if (!file.machines.some((machine) => machine.name === name))
      throw new UsageError(`--replace-disk ${name}: the file has no such machine`);
  }
  if (options.updateCredentials && file.backups === null)
    throw new UsageError('--update-credentials: the file has no key backups');
}

export async function applyCluster(file: ClusterFile, options: ApplyOptions): Promise<void> {
  requireDestinations(file.machines);
  checkOptions(file, options);

  const restore = options.restore && new Restore(options.restore, file, options.recoveryKeyFiles);
  const release = await openRelease(file);
  const prepareChecksum = file.prepare === null ? null : await hashFile(file.prepare, 'prepare');

  const tempDir = mkdtempSync(join(tmpdir(), 'quorate-'));
  const { hosts, unreached } = await connectAll(file.machines, tempDir);
  const lock = new ClusterLock(file.machines.filter(runsManager).length);
  const api = new ClusterApi([...hosts.values()]);
  const context: RunContext = { ...options, file, release, hosts, api, lock, restore };
  const store: StoreContext = {
    api,
    backups: restore?.usesStore === false ? null : file.backups,
    recoveryKeyFiles: options.recoveryKeyFiles,
    // The credentials in a backup may have been revoked since it was made.
    replacesCredentials: options.updateCredentials || restore !== null,
  };

  try {
    // This comes before the lock, because a machine that is listed twice would lock itself out.
    const answered = await readMachines(context);
    refuseIfAny(checkReach(setAsideDiskless(answered, unreached, options)));
    // An interrupted restore is continued by the same command, although its disks have data by now.
    if (findUnfinished({ reached: answered }) === null)
      refuseIfAny(checkReplacedDisks(answered, options.replaceDisks));
    if (!options.dryRun) await lock.acquire([...hosts.values()]);

    const given = { prepare: prepareChecksum, version: release.version, create: options.create };
    await planAndRun(context, store, options, { given, unreached, tempDir });
  } finally {
    await api.close();
    await lock.release();
    for (const { shell } of hosts.values()) shell.close();
    rmSync(tempDir, { recursive: true, force: true });
  }
}

/** What stays the same for all plans of one run. */
interface PlanInputs {
  readonly given: Pick<Situation, 'prepare' | 'version' | 'create'>;
  readonly unreached: Unreached[];
  readonly tempDir: string;
}

/** Gathers facts, makes a plan and carries it out, until a plan has been complete. */
async function planAndRun(
  context: RunContext,
  store: StoreContext,
  options: ApplyOptions,
  { given, unreached, tempDir }: PlanInputs,
): Promise<void> {
  const { api, hosts, restore } = context;
  let hasStartedManagers = false;
  for (;;) {
    const { reached, cluster } = await gatherFacts(context, hasStartedManagers);
    const machines = setAsideDiskless(reached, unreached, options);
    const situation = { ...given, ...machines, cluster, hasStartedManagers };

    const restorePlan = await restore?.makePlan(situation, [...hosts.values()], tempDir);
    const plan = restorePlan ?? makePlan(situation);
    refuseIfAny(plan.refusals);
    requireNewKeyFile(plan, options.recoveryKeyFiles[0]);
    const isDrill = findRestore(situation, plan)?.isDrill === true;
    const storeStep = plan.isPartial ? null : await checkStore(store, cluster, isDrill);

    await printPlan(plan, storeStep, api);
    if (options.dryRun) return finishDryRun(context, situation, plan, storeStep);

    await restore?.confirm();
    await noteEmptyMachines(context, situation);
    const runner = new StepRunner(context, situation);
    await runner.run(plan);

    if (runner.hasRebooted) print('A reboot can change a machine, so the plan is made again.');
    else if (plan.isPartial) hasStartedManagers = true;
    else return finish(context, store, situation, plan, runner);
  }
}

/**
 * `quorate cluster login`: needs neither the package nor the lock, because it changes no machine.
 */
export async function logInToCluster(file: ClusterFile): Promise<void> {
  const managers = file.machines.filter(runsManager);
  requireDestinations(managers);

  const tempDir = mkdtempSync(join(tmpdir(), 'quorate-'));
  const { hosts, unreached } = await connectAll(managers, tempDir);
  const api = new ClusterApi([...hosts.values()]);

  try {
    const facts = await Promise.all([...hosts.values()].map((host) => host.readFacts()));
    const clusters = new Set(facts.filter(({ hasData }) => hasData).map(({ cluster }) => cluster));
    if (clusters.size === 0)
      refuseIfAny([
        ...unreached.map(describeUnreached),
        'No machine that has answered has the data of a manager, so there is no cluster to log in to.',
      ]);
    if (clusters.size > 1)
      refuseIfAny([
        'The managers in the file belong to different clusters. Take the machines of the wrong cluster out of the file.',
      ]);

    for (const machine of unreached) printStderr(describeUnreached(machine));
    await logIn({ api, file }, (await api.call('getCluster')).clusterId, null);
  } finally {
    await api.close();
    for (const { shell } of hosts.values()) shell.close();
    rmSync(tempDir, { recursive: true, force: true });
  }
}

/** `tempDir` is the directory for the control sockets of `ssh`. */
async function connectAll(machines: readonly Machine[], tempDir: string) {
  const limit = pLimit(CONNECTIONS_AT_ONCE);
  const open = (index: number, { mayAsk }: { mayAsk: boolean }) =>
    connect(machines[index]?.ssh as string, {
      // OpenSSH for Windows cannot share a connection.
      controlPath: isWindows ? null : join(tempDir, String(index)),
      mayAsk,
    });
  const attempts = await Promise.all(
    machines.map((_, index) => limit(() => open(index, { mayAsk: false }))),
  );

  const holder = createHolder();
  const hosts = new Map<string, Host>();
  const unreached: Unreached[] = [];
  for (const [index, machine] of machines.entries()) {
    let shellOrError = attempts[index] as (typeof attempts)[number];
    // Questions about a host key or a password would be mixed up, so they come one at a time.
    const needsAnswer = typeof shellOrError === 'string' && hasLackedAnswer(shellOrError);
    if (needsAnswer && process.stdin.isTTY) shellOrError = await open(index, { mayAsk: true });

    if (typeof shellOrError === 'string') unreached.push({ ...machine, reason: shellOrError });
    else hosts.set(machine.name, new Host(machine, shellOrError, holder));
  }
  return { hosts, unreached };
}

const readMachines = ({ hosts, file, release }: RunContext): Promise<Reached[]> =>
  Promise.all(
    [...hosts.values()].map(async (host) =>
      toReached(host.machine, await host.readFacts(), file, release),
    ),
  );

/** Reads the facts, and reads them again while they are about to change by themselves. */
async function gatherFacts(context: RunContext, hasStartedManagers: boolean) {
  const startedAt = systemClock.nowMs();
  for (let isFirst = true; ; isFirst = false) {
    const cluster = await context.api.readFacts();
    const reached = await readMachines(context);
    const waitedMs = systemClock.nowMs() - startedAt;

    const unsettled = reached.filter((machine) => {
      // A stopping process may be draining its tasks, so it gets the whole timeout.
      if (machine.facts.unit.state === 'stopping') return waitedMs < context.timeoutMs;
      return waitedMs < SETTLE_MS && isUnsettled(machine, reached, cluster, hasStartedManagers);
    });
    if (unsettled.length === 0) return { reached, cluster };

    if (isFirst)
      print(`Waiting for ${listNames(unsettled)}, which may be about to become healthy.`);
    await sleep(systemClock, 2 * POLL_MS);
  }
}

/** Whether the machine is not healthy, but may become healthy without any help. */
function isUnsettled(
  machine: Reached,
  all: readonly Reached[],
  cluster: ClusterFacts,
  hasStartedManagers: boolean,
): boolean {
  const { unit, hasData, isDiskMissing } = machine.facts;
  const isUp = unit.state === 'running' || unit.state === 'starting';
  if (isDiskMissing || !isUp) return false;

  // A worker that has outlived its managers may be calling their old addresses, and would do so
  // forever.
  if (!runsManager(machine) && findUnfinished({ reached: all }) !== null) return false;
  if (cluster.kind === 'led') return !hasData || findProblem(machine, unit, cluster) !== null;

  // Without the managers that are stopped, there may never be an election to wait for.
  const canStart = (other: Reached): boolean =>
    runsManager(other) && other.facts.hasData && other.facts.unit.state === 'stopped';
  return runsManager(machine) && (hasStartedManagers || !all.some(canStart));
}

/** The restore that the plan begins or continues, if there is one. */
function findRestore({ reached }: Pick<Situation, 'reached'>, { steps }: Plan) {
  const record =
    steps.find((step) => step.kind === 'restore')?.record ?? findUnfinished({ reached });
  return record && addEmptyMachines(record, reached);
}

/**
 * Adds the empty machines to the record of an unfinished restore. This must happen before they
 * join, because no later run can tell that they were empty.
 */
async function noteEmptyMachines({ hosts }: RunContext, { reached }: Situation): Promise<void> {
  const unfinished = findUnfinished({ reached });
  if (unfinished === null) return;
  const record = addEmptyMachines(unfinished, reached);
  if (record !== unfinished) await hosts.get(record.founder)?.noteRestoring(record);
}

/** If the plan creates a recovery key, throws unless `path` can be created for that key. */
function requireNewKeyFile({ steps }: Plan, path: string | undefined): void {
  // With `isFounding`, an interrupted run has already created and saved the key.
  const createsKey = steps.some((step) => step.kind === 'create' && !step.machine.facts.isFounding);
  if (path === undefined || !createsKey) return;

  if (existsSync(path) || !existsSync(dirname(path)))
    throw new UsageError(
      `--recovery-key-file ${path}: name a file that does not exist yet, in a directory that exists`,
    );
}

async function printPlan(
  { steps, notes }: Plan,
  storeStep: string | null,
  api: ClusterApi,
): Promise<void> {
  if (steps.length > 0 || storeStep !== null) print('Plan:');
  for (const [index, step] of steps.entries()) {
    print(`  ${index + 1}. ${describeStep(step)}`);
    if (step.kind === 'restart' && runsWorker(step.machine)) {
      const tasks = await api.listRunning(step.machine.name);
      for (const line of describeInterruptions(tasks)) print(`       ${line}`);
    }
  }
  if (storeStep !== null) print(`  ${steps.length + 1}. ${storeStep}`);
  for (const note of notes) print(note);
}

async function finishDryRun(
  { hosts }: RunContext,
  { reached }: Situation,
  plan: Plan,
  storeStep: string | null,
): Promise<void> {
  // A prepare script that has not run yet may be what opens the ports.
  if (!plan.isPartial && !plan.steps.some(({ kind }) => kind === 'prepare'))
    refuseIfAny(await probePorts(planProbes(reached), ({ name }) => hosts.get(name) as Host));
  print(
    plan.steps.length === 0 && storeStep === null
      ? 'There is nothing to change.'
      : 'This was a dry run, so nothing was changed.',
  );
  failIfAny(plan.skipped.map((text) => formatErrorMessage('machineFailed', text)));
}

/** Ends a run whose steps are done: sets the store, logs the user in, and reports all failures. */
async function finish(
  context: RunContext,
  store: StoreContext,
  { reached }: Situation,
  plan: Plan,
  runner: StepRunner,
): Promise<void> {
  const { api, hosts } = context;
  // This call waits for a leader.
  await api.call('listManagers');
  const cluster = await api.readFacts();

  const errors = [
    ...runner.failures.map(formatError),
    ...plan.skipped.map((text) => formatErrorMessage('machineFailed', text)),
  ];

  const restored = findRestore({ reached }, plan);
  let hasChanged = plan.steps.length > 0;
  if (cluster.kind === 'led') {
    // The machines are running, so the user is logged in even if the store has rejected the
    // cluster.
    try {
      const hasChangedStore = await applyStore(store, cluster, restored?.isDrill === true);
      hasChanged ||= hasChangedStore;
    } catch (error) {
      errors.push(formatError(error));
    }

    // A restore reports the missing volumes itself, so they are left out here.
    printClusterNotes(restored === null ? cluster : { ...cluster, volumes: [] });
    await logIn(context, cluster.id, runner.firstToken);

    if (restored !== null) return finishRestore(context, cluster, restored, errors);
  }

  failIfAny(errors);
  // This comes last, so that --create is accepted until a run has done everything.
  const creators = plan.steps.flatMap((step) => (step.kind === 'create' ? step.machine : []));
  for (const { name } of [...creators, ...reached.filter(({ facts }) => facts.isCreating)])
    await hosts.get(name)?.finishCreation();
  print(hasChanged ? 'The cluster matches the file.' : 'There is nothing to change.');
}

/**
 * Restores the lost volumes and prints the outcome of a restore, once all members that can be
 * reached have joined the cluster. Fails if there were errors, here or earlier in the run.
 */
async function finishRestore(
  { api, hosts, file, restore, recoveryKeyFiles }: RunContext,
  cluster: LedCluster,
  restored: RestoreRecord,
  earlierErrors: readonly string[],
): Promise<void> {
  const volumes = new LostVolumes(api, restored, {
    machines: file.machines,
    lostNodes: restore?.options.lostNodes ?? [],
    uncheckedVolumes: restore?.options.uncheckedVolumes ?? [],
    keys: readGivenOrSavedKeys(recoveryKeyFiles),
    keyFiles: recoveryKeyFiles,
  });

  // The record of a restore that ended with an error can stay for weeks. By then a missing volume
  // may be on a disk that is merely not mounted, so only a run with --restore replaces volumes.
  const volumeErrors = restore === null ? [] : await volumes.restore();
  const errors = [...earlierErrors, ...volumeErrors.map(formatError)];
  const isComplete = restore !== null && errors.length === 0;

  const record = { ...restored, atMostOnce: restore?.atMostOnce ?? restored.atMostOnce };
  const outcome = await readOutcome(api, cluster, [
    ...(await volumes.describeBlocked()),
    ...(await volumes.describeUnknown()),
  ]);
  const lines = outcome.isPaused ? describeRestore(record, outcome) : outcome.blockedVolumes;
  for (const line of lines) print(line);

  // This comes last, so that --restore is accepted until a run has done everything, or until the
  // user has resumed the cluster without the machines that are missing.
  if (isComplete || !outcome.isPaused) await hosts.get(record.founder)?.noteRestoring(null);
  failIfAny(errors);
}

function printClusterNotes({ volumes, version: { next, release } }: LedCluster): void {
  for (const { name, nodeId } of volumes.filter(({ state }) => state === 'missing'))
    print(
      `The volume ${name} is lost: ${nodeId} no longer has its data. If the volume is on a disk that is not mounted, mount the disk. Otherwise run ${shell`quorate volumes restore ${name}`} if the volume has backups, or ${shell`quorate volumes delete ${name}`} to begin with an empty volume.`,
    );
  if (next !== null)
    print(
      `The upgrade will finish by itself at ${formatTime(next.at)}. Until then, you can go back to release ${release} by changing the package again. To use the new features sooner, run quorate upgrade finish.`,
    );
}

/**
 * Logs the user in. A saved login that still works is reused, so that a second run creates no
 * token. `firstToken` is the admin token of a cluster that this run has created, or null.
 */
async function logIn(
  { api, file }: Pick<RunContext, 'api' | 'file'>,
  clusterId: string,
  firstToken: string | null,
): Promise<void> {
  const saved = await findSavedLogin(api, clusterId);
  const login = saved ?? { name: clusterId, token: firstToken ?? (await createLoginToken(api)) };

  const machines = Object.fromEntries(
    file.machines.filter(runsManager).map((machine) => [getApiUrl(machine), machine.ssh as string]),
  );
  const { isTunnelled } = await saveLogin({ ...login, machines });
  const route = isTunnelled ? ', through SSH' : '';
  print(`You are logged in to cluster ${clusterId}${route}. Try quorate status.`);

  // Without this warning after a drill, for example, the user would believe that commands go to the
  // copy, while they still go to the original cluster.
  const named = process.env['QUORATE_MANAGERS'];
  if (named && !named.split(',').some((url) => url.trim() in machines))
    print(
      `Warning: this shell has the variable QUORATE_MANAGERS, which overrides the login. Your commands will go to ${named} until you unset that variable and QUORATE_TOKEN.`,
    );
}

/** Finds a saved login with an admin token for this cluster. The current login is tried first. */
async function findSavedLogin(api: ClusterApi, clusterId: string) {
  const { current, contexts } = readContexts();
  const logins = Object.entries(contexts)
    .filter(([, { token }]) => parseToken(token ?? '')?.cluster === clusterDigest(clusterId))
    .sort(([a], [b]) => Number(b === current) - Number(a === current));

  for (const [name, { token, aliases }] of logins) {
    // A login through a proxy is the user's own arrangement, and is left as it is.
    const usesProxy = aliases !== undefined;
    if (usesProxy || token === null) continue;
    if (await api.isAdmin(token)) return { name, token };
  }
  return null;
}

async function createLoginToken(api: ClusterApi): Promise<string> {
  // The token is named after the user, without the characters that a name cannot have.
  const user = getUserName()
    .replace(/[^\w.-]/g, '-')
    .replace(/^[\W_]+/, '')
    .slice(0, 60);
  const body = {
    name: `${user}-${randomString(systemRandom, 4)}`,
    role: 'admin',
    secret: randomString(systemRandom, SECRET_LENGTH),
    ...(process.env['CI'] && { ttl: CI_LOGIN_TTL }),
  } as const;
  const { token } = await api.call('createToken', { body });
  return token;
}
