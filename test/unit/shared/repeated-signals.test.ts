import { createDuplicateCheck } from '../../../src/shared/repeated-signals.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';

t.test('a signal is a duplicate only within a second of the first signal', async (t) => {
  const clock = new ManualClock();
  const isDuplicate = createDuplicateCheck(clock);

  const verdicts = [5000, 5, 990, 10, 5].map((afterMs) => {
    clock.jump(afterMs);
    return isDuplicate();
  });

  t.same(verdicts, [false, true, true, false, false]);
});
