import { EndEstimate } from '../../../../../src/cli/lib/text/end-estimate.ts';
import { formatProgressLine } from '../../../../../src/cli/lib/text/progress-bar.ts';
import t from '../../../../support/exact-tap.ts';

t.test('the time in a queue and the work before attaching do not count', async (t) => {
  const estimate = new EndEstimate();
  t.equal(estimate.update(40, 100, false, 0), null);
  t.equal(estimate.update(40, 100, false, 600_000), null);
  t.equal(estimate.update(40, 100, true, 601_000), null);
  t.equal(estimate.update(50, 100, true, 610_000), 50_000);
  t.equal(estimate.update(100, 100, false, 660_000), null);
});

t.test('the estimate begins again after a retry', async (t) => {
  const estimate = new EndEstimate();
  estimate.update(90, 100, true, 0);
  t.equal(estimate.update(20, 100, true, 5000), null);
  t.equal(estimate.update(60, 100, true, 9000), 4000);
});

t.test('the bar shows the estimate', async (t) => {
  t.match(formatProgressLine('a', { done: 1, total: 4 }, 2000, null, 5500), /, about 6.0 s left$/);
});
