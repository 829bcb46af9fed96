import { silentLogger } from '../../../../src/shared/logger.ts';
import { LogStore } from '../../../../src/worker/tasks/log-store.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';

t.test('a log is kept for its retention time, even if the wall clock jumps', async (t) => {
  const folder = t.testdir();
  for (const byMs of [86_400_000, -86_400_000]) {
    const clock = new ManualClock();
    const logs = new LogStore({
      directory: folder,
      maxBytes: 1 << 20,
      clock,
      logger: silentLogger,
    });
    logs.open({ taskId: 'a', epoch: 1, logRetention: 600_000 } as never).end();
    logs.markFinished(1, 'inResult');

    clock.wallOffsetMs += byMs;
    await clock.advance(590_000);
    t.not(logs.find('a', 1), null);

    // Expired logs are deleted once a minute.
    await clock.advance(70_000);
    t.equal(logs.find('a', 1), null);
    logs.close();
  }
});
