/**
 * Large inputs and results. Each operation runs on a leader, a follower and a replica that
 * restarts. They must read the same inputs, and the restart checks that no record is lost or left
 * behind.
 *
 * A *payload* is such a value in a record of its own, whose key begins with i/. A purge removes the
 * finished tasks up to the number `upTo`, in the order of finishing.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned.
 */

import { toStoredPayload, toTemplateInput } from '../../../../../src/cluster/codec/payload.ts';
import { payloadKey } from '../../../../../src/cluster/codec/records.ts';
import { decodeBatch, encodeBatch } from '../../../../../src/cluster/commands/command-batch.ts';
import { sameInput, specFromRequest } from '../../../../../src/cluster/commands/tasks/spec.ts';
import { taskView } from '../../../../../src/cluster/queries/views.ts';
import { takeChanges } from '../../../../../src/cluster/state/dirty-set.ts';
import { stateBytes } from '../../../../../src/cluster/state/usage.ts';
import { salvageState } from '../../../../../src/manager/bootstrap/salvage-state.ts';
import { withLinks } from '../../../../../src/manager/tasks/dependencies.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { epoch, nodeId, scheduleId, session, taskId } from '../../../../../src/model/ids.ts';
import { NO_RESULT } from '../../../../../src/model/task.ts';
import type { EncodedPayload } from '../../../../../src/model/tasks/payload.ts';
import { encodeValue } from '../../../../../src/shared/payload.ts';
import { decodeToValues } from '../../../../../src/shared/payload-holders.ts';
import { BLANK_SPEC, Cluster, handler, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const large = (seed: string, length = 5000) => ({
  run: { ...handler, input: { a: 1, text: ''.padEnd(length, `${seed}\t語\0`) } },
});

function viewOf(cluster: Cluster, id: string) {
  const view = taskView(cluster.task(id), cluster.leader.readPayload);
  decodeToValues(view);
  return view;
}

const runOf = (cluster: Cluster, id: string) => viewOf(cluster, id).run;
const toPayload = (value: unknown) => toStoredPayload(encodeValue(value) as EncodedPayload);
const cancel = (cluster: Cluster, id: string) =>
  cluster.one({ type: 'cancel', taskId: taskId(id), reason: '' }, 'ok');
const countStoredPayloads = (cluster: Cluster): number =>
  [...cluster.restarted.records.keys()].filter((key) => key.startsWith('i/')).length;

t.test('a payload is written once, whatever happens to its task, until it is purged', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', { ...large('a', 100_000), maxAttempts: 1 });
  t.ok(stateBytes(cluster.state) < 5000, 'memory holds a reference');

  cluster.leader.restart();
  t.equal(cluster.state.payloads.unflushedBytes, 0);

  cluster.one({ type: 'updateTask', taskId: taskId('a'), priority: 1 }, 'ok');
  cluster.place();
  cluster.report('a', 'failed');
  t.equal(cluster.state.usage.payloadBytes, 0, 'finished tasks do not count');

  cluster.one({ type: 'retry', taskId: taskId('a') }, 'ok');
  cluster.wait(1e6).one({ type: 'purge', upTo: 1 }, 'ok');
  t.same(runOf(cluster, 'a'), large('a', 100_000).run, 'it outlives the slot of its first run');

  cluster.place();
  cluster.report('a', 'succeeded');
  t.ok(takeChanges(cluster.state).changes.every(({ key }) => !key.startsWith('i/')));
  t.equal(countStoredPayloads(cluster), 1);

  cluster.one({ type: 'purge', upTo: 2 }, 'ok');
  t.equal(countStoredPayloads(cluster), 0);
});

t.test('inputs of all sizes are read back', async (t) => {
  const cluster = new Cluster();
  // These sizes lie on both sides of the limit above which an input gets its own record.
  const run = (n: number) => ({ ...handler, input: 'x'.repeat(2030 + n) });
  cluster.apply(...Array.from({ length: 40 }, (_, n) => submit(`t${n}`, { run: run(n) })));

  for (let n = 0; n < 40; n++) t.same(runOf(cluster, `t${n}`), run(n));
  // With its two quotes, an input exceeds 2048 bytes from n = 17 on.
  t.equal(countStoredPayloads(cluster), 23);
});

