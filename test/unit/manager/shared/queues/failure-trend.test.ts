/**
 * `FailureTrend` decides whether a whole queue is failing, or only one of its groups, such as one
 * receiver of webhooks.
 *
 * `add` takes an outcome, a group and a time. `failedFirst` is the first failure of a task.
 * `isFailing` takes the number of retrying tasks, the time, and a reader of the recent figures. An
 * incident counts once it has ten failures and has lasted 30 s.
 */
import { FailureTrend } from '../../../../../src/manager/shared/queues/failure-trend.ts';
import type { Figures } from '../../../../../src/manager/shared/queues/figures.ts';
import t from '../../../../support/exact-tap.ts';

const nearlyAllFail = () => ({ failedAttempts: 30, succeededAttempts: 1 }) as Figures;
const repeat = (count: number, act: (index: number) => void): void => {
  for (let index = 0; index < count; index++) act(index);
};

t.test('a success of another receiver does not make one dead receiver an outage', async (t) => {
  const trend = new FailureTrend();
  trend.add('succeeded', 'healthy', 0);
  repeat(30, () => trend.add('failedFirst', 'dead', 1000));
  trend.add('succeeded', 'healthy', 2000);
  t.equal(trend.isFailing(30, 60_000, nearlyAllFail), false);

  trend.add('failedFirst', 'another', 3000);
  t.equal(trend.isFailing(30, 60_000, nearlyAllFail), true);
});

t.test('failures long after a recovery are a new incident', async (t) => {
  const trend = new FailureTrend();
  const day = 86_400_000;
  repeat(30, (index) => trend.add('failedFirst', `r${index}`, 1000));
  repeat(5, () => trend.add('succeeded', 'r0', 60_000));

  repeat(4, (index) => trend.add('failedFirst', `r${index}`, day));

  t.equal(trend.since, day);
  t.equal(trend.isFailing(4, day + 1000, nearlyAllFail), false);
});
