import { readdirSync } from 'node:fs';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { LogStore } from '../../../../src/worker/tasks/log-store.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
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

const DAY_MS = 86_400_000;

function openStore(t: Test, directory: string) {
  const clock = new ManualClock();
  clock.wallOffsetMs += Date.now() - clock.wallMs();
  const logs = new LogStore({ directory, maxBytes: 1 << 20, clock, logger: silentLogger });
  t.teardown(() => logs.close());

  const write = (epoch: number, how: 'truncated' | 'unsuccessful', logRetention = 0): void => {
    const log = logs.open({ taskId: 'a', epoch, logRetention } as never);
    log.append('stdout', Buffer.alloc(300_000));
    log.end();
    logs.markFinished(epoch, how);
  };
  return { logs, clock, write, listEpochs: () => logs.list().map(({ epoch }) => epoch) };
}

t.test('the log of a success is kept for seven days, unless its task says otherwise', async (t) => {
  const directory = t.testdir();
  const first = openStore(t, directory);
  first.write(1, 'truncated');
  first.write(2, 'truncated', 10_000);
  first.write(3, 'unsuccessful');
  await first.clock.advance(180_000);
  t.same(first.listEpochs(), [1, 3]);

  const restarted = openStore(t, directory);
  await restarted.clock.advance(6.9 * DAY_MS);
  t.same(restarted.listEpochs(), [1]);
  await restarted.clock.advance(0.2 * DAY_MS);
  t.same(readdirSync(directory), []);
});

t.test('the logs of successes go first when room is short', async (t) => {
  const { write, listEpochs } = openStore(t, t.testdir());
  write(1, 'unsuccessful');
  for (const epoch of [2, 3, 4, 5]) write(epoch, 'truncated');
  t.same(listEpochs(), [1, 4, 5]);

  write(6, 'truncated', DAY_MS);
  write(7, 'unsuccessful');
  t.same(listEpochs(), [1, 6, 7]);
});

t.test('a service that fills the store leaves the reader of a success a minute', async (t) => {
  for (const logRetention of [0, DAY_MS]) {
    const { logs, clock, listEpochs } = openStore(t, t.testdir());
    const service = logs.open({ taskId: 'service', epoch: 1, logRetention } as never);
    const fillStore = (): void => {
      for (let count = 0; count < 110; count++) service.append('stdout', Buffer.alloc(10_000));
    };
    fillStore();

    const job = logs.open({ taskId: 'job', epoch: 2, logRetention: 0 } as never);
    job.append('stdout', Buffer.alloc(100_000));
    job.end();
    logs.markFinished(2, 'truncated');
    fillStore();
    t.same(listEpochs(), [1, 2]);

    await clock.advance(60_000);
    fillStore();
    t.same(listEpochs(), [1]);
    service.end();
  }
});

t.test('the oldest success goes first after a restart too', async (t) => {
  const directory = t.testdir();
  const first = openStore(t, directory);
  for (const epoch of [9, 10, 11]) first.write(epoch, 'truncated');

  const restarted = openStore(t, directory);
  restarted.write(12, 'truncated');
  t.same(restarted.listEpochs(), [10, 11, 12]);
});
