/** The old version may be the broken version (docs/reference/probation-rules.md#repairs). */

import { must } from '../../../src/model/invariant.js';
import type { HandlerContext } from '../../../src/protocol/handlers.js';
import t, { type Test } from '../../exact-tap.js';
import {
  type Fleet,
  type FleetOptions,
  openFleet,
  throws,
  works,
} from '../../unit/probation/fleet.js';

type Shape = (code: () => unknown, context: HandlerContext) => unknown;

const PLAIN: Shape = (code) => code();
const IN_STEP: Shape = (code, { step }) => step('send', code);

/** The input of a job with which the new version fails too. */
const BAD_INPUT = 'bad';
const BAD_JOB = { run: { type: 'handler', name: 'mail', input: BAD_INPUT } } as const;

/** The old version throws, and the new version needs 40 s, so its three trials stay busy. */
async function openRepair(t: Test, shape: Shape, options: FleetOptions = {}): Promise<Fleet> {
  const repaired = (input: unknown) => (input === BAD_INPUT ? throws() : fleet.sleep(40_000));
  const programs = {
    v1: { mail: (_: unknown, context: HandlerContext) => shape(throws, context) },
    v2: {
      mail: (input: unknown, context: HandlerContext) => shape(() => repaired(input), context),
    },
  };
  const service = { ...options.service, update: { minHealthyTime: 50_000 } };
  const fleet: Fleet = await openFleet(t, programs, { ...options, service });
  return fleet;
}

async function occupyTrials(fleet: Fleet): Promise<void> {
  await fleet.begin('v2');
  for (let i = 0; i < 3; i++) await fleet.submit();
  await fleet.elapse(400);
}

/** The outcomes of the task's runs after a few seconds, with `running` for an open run. */
async function listRuns(fleet: Fleet, id: string): Promise<string[]> {
  await fleet.elapse(8000);
  return (await fleet.getTask(id)).attempts.map(({ outcome }) => outcome ?? 'running');
}

t.test('a retry goes to the new version, although other old workers are idle', async (t) => {
  const fleet = await openRepair(t, PLAIN, { service: { replicas: 3 } });
  await occupyTrials(fleet);
  t.same(await listRuns(fleet, await fleet.submit()), ['failed', 'running']);
});

t.test('a last attempt goes there even after a bad input has failed there', async (t) => {
  const fleet = await openRepair(t, PLAIN, { service: { replicas: 3 } });
  await fleet.begin('v2');
  await fleet.submit('mail', BAD_JOB);
  await fleet.elapse(5000);
  await occupyTrials(fleet);

  t.same(await listRuns(fleet, await fleet.submit()), ['failed', 'failed', 'running']);
});

t.test('a task that fails on both versions moves only once', async (t) => {
  const fleet = await openRepair(t, PLAIN);
  await occupyTrials(fleet);
  const id = await fleet.submit('mail', BAD_JOB);
  t.same(await listRuns(fleet, id), ['failed', 'rejected', 'failed', 'failed']);
});

t.test('a trial that has met a cold repair returns there for its last attempt', async (t) => {
  let calls = 0;
  const v2 = { mail: (): Promise<void> => (++calls <= 2 ? throws() : fleet.sleep(40_000)) };
  const fleet: Fleet = await openFleet(t, { v1: { mail: throws }, v2 });
  await fleet.begin('v2');
  const id = await fleet.submit();
  await fleet.elapse(400);
  await fleet.submit('mail', { maxAttempts: 1 });

  t.same(await listRuns(fleet, id), ['failed', 'rejected', 'failed', 'running']);
});

t.test('an old worker leaves the last try of a step to the new version', async (t) => {
  const fleet = await openRepair(t, IN_STEP);
  await occupyTrials(fleet);
  t.same(await listRuns(fleet, await fleet.submit()), ['rejected', 'running']);
});

t.test('an old worker keeps that try if the new version has failed', async (t) => {
  const fleet = await openRepair(t, IN_STEP);
  await fleet.begin('v2');
  for (let i = 0; i < 3; i++) await fleet.submit('mail', BAD_JOB);
  await fleet.elapse(400);
  t.same(await listRuns(fleet, await fleet.submit()), ['failed']);
});

t.test('it leaves that try again once the step has failed on both versions', async (t) => {
  const fleet = await openRepair(t, IN_STEP);
  await fleet.begin('v2');
  await listRuns(fleet, await fleet.submit('mail', BAD_JOB));
  await occupyTrials(fleet);

  t.same(await listRuns(fleet, await fleet.submit()), ['failed'], 'the first try is tested');
  t.same(await listRuns(fleet, await fleet.submit()), ['rejected', 'running']);
});

t.test('jobs with one attempt return to a repair that has met a bad input', async (t) => {
  const fleet = await openRepair(t, PLAIN);
  await listRuns(fleet, await fleet.submit());
  await fleet.begin('v2');
  await fleet.submit('mail', { ...BAD_JOB, maxAttempts: 1 });
  await fleet.elapse(400);

  t.same(await listRuns(fleet, await fleet.submit('mail', { maxAttempts: 1 })), ['failed']);
  t.same(await listRuns(fleet, await fleet.submit('mail', { maxAttempts: 1 })), ['running']);
});