t.test('a repeated submit is compared as bytes, and stores nothing', async (t) => {
  const cluster = new Cluster();
  cluster.submit('a', large('a'));

  const { text } = large('a').run.input;
  const reordered = submit('a', { run: { ...handler, input: { text, a: 1 } } });
  t.match(cluster.one(reordered, 'taskConflict'), {
    otherInputAt: cluster.task('a').submitted.revision,
  });
  cluster.one(submit('a', large('b')), 'taskConflict');
  cluster.one(submit('a'), 'taskConflict');

  cancel(cluster, 'a');
  cluster.one(submit('a', large('a')), 'existing');
  t.equal(countStoredPayloads(cluster), 1);

  cluster.one({ type: 'deleteTask', taskId: taskId('a'), retryWindowMs: 1000 }, 'ok');
  t.equal(countStoredPayloads(cluster), 0);
  cluster.one(submit('a', large('a')), 'existing');
  cluster.one(submit('a', large('b')), 'taskConflict');
});

t.test('a task that takes the place of another keeps its own input', async (t) => {
  const cluster = new Cluster();
  const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'coalesce' } as const;
  cluster.submit('a', { ...large('a'), unique });
  cluster.submit('b', { ...large('b'), unique });
  cluster.one(
    submit('c', { ...large('c'), unique: { ...unique, onConflict: 'ignore' } }),
    'existing',
  );
  t.same(runOf(cluster, 'a'), large('a').run);

  cluster.one({ type: 'purge', upTo: 1 }, 'ok');
  t.same(runOf(cluster, 'b'), large('b').run);
  t.equal(countStoredPayloads(cluster), 1);
});

t.test('each run of a schedule has its own payload, which outlives the schedule', async (t) => {
  const cluster = new Cluster();
  const id = scheduleId('s');
  const payload = toPayload(large('s', 50_000).run.input);
  const schedule = {
    id,
    trigger: { type: 'every', everyMs: 1000 },
    overlap: 'allow',
    catchUp: 'all',
    task: {
      ...BLANK_SPEC,
      run: { type: 'handler', name: 'work' },
      input: toTemplateInput(payload),
    },
  } as const;
  cluster.one({ type: 'upsertSchedule', schedule, dueAt: cluster.at }, 'ok');

  const trigger = (run: string) => ({ type: 'triggerSchedule', id, taskId: taskId(run) }) as const;
  cluster.one(trigger('a'), 'scheduleRun');
  cluster.one(trigger('b'), 'scheduleRun');

  cancel(cluster, 'a');
  cluster.one({ type: 'deleteTask', taskId: taskId('a'), retryWindowMs: 1000 }, 'ok');
  cluster.one(trigger('a'), 'existing');

  cluster.one({ type: 'updateSettings', settings: { maxPayloadStorageBytes: 1 } }, 'ok');
  cluster.one(trigger('c'), 'stateFull');

  cluster.one({ type: 'removeSchedule', id }, 'ok');
  t.same(runOf(cluster, 'b'), large('s', 50_000).run);
  t.equal(countStoredPayloads(cluster), 1);
});

t.test('payloads have a limit of their own, which holds back no small task', async (t) => {
  const cluster = new Cluster();
  cluster.submit('a', large('a'));
  const limitBytes = toPayload(large('a').run.input).storedBytes + 10;
  cluster.one({ type: 'updateSettings', settings: { maxPayloadStorageBytes: limitBytes } }, 'ok');

  t.match(cluster.one(submit('b', large('b')), 'stateFull'), { of: 'payloads', limitBytes });
  cluster.submit('small');

  cancel(cluster, 'a');
  cluster.submit('b', large('b'));
  cluster.one({ type: 'retry', taskId: taskId('a') }, 'stateFull');
  t.equal(countStoredPayloads(cluster), 2);
});

t.test('a damaged, swapped or missing record is never taken for the input', async (t) => {
  const cluster = new Cluster();
  cluster.submit('a', large('a'));
  cluster.submit('b', large('b'));
  cluster.leader.restart();

  const { records } = cluster.leader;
  const intact = records.get(payloadKey(1)) as Uint8Array;
  for (let at = 0; at < intact.length - 1; at++) {
    records.set(payloadKey(1), intact.with(at, (intact[at] as number) ^ 0xff));
    t.throws(() => runOf(cluster, 'a'), { code: 'damaged' });
  }

  records.set(payloadKey(1), records.get(payloadKey(2)) as Uint8Array);
  t.throws(() => runOf(cluster, 'a'), { code: 'damaged' });

  records.delete(payloadKey(1));
  t.throws(() => runOf(cluster, 'a'), /record i\/\w+ .* is missing.*--salvage-to/);
});

