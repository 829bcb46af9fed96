/**
 * When a worker runs health checks. It aligns network checks to shared rounds, so that the checks
 * of many instances run together. The connections are real, and the test moves the clock.
 */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { watchHealth } from '../../../src/worker/services/health.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';

/** Returns the times of the first four checks of an instance that the worker adopts at `startMs`. */
async function listCheckTimes(type: 'tcp' | 'command', port: number, startMs: number) {
  const clock = new ManualClock();
  clock.set(startMs);
  const ending = new AbortController();
  const times: number[] = [];
  const timing = { interval: 5000, timeout: 2000, failureThreshold: 1 };
  /**
   * Records the time of the check that has just reported, and moves the clock to the next timer.
   */
  const advance = async (): Promise<void> => {
    times.push(clock.nowMs());
    if (times.length === 4) return ending.abort();
    await nextTurn();
    await clock.step();
  };

  await watchHealth({
    options: {
      service: 'api',
      version: 1,
      ports: [],
      healthCheck: type === 'tcp' ? { ...timing, type, port } : { ...timing, type, argv: ['true'] },
      healthyDeadline: 60_000,
      imageDigest: null,
      shutdownDelay: 0,
    },
    imageCheck: null,
    ranMs: 3_600_000,
    isPublished: false,
    clock,
    signal: ending.signal,
    runCommand: async () => ({ error: null, output: '' }),
    getEndpoint: () => ({ host: '127.0.0.1', port }),
    report: () => void advance(),
  });
  return times;
}

t.test('only network checks that pass are moved, and never to a later time', async (t) => {
  const server = createServer((socket) => socket.on('error', () => {}));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;

  // An interval of 5 s has five rounds, so TCP checks that pass move back to a whole second.
  for (const startMs of [12_000, 12_300, 12_999])
    t.same(await listCheckTimes('tcp', port, startMs), [startMs, 17_000, 22_000, 27_000]);

  // Commands keep their exact interval.
  const unmoved = [12_300, 17_300, 22_300, 27_300];
  t.same(await listCheckTimes('command', port, 12_300), unmoved);

  // So do TCP checks that fail.
  await once(server.close(), 'close');
  t.same(await listCheckTimes('tcp', port, 12_300), unmoved);
});
