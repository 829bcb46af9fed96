import type { QuorateClient } from '../../src/client/index.ts';
import { hasFailedAtGate } from '../../src/cluster/queries/services/rollout-gates.ts';
import { ALL_TASKS } from '../../src/cluster/state/queues/paused.ts';
import type { Replica } from '../../src/manager/replica/replica.ts';
import { getVersion } from '../../src/model/service.ts';
import { handlerOf } from '../../src/model/task.ts';
import { getNewestVersion } from '../../src/model/versions.ts';
import type { Verification } from '../../src/protocol/schemas/managers.ts';
import { fail } from '../support/simulated/failure.ts';
import { SimRandom } from '../support/simulated/random.ts';
import { SHOP } from './checkers/deployments.ts';
import { findDeviation } from './checkers/services.ts';
import { checkState } from './checkers/states.ts';
import { MAIL } from './probation/mailers.ts';
import { LIMITED_QUEUES, SHARED_QUEUE } from './queues/settings.ts';
import { DeploymentWorkload } from './services/deployments.ts';
import { isGoodVersion, ServiceWorkload } from './services/services.ts';
import type { Workload } from './workload.ts';
import { NEXT_BUILD } from './world/builds.ts';
import { incomplete } from './world/new-disks.ts';
import type { World } from './world/world.ts';

const ELECTION_LIMIT_MS = 8000;
/** How late a schedule may fire. Allows for a few ticks, a commit and a stalled manager. */
const LATE_MS = 3000;
/** Allows for the longest backoff of an instance, and for tasks that hold its slot. */
const CONVERGENCE_LIMIT_MS = 150_000;
/** Covers the longest stall, the slowest clean stop and the longest restart delay combined. */
const LINGERING_LIMIT_MS = 30_000;
/**
 * An upper bound on how late an abandoned request can arrive: twice the longest delay on the
 * slowest link, since it may be forwarded.
 */
const STRAGGLER_MS = 5000;

/**
 * Checks a healed cluster: it elects a leader, every operation and task finishes, and all managers
 * agree, both before and after a restart.
 */
export async function settle(world: World): Promise<void> {
  await until(
    world,
    'liveness',
    LINGERING_LIMIT_MS,
    () => lingeringFaults(world).length === 0,
    () =>
      `faults are still in effect ${LINGERING_LIMIT_MS} ms after the heal: ${lingeringFaults(world).join(', ')}`,
  );
  const healthyAt = world.scheduler.nowMs;
  world.healthySinceMs = healthyAt;
  world.note('healthy');

  await until(
    world,
    'liveness',
    ELECTION_LIMIT_MS,
    () => world.leader?.replica?.leadershipConfirmed === true,
    () => `no leader ${ELECTION_LIMIT_MS} ms after the last fault ended`,
  );
  await until(
    world,
    'membership',
    30_000,
    () => incomplete(world) === null,
    () => `not every manager votes: ${incomplete(world)}`,
  );
  if (world.plan.profile.name === 'upgrades')
    await until(
      world,
      'cluster version',
      30_000,
      () => world.oracle.state.version.number === getNewestVersion(NEXT_BUILD),
      () =>
        `all managers support version ${getNewestVersion(NEXT_BUILD)}, but the cluster version is ${JSON.stringify(world.oracle.state.version)}`,
    );

  await world.scheduler.sleep(
    Math.max(0, healthyAt + world.plan.graceMs + world.plan.healthyMs - world.scheduler.nowMs),
  );
  for (const client of world.clients) client.stopped = true;
  await undrainAndResume(world, healthyAt);
  if (world.plan.deployments) await endDeployments(world);
  await endSchedules(world);
  await until(
    world,
    'liveness',
    60_000,
    () => world.clients.every((client) => client.underWay.size === 0),
    () =>
      `operations that never end: ${world.clients.flatMap((client) => [...client.underWay.values()].map((operation) => operation.what)).join('; ')}`,
  );

  if (world.plan.mailers) await untilMailsSent(world);
  if (world.plan.services) await endServices(world);
  await until(
    world,
    'liveness',
    240_000,
    () => world.oracle.state.tasks.size === 0,
    () => describeUnfinished(world),
  );
  await until(
    world,
    'liveness',
    30_000,
    () => world.runs.running.length === 0,
    () =>
      `handlers still running after all tasks finished: ${world.runs.running.map((run) => `${run.taskId} epoch ${run.epoch} on ${run.nodeId}`).join('; ')}`,
  );

  await until(
    world,
    'liveness',
    30_000,
    () => converged(world),
    () =>
      `the managers did not converge on one revision: ${world.managers.map((box) => `${box.endpoint} ${box.replica?.state.revision}`).join(', ')}; the commit index is ${world.raft.committed.length}`,
  );
  await untilAllEventsRead(world);
  for (const box of world.managers) checkState(world, box, box.replica as Replica);
  for (const account of world.oracle.ledger.accounts.values())
    if (account.final === null)
      fail(
        'acknowledged is never lost',
        `${account.id} is ${account.state} in the ledger, but missing from the state`,
      );

  // Restart all managers to check their disks.
  for (const box of world.managers) world.crashManager(box);
  for (const box of world.managers) world.startManager(box);
  await until(
    world,
    'liveness',
    ELECTION_LIMIT_MS,
    () => world.leader?.replica?.leadershipConfirmed === true,
    () => 'no leader after the last restart',
  );
  await verify(world);
  await until(
    world,
    'liveness',
    30_000,
    () => converged(world),
    () => 'the managers did not converge after the last restart',
  );
  await untilAllEventsRead(world);
  for (const box of world.managers) checkState(world, box, box.replica as Replica);
}

