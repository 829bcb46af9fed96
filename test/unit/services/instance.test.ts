/** The worker's side of an instance, with an executor that the test controls. */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import t from '../../exact-tap.js';
import type { InstanceOptions } from '../../../src/model/service.js';
import { systemRandom } from '../../../src/random.js';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
} from '../../../src/worker/executors/executor.js';
import { AttemptOutput } from '../../../src/worker/executors/output.js';
import { NO_ATTEMPT_RESOURCES } from '../../../src/worker/resources/attempt-resources.js';
import { checkHttp } from '../../../src/worker/services/checks.js';
import { InstanceAttempt } from '../../../src/worker/services/instance.js';
import { PortPool } from '../../../src/worker/services/ports.js';
import { ManualClock } from '../../manual-clock.js';
import { assignment } from '../worker/helpers.js';

const OPTIONS: InstanceOptions = {
  service: 'api',
  version: 1,
  ports: [],
  healthCheck: null,
  healthyDeadline: 60_000,
  imageDigest: null,
  shutdownDelay: 10_000,
};

async function start() {
  const clock = new ManualClock();
  const seen: string[] = [];
  const executor: Executor = {
    start(_, hooks) {
      let end: (outcome: ExecutionOutcome) => void;
      const done = new Promise<ExecutionOutcome>((resolve) => {
        end = resolve;
      });
      hooks.onStarted?.();
      return {
        done,
        stop() {
          seen.push('signal');
          end(createOutcome('cancelled', {}));
        },
      };
    },
  };
  const attempt = new InstanceAttempt(
    {
      assignment: assignment(1),
      options: OPTIONS,
      executor,
      hooks: { progress() {}, output: new AttemptOutput(assignment(1), null) },
      resources: NO_ATTEMPT_RESOURCES,
      report: ({ health }) => void seen.push(health),
    },
    { clock, ports: new PortPool(systemRandom), getAddress: async () => '127.0.0.1' },
  );
  const elapse = (ms: number): Promise<void> => clock.advance(ms);
  await elapse(0);
  return { attempt, seen, elapse };
}

t.test('S6: a listed instance is signalled only after its delay', async (t) => {
  const { attempt, seen, elapse } = await start();
  await elapse(500);
  attempt.unlistAndStop('shutdown', 1000, 60_000);
  await elapse(9999);
  t.same(seen, ['healthy', 'stopping']);
  await elapse(1);
  t.same(seen, ['healthy', 'stopping', 'signal']);
});

t.test('a deadline shortens the delay, and a second stop does not extend it', async (t) => {
  const { attempt, seen, elapse } = await start();
  await elapse(500);
  attempt.unlistAndStop('cancelled', 1000, 3000);
  await elapse(2000);
  attempt.unlistAndStop('cancelled', 1000, 60_000);
  await elapse(1000);
  t.same(seen, ['healthy', 'signal']);
});

t.test('an instance that was never listed is signalled at once', async (t) => {
  const { attempt, seen, elapse } = await start();
  attempt.unlistAndStop('cancelled', 1000, 60_000);
  await elapse(500);
  t.same(seen, ['signal']);
});

t.test('S6: a port that was released is not the next one', async (t) => {
  const pool = new PortPool(systemRandom);
  const port = await pool.take();
  pool.release(port);
  t.not(await pool.take(), port);
});

const OK = 'HTTP/1.1 200 OK\r\n';
for (const [name, response, expected] of [
  ['an empty body', `${OK}content-length: 0\r\n\r\n`, null],
  ['a body without an end', `${OK}\r\n${'x'.repeat(100_000)}`, null],
  ['an error', 'HTTP/1.1 503 Busy\r\ncontent-length: 2\r\n\r\nno', 'GET /: status 503'],
  [
    'a switch of protocols',
    'HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n',
    'GET /: the connection ended without a response',
  ],
] as const)
  t.test(`an HTTP check ends after ${name}`, async (t) => {
    const server = createServer((socket) => {
      socket.on('error', () => {}).once('data', () => socket.write(response));
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.teardown(() => void server.close());
    const { port } = server.address() as AddressInfo;
    const { signal } = new AbortController();
    t.equal(await checkHttp({ host: '127.0.0.1', port }, '/', signal), expected);
  });
