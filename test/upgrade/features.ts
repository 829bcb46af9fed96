/**
 * Checks the section "From 0.10.0 to 0.11.0" of docs/operations/upgrade.md. At each stage of the
 * upgrade, a feature must be available if it has what the guide says that it needs, and must not be
 * available otherwise.
 *
 * The checks run on a worker of their own, because some of them drain or kill that worker.
 */
import { join } from 'node:path';
import type { Child } from '../../src/cli/lib/children.js';
import type { QuorateClient } from '../../src/client/index.js';
import { getNewestVersion, VERSIONS } from '../../src/model/versions.js';
import type { UnaryTransport } from '../../src/protocol/transport.js';
import { hasNewestVersion } from '../chaos/upgrade.js';
import type { Test } from '../exact-tap.js';
import type { Deployment } from './deployment.js';
import { type Release, readReleaseNumber } from './machine.js';
import { PROBE_QUEUE, SKIPPED_MS } from './probes.js';
import { getOutcome, type Stage } from './stage.js';
import { poll } from './workload.js';

/** The cluster version whose features this file checks. */
const VERSION = 8;
const NODE = 'spare';
const ONCE = { queue: PROBE_QUEUE, maxAttempts: 1 };
const RELEASES = ['old', 'new'] as const;

/** Commands that show the new features, and that must work with the managers of either release. */
const VIEWS = [
  ['status'],
  ['nodes'],
  ['nodes', NODE],
  ['queues'],
  ['queues', PROBE_QUEUE],
  ['tasks', '--queue', PROBE_QUEUE],
  ['events', '--queue', PROBE_QUEUE],
];

interface Scene {
  readonly t: Test;
  readonly deployment: Deployment;
  /** A client of this build. */
  readonly client: QuorateClient;
  /** Which of the things that a feature can need are there. */
  readonly has: { readonly leader: boolean; readonly worker: boolean; readonly version: boolean };
}

/** The base of a patch release has the same features as this build. */
const isUpgraded = (release: Release): boolean => hasNewestVersion(readReleaseNumber(release));

export async function checkNewFeatures(t: Test, deployment: Deployment, stage: Stage) {
  if (getNewestVersion(VERSIONS) !== VERSION)
    throw new Error(`port ${import.meta.url} to the features of the newest cluster version`);

  const has = {
    leader: isUpgraded(stage.managers),
    worker: isUpgraded(stage.worker),
    version: stage.isFinished || isUpgraded('old'),
  };
  const scene: Scene = { t, deployment, client: deployment.clients.new, has };
  deployment.install(NODE, stage.worker);
  await startWorker(scene);

  await checkPriority(scene);
  await checkAlertCode(scene);
  await checkRevocation(scene);
  for (const release of RELEASES) await checkRepeatedRetry(scene, release);
  await checkBulkRetry(scene);
  await checkLateChild(scene);
  await checkGroupLimit(scene);
  await checkRepeatedDrain(scene);
  await checkWorkerMemory(scene);
  await checkRunTime(scene);
  await checkCrashes(scene);

  // The node is now crashing and a group is paused, if the cluster version allows that.
  await checkGroupPause(scene, () => checkViews(scene, stage));

  await cleanUp(scene);
}

async function startWorker({ deployment }: Scene): Promise<void> {
  const flags = ['--handlers', join(import.meta.dirname, 'probes.js'), '--allow', 'handlers'];
  await deployment.cluster.startWorker(NODE, flags).ready;
}

const getWorker = ({ deployment }: Scene) => deployment.cluster.workers.get(NODE) as Child;

async function runToEnd({ client }: Scene, handler: string, input: unknown = null, options = {}) {
  const { id } = await client.submit(handler, input, { ...ONCE, ...options });
  return client.waitFor(id, { timeout: '2m' });
}

/** The ledger would take a task that has not succeeded for a fault. */
async function cleanUp(scene: Scene): Promise<void> {
  const { t, deployment, client } = scene;
  t.ok((await deployment.cluster.stopOne(getWorker(scene))).clean, `${NODE} stops cleanly`);

  await poll('the tasks of the checks to be deleted', async () => {
    await client.purgeTasks(0, { queue: PROBE_QUEUE });
    return (await client.listTasks({ queue: PROBE_QUEUE })).length === 0;
  });
}