function describeUnfinished({ oracle: { state } }: World): string {
  const tasks = [...state.tasks.values()].slice(0, 5).map(({ id, status, options, run }) => {
    const needs = [run, options.resources, options.constraints].map((part) => JSON.stringify(part));
    return `${id} ${status.state} attempt ${status.attempt}/${options.maxAttempts} epoch ${status.epoch} on ${status.nodeId} (${needs.join(', ')})`;
  });
  const nodes = [...state.nodes.values()].map(
    (node) => `${node.id} ${node.state} ${JSON.stringify(node.used)}`,
  );
  return `tasks that never end: ${tasks.join('; ')}; nodes: ${nodes.join(', ')}`;
}

/** The equivalent of `quorate verify`, which must find nothing and miss nobody. */
async function verify(world: World): Promise<void> {
  const { client } = world.clients[0] as Workload;
  const isSettled = ({ outcome }: Verification): boolean =>
    outcome === 'consistent' || outcome === 'notCompared';

  let result = await client.cluster.verify();
  // A manager that has just started counts as unreachable until its first report.
  if (result.outcome === 'incomplete') {
    await world.scheduler.sleep(2000);
    result = await client.cluster.verify();
  }
  if (!isSettled(result)) fail('replicas agree', `verify reports ${JSON.stringify(result)}`);
}

/** Waits until the event reader has received every change. */
async function untilAllEventsRead(world: World): Promise<void> {
  const { events } = world.oracle;
  const { name } = world.clients[0] as Workload;
  await until(
    world,
    'no event is missed or doubled',
    60_000,
    () => events.left(name) === 0,
    () => `${name} did not receive the last ${events.left(name)} changes`,
  );
}

/**
 * Lists the lingering effects of faults from before the heal, such as stopped managers, stopping
 * workers, stalled writes and delayed messages.
 */
function lingeringFaults({
  managers,
  workers,
  network,
  scheduler,
  leaving,
  survivor,
  isOpen,
}: World): string[] {
  const what: string[] = [];
  if (leaving !== null) what.push(`${leaving.endpoint} leaves`);
  if (survivor !== null) what.push(`recovery from the disk of ${survivor.endpoint} is pending`);
  if (!isOpen) what.push('the cluster is not founded');
  for (const { endpoint, process, stopping, disk, bootstrap } of managers) {
    if (process === null) what.push(`${endpoint} is down`);
    // Its last request to join may have got lost.
    else if (bootstrap === null) what.push(`${endpoint} has not joined the cluster yet`);
    else if (stopping) what.push(`${endpoint} is about to stop`);
    else if (disk.healing) what.push(`${endpoint} is waiting for its disk`);
    else if (disk.hasRottenPayload) what.push(`${endpoint} has not noticed a damaged payload`);
  }
  for (const { nodeId, stopping } of workers) if (stopping) what.push(`${nodeId} is about to stop`);
  if (network.lateUntilMs > scheduler.nowMs) what.push('messages are late');
  return what;
}

/** Lifts all drains, pauses and limits, once no earlier operator call can still arrive. */
async function undrainAndResume(world: World, healthyAt: number): Promise<void> {
  await until(
    world,
    'liveness',
    world.plan.clientTimeoutMs + STRAGGLER_MS,
    () => world.operatorCalls === 0,
    () => `${world.operatorCalls} operator calls never finished`,
  );
  await world.scheduler.sleep(Math.max(0, healthyAt + STRAGGLER_MS - world.scheduler.nowMs));

  for (const node of [...world.oracle.state.nodes.values()])
    if (node.draining)
      await operate(world, (client) => client.nodes.undrain(node.id), ['nodeNotFound']);
  for (const queue of [...world.oracle.state.paused.keys()])
    await operate(
      world,
      (client) => (queue === ALL_TASKS ? client.cluster.resume() : client.queues.resume(queue)),
      [],
    );
  if (world.oracle.state.paused.size > 0) fail('liveness', 'tasks are still paused after a resume');

  for (const queue of [...LIMITED_QUEUES, SHARED_QUEUE])
    await operate(world, (client) => client.queues.reset(queue), []);

  // Cancel tasks that were submitted with a date just before the clock was corrected by a year.
  const { nowMs } = world.oracle.state;
  for (const task of [...world.oracle.state.tasks.values()])
    if (task.own.runAt > nowMs + 60_000)
      await operate(world, (client) => client.cancel(task.id), ['taskFinished', 'taskNotFound']);

  const draining = [...world.oracle.state.nodes.values()]
    .filter((node) => node.draining)
    .map((node) => node.id);
  if (draining.length > 0)
    fail('liveness', `nodes are still draining after an undrain: ${draining.join(', ')}`);
}