t.test('a salvage notices a missing payload although all files are intact', async (t) => {
  const cluster = new Cluster();
  for (const id of ['a', 'b']) cluster.submit(id, large(id));
  cluster.leader.restart();
  const { records } = cluster.leader;
  const salvage = () =>
    salvageState({
      identity: null,
      records: new Map([...records].map(([key, value]) => [key, () => value])),
      head: null,
      batches: [],
      entries: new Map(),
      lastIndex: cluster.state.revision,
      hasUnknownEnd: false,
      term: 1,
      hasLostRecords: () => false,
      findings: [],
    });
  t.equal((await salvage()).isComplete, true);

  records.delete(payloadKey(1));
  const { isComplete, losses, hasRevokedTokens, state } = await salvage();
  t.same(losses, [{ id: 'a', isFailed: true, reason: 'its input is unreadable' }]);
  t.same([isComplete, hasRevokedTokens, state.tasks.has(taskId('b'))], [false, false, true]);
});

t.test('a batch whose payloads are cut off or too many is rejected', async (t) => {
  const result = { ...NO_RESULT, payload: toPayload(Buffer.from('result')) };
  const items = [{ taskId: taskId('r'), epoch: epoch(1), state: 'succeeded', result }] as const;
  const report: Command = { type: 'report', nodeId: nodeId('n'), session: session(1), items };
  const commands = [submit('a', large('a')), submit('small'), report, submit('b', large('b'))];
  const bytes = encodeBatch({ at: 1, commands });
  t.same(decodeBatch(bytes).commands, commands);

  for (let length = 1; length < bytes.length; length++)
    t.throws(() => decodeBatch(bytes.subarray(0, length)), { code: 'damaged' });
  t.throws(() => decodeBatch(Buffer.concat([bytes, Buffer.of(1)])), { code: 'damaged' });
});

t.test('a large result has a record until its task is retried or purged', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', { maxAttempts: 2, backoff: { delay: 0 } });
  const endAndCountPayloads = (state: 'failed' | 'succeeded', value: unknown): number => {
    cluster.wait(1000).place();
    cluster.report('a', state, { payload: toPayload(value) });
    return countStoredPayloads(cluster);
  };

  t.equal(
    endAndCountPayloads('failed', large('1')),
    0,
    'the result of an attempt that is repeated is not kept',
  );
  t.equal(endAndCountPayloads('failed', large('2')), 1);
  t.same(viewOf(cluster, 'a').result?.value, large('2'));

  cluster.one({ type: 'retry', taskId: taskId('a') }, 'ok');
  t.equal(countStoredPayloads(cluster), 0);

  // Binary data always gets a record, even if it is empty.
  t.equal(endAndCountPayloads('succeeded', new Uint8Array()), 1);
  cluster.leader.restart();
  t.same(viewOf(cluster, 'a').result?.value, Buffer.alloc(0));

  cluster.wait(1e6).one({ type: 'purge', upTo: 2 }, 'ok');
  t.equal(countStoredPayloads(cluster), 0);
});

t.test(
  'a payload of another size is not read for a comparison, whatever its checksum',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a', large('a'));
    const stored = toPayload(large('a').run.input);
    cluster.leader.restart();

    const forged = { ...toPayload(Uint8Array.of(1)), checksum: stored.checksum };
    const context = { state: cluster.state, lookup: () => t.fail('the record is read') } as never;
    t.equal(sameInput(context, cluster.task('a').input, forged), false);
  },
);

t.test('the result of a purged task is freed once no dependent needs it', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a');
  const submitDependent = (id: string) => {
    const request = { run: handler, dependsOn: ['a'] };
    const task = withLinks(specFromRequest(request, taskId(id)), request, null);
    return cluster.apply({ type: 'submit', task })[0]?.code;
  };

  t.equal(submitDependent('b'), 'submitted');
  cluster.place();
  cluster.report('a', 'succeeded', { payload: toPayload(large('a')) });

  const purgeAndCountPayloads = (): number => {
    cluster.one({ type: 'purge', upTo: cluster.state.finishedSeq, retryWindowMs: 60_000 }, 'ok');
    return countStoredPayloads(cluster);
  };
  t.same([purgeAndCountPayloads(), purgeAndCountPayloads()], [1, 1]);

  cancel(cluster, 'b');
  t.equal(purgeAndCountPayloads(), 0);
  cluster.one(submit('a'), 'existing');
  t.equal(submitDependent('c'), 'dependencyNotFound', 'it would get no result');
});