async function checkPriority(scene: Scene): Promise<void> {
  const { t, has } = scene;
  const { result } = await runToEnd(scene, 'readsPriority', null, { priority: 7 });
  const onNewWorker = has.leader ? 7 : 0;
  t.equal(result?.value, has.worker ? onNewWorker : null, `the priority is ${result?.value}`);
}

async function checkAlertCode({ t, client, has }: Scene): Promise<void> {
  const channel = { name: 'crashes', format: 'alertmanager', url: 'http://127.0.0.1:1' } as const;
  const outcome = await getOutcome(
    client.channels.upsert({ ...channel, exclude: ['nodeCrashLooping'] }),
  );
  const refusal = has.leader ? 'upgradeUnfinished' : 'invalidRequest';
  t.equal(outcome, has.version ? 'accepted' : refusal, `the new alert code: ${outcome}`);
  if (outcome === 'accepted') await client.channels.delete(channel.name);
}

async function checkRevocation({ t, client, has }: Scene): Promise<void> {
  const { id } = await client.tokens.create({ name: 'stolen', role: 'submit' });
  const { leftovers } = await client.tokens.revoke(id);
  t.same(leftovers, has.leader ? [] : undefined, 'what a revoked token has left');
}

/** The response to a retry is lost, and the task fails again before the client repeats its call. */
async function checkRepeatedRetry(scene: Scene, release: Release): Promise<void> {
  const { t, deployment, client, has } = scene;
  const { id } = await runToEnd(scene, 'fails');
  const getFinalEpoch = async () => (await client.waitFor(id, { timeout: '2m' })).epoch;

  const http = deployment.sdks[release].createHttpTransport(deployment.cluster.credentials);
  let epochAtLoss: number | null = null;
  const call: UnaryTransport['call'] = async (address, route, input, options) => {
    const result = await http.call(address, route, input, options);
    if (route !== 'retryTask' || result.kind !== 'ok' || epochAtLoss !== null) return result;
    epochAtLoss = await getFinalEpoch();
    return { kind: 'unreachable', sent: true, reason: 'the response was lost' };
  };
  const transport = { call, close: () => http.close() };
  await deployment.connect(release, { transport, requestTimeout: '5m' }).retry(id);
  await transport.close();

  const hasActedOnce = (await getFinalEpoch()) === epochAtLoss;
  t.equal(hasActedOnce, has.version, `the ${release} client's retry acts once: ${hasActedOnce}`);
}

async function checkBulkRetry(scene: Scene): Promise<void> {
  const { t, deployment, client, has } = scene;
  const listFailed = () => client.listTasks({ queue: PROBE_QUEUE, state: 'failed' });
  const earlierIds = (await listFailed()).map(({ id }) => id);
  await runToEnd(scene, 'refunds', false);
  const children = (await listFailed()).filter(({ id }) => !earlierIds.includes(id));
  const ids = children.map(({ id }) => id);

  const { total, leftOut } = await client.retryTasks({ ids }, { dryRun: true });
  t.same({ total, leftOut }, { total: 1, leftOut: has.leader ? ids : undefined }, 'a dry run');
  for (const { id, epoch } of children)
    t.match(await client.getTask(id), { state: 'failed', epoch }, 'the dry run changes nothing');

  const { changed } = await deployment.clients.old.retryTasks({ ids });
  t.equal(changed, has.leader ? 0 : 1, `a bulk retry runs ${changed} refunded children`);
  for (const id of ids) await client.waitFor(id, { timeout: '2m' });
}

async function checkLateChild(scene: Scene): Promise<void> {
  const { t, has } = scene;
  const expected = has.version
    ? { state: 'succeeded', result: { value: 'childFailed' } }
    : { state: 'failed', result: { errors: [{ code: 'childRefused' }] } };
  const parent = await runToEnd(scene, 'refunds', true);
  t.match(parent, expected, `the parent of a late child has ${parent.state}`);
}