t.test('jobs with one attempt go to the new version once the old has failed a job', async (t) => {
  const fleet = await openRepair(t, PLAIN, { service: { replicas: 3 } });
  await fleet.begin('v2');
  t.same(await listRuns(fleet, await fleet.submit('mail', { maxAttempts: 1 })), ['failed']);
  t.same(await listRuns(fleet, await fleet.submit('mail', { maxAttempts: 1 })), ['running']);
});

t.test('they go there at once if all old workers were failing before the rollout', async (t) => {
  const fleet = await openRepair(t, PLAIN);
  await listRuns(fleet, await fleet.submit());
  await fleet.begin('v2');
  t.same(await listRuns(fleet, await fleet.submit('mail', { maxAttempts: 1 })), ['running']);
});

t.test('they stay off a new version that has failed, even when they are retried', async (t) => {
  const fleet = await openRepair(t, PLAIN);
  await fleet.begin('v2');
  await listRuns(fleet, await fleet.submit('mail', BAD_JOB));

  const id = await fleet.submit('mail', { maxAttempts: 1 });
  t.same(await listRuns(fleet, id), ['failed']);
  await fleet.cluster.call('retryTask', { params: { id }, body: {} });
  t.same(await listRuns(fleet, id), ['failed', 'failed']);
});

t.test('they stay on an old version whose failures were retried with success', async (t) => {
  const mail = (_: unknown, { attempt }: HandlerContext) => (attempt < 3 ? throws() : works());
  const v2 = { mail: (): Promise<void> => fleet.sleep(40_000).then(throws) };
  const fleet: Fleet = await openFleet(t, { v1: { mail }, v2 });
  await listRuns(fleet, await fleet.submit());
  await fleet.begin('v2');
  t.same(await listRuns(fleet, await fleet.submit('mail', { maxAttempts: 1 })), ['failed']);
});

t.test(
  'a failed job does not attract jobs with one attempt after the handler has passed',
  async (t) => {
    const v1 = { mail: (input: unknown) => (input === BAD_INPUT ? throws() : 'old') };
    const v2 = { mail: (input: number) => (input === 1 ? 'new' : fleet.sleep(40_000)) };
    const fleet: Fleet = await openFleet(t, { v1, v2 });
    await fleet.begin('v2');
    await fleet.submit('mail', { ...BAD_JOB, maxAttempts: 1 });
    for (let i = 1; i <= 7; i++) {
      await fleet.elapse(400);
      await fleet.submit('mail', { maxAttempts: 1 });
    }

    await fleet.elapse(400);
    t.same(fleet.states, { mail: 'passed' });
    t.ok(fleet.cluster.state.counts.running < 6, 'the old workers have run some of the jobs');
  },
);

t.test('a new leader knows that the old version has failed a job', async (t) => {
  const fleet = await openRepair(t, PLAIN, { managers: 3, service: { replicas: 3 } });
  await fleet.begin('v2');
  await listRuns(fleet, await fleet.submit('mail', { maxAttempts: 1 }));
  await fleet.failOver();
  t.same(await listRuns(fleet, await fleet.submit('mail', { maxAttempts: 1 })), ['running']);
});

t.test('a new leader knows that the old version has completed a job', async (t) => {
  const v1 = { mail: (input: unknown) => (input === BAD_INPUT ? throws() : works()) };
  const service = { replicas: 3, update: { minHealthyTime: 50_000 } };
  const fleet = await openFleet(t, { v1, v2: { mail: throws } }, { managers: 3, service });
  await fleet.begin('v2');
  await fleet.submit('mail', { maxAttempts: 1 });
  await fleet.elapse(400);
  await fleet.failOver();

  await fleet.submit('mail', { ...BAD_JOB, maxAttempts: 1 });
  await fleet.elapse(400);
  t.same(await listRuns(fleet, await fleet.submit('mail', { maxAttempts: 1 })), ['succeeded']);
});

t.test('a task is pending if a drain overtakes the move of its step', async (t) => {
  const fleet = await openRepair(t, IN_STEP);
  const { cluster } = fleet;
  const { taskId, epoch } = must(cluster.listAssignments()[0], 'an instance runs');
  await cluster.joinWith('second', { instance: { taskId, epoch } });
  const id = await fleet.submit('work');
  await fleet.elapse(400);

  await cluster.call('drainNode', { params: { id: 'second' }, query: { deadline: '100ms' } });
  cluster.holdsStops = true;
  await cluster.elapse(1000);
  const worker = must(cluster.workers.get('second'), 'the worker has joined');
  const errors = [{ name: 'NonRetryableError', message: 'moved', code: 'stepMoved' }];
  const result = { error: 'moved', errors, nonRetryable: true };
  const [attemptEpoch] = worker.attempts.keys();
  await cluster.report(worker, [{ taskId: id, epoch: attemptEpoch, state: 'failed', result }]);

  t.equal((await fleet.getTask(id)).state, 'pending');
});
