/** The old version may be the broken version (src/model/services/probation.ts). */

import assert from 'node:assert/strict';
import { hashString } from '../../../src/cluster/state/util/id-hash.ts';
import { must } from '../../../src/model/util/invariant.ts';
import type { HandlerContext } from '../../../src/protocol/handlers.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { type Fleet, type FleetOptions, openFleet, throws } from '../../support/probation/fleet.ts';

type Shape = (code: () => unknown, context: HandlerContext) => unknown;

const PLAIN: Shape = (code) => code();
const IN_STEP: Shape = (code, { step }) => step('send', code);

/** The input of a job with which the new version fails too. */
const BAD_INPUT = 'bad';
const BAD_JOB = { run: { type: 'handler', name: 'mail', input: BAD_INPUT } } as const;

/** The old version throws, and the new version needs 40 s, so it does not pass at once. */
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

/** The new version has had its first task, so the next task goes where its id sends it. */
async function beginRepair(fleet: Fleet): Promise<void> {
  await fleet.begin('v2');
  await fleet.submit();
  await fleet.elapse(400);
}

async function submitToOld(fleet: Fleet): Promise<string> {
  const id = 'for-old-0';
  assert.equal(hashString(id) % 2, 1, 'the id assigns the task to the old version');
  await fleet.submit('mail', { id });
  return id;
}

/** The outcomes of the task's runs after a few seconds, with `running` for an open run. */
async function listRuns(fleet: Fleet, id: string): Promise<string[]> {
  await fleet.elapse(8000);
  return (await fleet.getTask(id)).attempts.map(({ outcome }) => outcome ?? 'running');
}

t.test('a retry goes to the new version, although other old workers are idle', async (t) => {
  const fleet = await openRepair(t, PLAIN, { service: { replicas: 3 } });
  await beginRepair(fleet);
  t.same(await listRuns(fleet, await submitToOld(fleet)), ['failed', 'running']);
});

t.test('an old worker leaves the last try of a step to the new version', async (t) => {
  const fleet = await openRepair(t, IN_STEP);
  await beginRepair(fleet);
  t.same(await listRuns(fleet, await submitToOld(fleet)), ['rejected', 'running']);
});

t.test('an old worker keeps that try if the new version has failed', async (t) => {
  const fleet = await openRepair(t, IN_STEP);
  await fleet.begin('v2');
  await fleet.submit('mail', BAD_JOB);
  await fleet.elapse(400);
  t.same(await listRuns(fleet, await submitToOld(fleet)), ['failed']);
});

t.test('jobs with one attempt go to the new version once the old has failed three', async (t) => {
  const fleet = await openRepair(t, PLAIN, { managers: 3, service: { replicas: 3 } });
  const runOnce = async () => listRuns(fleet, await fleet.submit('mail', { maxAttempts: 1 }));
  await fleet.begin('v2');
  for (let i = 0; i < 3; i++) t.same(await runOnce(), ['failed']);

  await fleet.failOver();
  t.same(await runOnce(), ['running']);
});

t.test('a task is pending if a drain overtakes the move of its step', async (t) => {
  const fleet = await openRepair(t, IN_STEP);
  const { cluster } = fleet;
  const { taskId, epoch } = must(cluster.listAssignments()[0], 'an instance runs');
  await cluster.joinWith('second', { instance: { taskId, epoch } });
  const id = await fleet.submit('work');
  await fleet.elapse(400);

  await cluster.call('drainNode', { params: { id: 'second' }, query: { deadline: '1s' } });
  cluster.holdsStops = true;
  await cluster.elapse(1900);
  const worker = must(cluster.workers.get('second'), 'the worker has joined');
  const errors = [{ name: 'NonRetryableError', message: 'moved', code: 'stepMoved' }];
  const result = { error: 'moved', errors, nonRetryable: true };
  const [attemptEpoch] = worker.attempts.keys();
  await cluster.report(worker, [{ taskId: id, epoch: attemptEpoch, state: 'failed', result }]);

  t.equal((await fleet.getTask(id)).state, 'pending');
});