async function checkGroupLimit({ t, client }: Scene): Promise<void> {
  const { settings } = await client.queues.updateGroup(PROBE_QUEUE, 'noisy', { concurrency: 2 });
  t.match(settings.groupLimits, { noisy: { concurrency: 2 } }, 'one group has a limit');
  await client.queues.reset(PROBE_QUEUE);
}

async function checkRepeatedDrain({ t, client }: Scene): Promise<void> {
  const first = await client.nodes.drain(NODE, { deadline: '1h' });
  const second = await client.nodes.drain(NODE, { deadline: '1d' });
  await client.nodes.undrain(NODE);

  t.equal(second.drainDeadline, first.drainDeadline, 'the earlier deadline of two drains holds');
}

async function checkWorkerMemory({ t, client, has }: Scene): Promise<void> {
  const usage = await poll('a measurement', async () => (await client.nodes.get(NODE)).usage);
  const isShown = usage.worker !== undefined;
  t.equal(isShown, has.leader && has.worker, `the worker's memory is shown: ${isShown}`);
}

async function checkRunTime(scene: Scene): Promise<void> {
  const { t, client, has } = scene;
  const { id } = await runToEnd(scene, 'skipsTime');
  const { times, slowest = [] } = await client.queues.get(PROBE_QUEUE);
  t.equal(times?.run != null, has.leader, `run times are shown: ${has.leader}`);

  const isFromWorker = slowest.some((task) => task.id === id && task.ranMs >= SKIPPED_MS);
  t.equal(isFromWorker, has.version && has.worker, `the worker measures them: ${isFromWorker}`);
}

/** The worker is killed twice while it is idle, and once while it runs a task. */
async function checkCrashes(scene: Scene): Promise<void> {
  const { t, deployment, client, has } = scene;
  const crash = async (): Promise<void> => {
    await deployment.cluster.kill(getWorker(scene));
    await startWorker(scene);
  };

  await crash();
  await crash();
  const { id } = await client.submit('staysBusy', null, ONCE);
  await poll('the task to run', async () => (await client.getTask(id)).state === 'running');
  await crash();
  await getOutcome(client.cancel(id));

  const { count = 0, isLooping = false } = (await client.nodes.get(NODE)).crashes ?? {};
  const atNewVersion = has.worker ? { count: 3, isLooping: true } : { count: 1, isLooping: false };
  const expected = has.version ? atNewVersion : { count: 0, isLooping: false };
  t.same({ count, isLooping }, expected, `${count} of 3 crashes are counted`);
}

/** Calls `look` while the group is paused, or after the pause has been refused. */
async function checkGroupPause(scene: Scene, look: () => Promise<void>): Promise<void> {
  const { t, client, has } = scene;
  const outcome = await getOutcome(client.queues.pauseGroup(PROBE_QUEUE, 'noisy'));
  t.equal(outcome, has.version ? 'accepted' : 'upgradeUnfinished', `a group's pause: ${outcome}`);

  const { id } = await client.submit('readsPriority', null, { ...ONCE, group: 'noisy' });
  const other = await runToEnd(scene, 'readsPriority', null, { group: 'quiet' });
  t.equal(other.state, 'succeeded', 'the other groups continue');
  await look();

  if (has.version) {
    t.match(await client.getTask(id), { state: 'pending', attempts: [] }, 'the group waits');
    await client.queues.resumeGroup(PROBE_QUEUE, 'noisy');
  }
  t.match(await client.waitFor(id, { timeout: '2m' }), { state: 'succeeded' });
}

/**
 * Runs the command line of the release that the managers do not have. A value that this release does
 * not know must not appear as `undefined`, or end the command.
 */
async function checkViews({ t, deployment }: Scene, { managers, worker }: Stage): Promise<void> {
  // Each command starts a process, so two stages with the same managers share one check.
  if (worker !== managers) return;

  const release = managers === 'new' ? 'old' : 'new';
  for (const args of VIEWS) {
    const { code, stdout, stderr } = await deployment.runRelease(release, ...args);
    const brokenLines = stdout.split('\n').filter((line) => /undefined|NaN/.test(line));
    t.same(
      { code, brokenLines },
      { code: 0, brokenLines: [] },
      `the ${release} quorate ${args.join(' ')} ${stderr}`,
    );
  }
}
