/** A failed task has its errors in its result and in its last attempt, but stores them once. */
import { decodeTask, encodeTask } from '../../../../src/cluster/codec/task-record.ts';
import type { FullTask } from '../../../../src/model/task.ts';
import { withStatus } from '../../../../src/model/tasks/spec.ts';
import { RULES } from '../../../../src/model/versions.ts';
import { Cluster } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';

const errorsWith = (message: string) => [{ name: 'Error', message, code: null }];

/** The task `a` fails twice, each time with another error. */
function failTwice(version: number): Cluster {
  const cluster = new Cluster();
  for (const { state } of [cluster.leader, cluster.follower, cluster.restarted])
    state.version = { ...state.version, number: version };
  cluster.register('n1');
  cluster.submit('a', { maxAttempts: 2 });

  for (const message of ['first trouble', 'last trouble']) {
    cluster.wait(3_600_000).apply();
    cluster.place();
    cluster.report('a', 'failed', { error: 'failed', errors: errorsWith(message) });
  }
  return cluster;
}

function countStored({ follower }: Cluster, text: string): number {
  const packs = [...follower.records].filter(([key]) => key.startsWith('f/'));
  const lines = Buffer.concat(packs.map(([, value]) => value)).toString();
  return lines.split(text).length - 1;
}

t.test('the last errors are stored once, but only when the rule is in effect', async (t) => {
  const before = failTwice(RULES.sharedErrors - 1);
  const after = failTwice(RULES.sharedErrors);

  t.equal(countStored(before, 'last trouble'), 2, 'the previous release reads only this form');
  t.equal(countStored(after, 'last trouble'), 1);
  t.same(after.task('a'), before.task('a'));
  t.same(
    after.task('a').status.attempts.map(({ errors }) => errors),
    [errorsWith('first trouble'), errorsWith('last trouble')],
  );
});

t.test('a task whose result and last attempt differ keeps the errors of both', async (t) => {
  const failed = failTwice(RULES.sharedErrors).task('a') as FullTask;
  const { attempts } = failed.status;
  const variants = [
    withStatus(failed, { attempts: attempts.toReversed() }),
    withStatus(failed, { attempts: attempts.map((attempt) => ({ ...attempt, errors: [] })) }),
    withStatus(failed, { attempts: [] }),
    withStatus(failed, { result: null }),
  ];

  const mayShareErrors = true;
  for (const task of variants) {
    const line = Buffer.from(encodeTask(task, mayShareErrors));
    t.same(decodeTask(line, 0, line.length), task);
  }
});