/** Checks that no schedule is overdue, then removes them all so that the cluster becomes idle. */
async function endSchedules(world: World): Promise<void> {
  const { schedules, state } = world.oracle;
  const nowMs = world.leader?.replica?.leadership?.time.nowMs() ?? state.nowMs;
  const late = schedules.late(nowMs - LATE_MS);
  if (late.length > 0)
    fail('liveness', `schedules are overdue in a healed cluster: ${late.join('; ')}`);

  // Missed runs start one after another, so those of a long outage take longer than a simulation.
  const listStalled = schedules.watchBacklogs();
  await until(
    world,
    'liveness',
    CONVERGENCE_LIMIT_MS,
    () => listStalled().length === 0,
    () => `schedules do not catch up in a healed cluster: ${listStalled().join(', ')}`,
  );

  for (const { id } of [...state.schedules.values()])
    await operate(world, (client) => client.schedules.delete(id), ['scheduleNotFound']);
}

/** Checks that a good file can be deployed, whatever has happened before, and then removes it. */
async function endDeployments(world: World): Promise<void> {
  const random = new SimRandom(world.plan.seed, 'last deployment');
  const lastRelease = 1_000_000;
  const deployAndRemove = async (client: QuorateClient): Promise<void> => {
    // The deadline is long, because the worker with the database may still be on its way back.
    await new DeploymentWorkload(client, random, lastRelease).apply('none', CONVERGENCE_LIMIT_MS);
    await client.applications.waitFor(SHOP, { timeout: CONVERGENCE_LIMIT_MS });
    await client.applications.delete(SHOP);
  };
  await operate(world, deployAndRemove, []);
}

/** Checks that probation leaves no job waiting. Only the mailer's workers can run those jobs. */
async function untilMailsSent(world: World): Promise<void> {
  const { tasks } = world.oracle.state;
  const isDone = (): boolean => ![...tasks.values()].some(({ run }) => handlerOf(run) === MAIL);
  await until(world, 'liveness', 240_000, isDone, () => describeUnfinished(world));
}

/** Checks that every service converges, then removes them all so that the cluster becomes idle. */
async function endServices(world: World): Promise<void> {
  const { state } = world.oracle;
  const list = () => [...state.services.byId.values()];
  const converge = (find: () => (string | null)[]): Promise<void> =>
    until(
      world,
      'services converge',
      CONVERGENCE_LIMIT_MS,
      () => find().every((deviation) => deviation === null),
      () => find().filter(Boolean).join('; '),
    );

  // A bad version is rolled back, unless there is nothing to return to, or it has no instances.
  await converge(() =>
    list().map((service) =>
      (isGoodVersion(service) && !hasFailedAtGate(service)) ||
      service.isRemoving ||
      (service.rollout.state === 'progressing' && service.stableVersion !== service.version)
        ? findDeviation(state, service)
        : null,
    ),
  );

  const random = new SimRandom(world.plan.seed, 'repairs');
  for (const { id } of list().filter((each) => !isGoodVersion(each) || getVersion(each).hold))
    await operate(
      world,
      (client) => new ServiceWorkload(client, random, world.plan.workers).apply(id, 'good'),
      [],
    );
  await converge(() => list().map((service) => findDeviation(state, service)));

  for (const { id } of list()) await operate(world, (client) => client.services.delete(id), []);
  await converge(() => list().map(({ id }) => `${id} is not removed`));
}

function converged({ oracle, managers }: World): boolean {
  return managers.every(({ replica }) => replica?.state.revision === oracle.state.revision);
}

/** Makes a call as an operator. It may fail only with one of the `allowed` codes. */
async function operate(
  world: World,
  call: (client: QuorateClient) => Promise<unknown>,
  allowed: readonly string[],
): Promise<void> {
  const { client } = world.clients[0] as Workload;
  try {
    await call(client);
  } catch (error) {
    if (!(error instanceof Error && 'code' in error && allowed.includes(String(error.code))))
      fail('liveness', `an operator's call fails in a healthy cluster: ${String(error)}`);
  }
}

/** Waits for `done`, and fails after `limitMs` of virtual time. */
async function until(
  world: World,
  checker: string,
  limitMs: number,
  done: () => boolean,
  describeFailure: () => string,
): Promise<void> {
  const untilMs = world.scheduler.nowMs + limitMs;
  while (!done()) {
    if (world.scheduler.nowMs >= untilMs) fail(checker, describeFailure());
    await world.scheduler.sleep(50);
  }
}
