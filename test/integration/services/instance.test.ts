/**
 * The worker's side of an instance, with an executor that the test controls.
 *
 * A healthy instance is "listed": it gets traffic, so a stop waits for `shutdownDelay` before it
 * signals the process. Without a health check, an instance is healthy after 500 ms. An "adopted"
 * instance was already running when its worker started.
 */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import type { InstanceOptions, InstanceStatus, Port } from '../../../src/model/service.ts';
import type { Mount } from '../../../src/model/task.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  failure,
} from '../../../src/worker/executors/executor.ts';
import { AttemptOutput } from '../../../src/worker/executors/output.ts';
import { NO_ATTEMPT_RESOURCES } from '../../../src/worker/resources/attempt-resources.ts';
import { DirectoryLocks } from '../../../src/worker/resources/directory-locks.ts';
import { checkHttp } from '../../../src/worker/services/checks.ts';
import {
  InstanceAttempt,
  type InstanceHost,
  type InstanceLaunch,
} from '../../../src/worker/services/instance.ts';
import { chooseBindAddress, PortPool } from '../../../src/worker/services/ports.ts';
import t from '../../support/exact-tap.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { assignment } from '../../support/worker/helpers.ts';

const DIGEST = `sha256:${'a'.repeat(64)}`;
/** The arguments of a stop: the time between signal and kill, and a limit on `shutdownDelay`. */
const GRACE_MS = 1000;
const MAX_DELAY_MS = 60_000;

const OPTIONS: InstanceOptions = {
  service: 'api',
  version: 1,
  ports: [],
  healthCheck: null,
  healthyDeadline: 60_000,
  imageDigest: null,
  shutdownDelay: 10_000,
};

/**
 * A worker with a manual clock. `start` starts an instance, and returns an object through which the
 * test watches and controls the instance's process.
 */
function createWorker() {
  const clock = new ManualClock();
  const host: InstanceHost = {
    clock,
    ports: new PortPool(systemRandom),
    directories: new DirectoryLocks(),
    instances: new Set(),
    getAddress: async () => '127.0.0.1',
    getBindAddress: async (address) => address,
  };
  const elapse = (ms: number): Promise<void> => clock.advance(ms);

  const start = async (changes: Partial<Assignment> = {}, launch: Partial<InstanceLaunch> = {}) => {
    const ownAssignment = { ...assignment(1), instance: OPTIONS, ...changes };
    const instance = {
      /** Each health that was reported, and `signal` for each signal that the process got. */
      seen: [] as string[],
      last: null as InstanceStatus | null,
      /** The assignments of its runs. */
      runs: [] as Assignment[],
      /** Whether the command of the health check succeeds. */
      isPassing: true,
      exit: (_: ExecutionOutcome): void => {},
      onSignal: (_graceMs: number): void => instance.exit(createOutcome('cancelled', {})),
      /** Acts as if the managers had accepted the last report. */
      accept: (): void => {},
      /** Set while a container outlives its kill. It resolves when that container is gone. */
      leftover: null as Promise<void> | null,
    };

    const executor: Executor = {
      start(started, hooks) {
        instance.runs.push(started);
        const done = new Promise<ExecutionOutcome>((resolve) => {
          instance.exit = resolve;
        });
        hooks.onStarted?.({
          address: null,
          exec: async () => ({ error: instance.isPassing ? null : 'failed', output: '' }),
          imageDigest: DIGEST,
          healthCheck: null,
        });
        return {
          done,
          leftover: () => instance.leftover,
          stop(_reason, graceMs) {
            instance.seen.push('signal');
            instance.onSignal(graceMs);
          },
        };
      },
    };

    const attempt = new InstanceAttempt(
      {
        assignment: ownAssignment,
        options: ownAssignment.instance,
        executor,
        hooks: { progress() {}, output: new AttemptOutput(ownAssignment, null) },
        resources: NO_ATTEMPT_RESOURCES,
        ranMs: 0,
        report(status, onAccepted = () => {}) {
          instance.seen.push(status.health);
          instance.last = status;
          instance.accept = onAccepted;
        },
        ...launch,
      },
      host,
    );
    await elapse(0);
    return Object.assign(instance, { attempt });
  };

  return { start, elapse };
}

for (const reason of ['shutdown', 'superseded'] as const)
  t.test(`a listed instance is signalled only after its delay (${reason})`, async (t) => {
    const { start, elapse } = createWorker();
    const { attempt, seen } = await start();
    await elapse(500);

    attempt.unlistAndStop(reason, GRACE_MS, MAX_DELAY_MS);
    await elapse(OPTIONS.shutdownDelay - 1);
    t.same(seen, ['starting', 'healthy', 'stopping']);

    await elapse(1);
    t.same(seen, ['starting', 'healthy', 'stopping', 'signal']);
  });

t.test('a deadline shortens the delay, and a second stop does not extend it', async (t) => {
  const { start, elapse } = createWorker();
  const { attempt, seen } = await start();
  await elapse(500);

  attempt.unlistAndStop('cancelled', GRACE_MS, 3000);
  await elapse(2000);

  attempt.unlistAndStop('cancelled', GRACE_MS, MAX_DELAY_MS);
  await elapse(1000);
  t.same(seen, ['starting', 'healthy', 'signal']);
});

t.test('an instance that was never listed is signalled at once', async (t) => {
  const { start, elapse } = createWorker();
  const { attempt, seen } = await start();
  attempt.unlistAndStop('cancelled', GRACE_MS, MAX_DELAY_MS);
  await elapse(500);
  t.same(seen, ['starting', 'signal']);
});

t.test('without managers an instance is restarted in place, with backoff', async (t) => {
  const { start, elapse } = createWorker();
  const instance = await start();

  // No report is accepted, as if the managers were away. A long run resets the backoff.
  for (const [ranMs, backoffMs] of [
    [500, 1000],
    [500, 2000],
    [500, 4000],
    [120_000, 1000],
  ] as const) {
    const { length } = instance.runs;
    await elapse(ranMs);
    instance.exit(failure('exit code 3'));
    await elapse(backoffMs - 1);
    t.match(instance.last, { health: 'restarting', message: 'exit code 3' });
    await elapse(1);
    t.match(instance.last, { health: 'starting', restarts: length });
  }
  t.equal(instance.runs.at(-1)?.instance?.imageDigest, DIGEST, 'it keeps its image');

  instance.exit(failure('the last'));
  await elapse(0);
  instance.accept();
  t.equal((await instance.attempt.done).result.error, 'the last', 'the managers take over');

  await elapse(60_000);
  t.equal(instance.runs.length, 5, 'the first run and four restarts');
});

t.test('an instance that is exclusive, or was told to stop, is not restarted', async (t) => {
  const { start, elapse } = createWorker();
  const exclusive = await start({ leaseDuration: 10_000 });
  const stoppedBeforeExit = await start();
  const stoppedInBackoff = await start();
  const instances = [exclusive, stoppedBeforeExit, stoppedInBackoff];
  await elapse(500);

  stoppedBeforeExit.attempt.unlistAndStop('cancelled', GRACE_MS, MAX_DELAY_MS);
  for (const { exit } of instances) exit(failure('exit code 3'));
  await elapse(500);
  stoppedInBackoff.attempt.unlistAndStop('cancelled', GRACE_MS, MAX_DELAY_MS);
  await elapse(60_000);

  for (const { attempt, runs } of instances)
    t.same([(await attempt.done).result.error, runs.length], ['exit code 3', 1]);
});

t.test('an adopted instance reports only the verdicts of its checks', async (t) => {
  const timing = { interval: 1000, timeout: 1000, failureThreshold: 3 };
  const instance = {
    ...OPTIONS,
    healthCheck: { ...timing, type: 'command', argv: ['x'] },
  } as const;
  const ports = [{ name: 'http', port: 80, hostPort: 20_001, bindAddress: '10.0.0.1' }];
  const resources = {
    ...NO_ATTEMPT_RESOURCES,
    instance: { service: 'api', stopTimeout: 0, address: '10.0.0.1', ports },
  };

  const { start, elapse } = createWorker();
  const adopted = await start({ instance }, { resources, ranMs: 3_600_000 });
  t.match(adopted.last, { health: 'healthy', host: '10.0.0.1', ports: { http: 20_001 } });

  adopted.isPassing = false;
  await elapse(3000);
  adopted.isPassing = true;
  await elapse(1000);
  t.same(adopted.seen, ['healthy', 'unhealthy', 'healthy']);
});

const mounting = (source: string, more: Partial<Mount> = {}): Partial<Assignment> => ({
  run: {
    type: 'container',
    image: 'db',
    mounts: [{ source, target: '/d', readOnly: false, ...more }],
  },
});

t.test('one instance at a time writes to a directory', async (t) => {
  const shared = { shared: true };
  for (const [first, second, waits] of [
    [mounting('/srv/db'), mounting('/srv/db/'), true],
    [mounting('/srv/db'), mounting('/srv/db/wal'), true],
    [mounting('/srv/db'), mounting('/srv/other/../.'), true],
    [mounting('/srv/db'), mounting('/srv/db', shared), true],
    [mounting('/srv/db', shared), mounting('/srv/db'), true],
    [mounting('/srv/db', shared), mounting('/srv/db', shared), false],
    [mounting('/srv/db'), mounting('/srv/db', { readOnly: true }), false],
    [mounting('/srv/db'), mounting('/srv/db2'), false],
  ] as const) {
    const { start } = createWorker();
    await start(first);
    t.same((await start(second)).seen, [waits ? 'waiting' : 'starting'], JSON.stringify(second));
  }
});

t.test('a directory stays locked between restarts, and while a container survives', async (t) => {
  const { start, elapse } = createWorker();
  const first = await start({ ...mounting('/srv/db'), taskId: 'db:1' });
  const [stopped, second, third] = [
    await start(mounting('/srv')),
    await start(mounting('/srv')),
    await start(mounting('/srv')),
  ];
  t.equal(second.last?.message, 'it waits for db:1, which writes to /srv/db');

  stopped.attempt.unlistAndStop('cancelled', GRACE_MS, MAX_DELAY_MS);
  t.equal((await stopped.attempt.done).result.error, 'cancelled before it was started');
  const countRuns = (): number[] => [first, stopped, second, third].map(({ runs }) => runs.length);

  // The first instance restarts in place, and keeps its lock.
  first.exit(failure('exit code 3'));
  await elapse(1000);
  t.same(countRuns(), [2, 0, 0, 0]);

  // It is then stopped, but its container survives. Only its removal lets the next instance start.
  let removeContainer = (): void => {};
  first.leftover = new Promise((resolve) => {
    removeContainer = resolve;
  });
  first.attempt.stop('superseded', 0);
  await elapse(60_000);
  t.same(countRuns(), [2, 0, 0, 0]);

  removeContainer();
  await elapse(0);
  t.same(countRuns(), [2, 0, 1, 0]);
});

t.test('ports come from the range', async (t) => {
  const port = await freePort();
  const pool = new PortPool(systemRandom, [port, port]);
  t.equal(await pool.take(), port);
  await t.rejects(pool.take(), { message: /--port-range/ });
});

t.test('a port that was just released is not handed out next', async (t) => {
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
    t.equal(await checkHttp({ host: '127.0.0.1', port }, { path: '/' }, signal), expected);
  });

t.test('an instance that was healthy has ten minutes after a restart in place', async (t) => {
  const { start, elapse } = createWorker();
  const timing = { interval: 5000, timeout: 1000, failureThreshold: 3 };
  const healthCheck = { type: 'command', argv: ['check'], ...timing } as const;
  const instance = await start({ instance: { ...OPTIONS, healthCheck } });

  instance.isPassing = false;
  instance.exit(failure('exit code 3'));
  await elapse(590_000);
  t.match(instance.last, { health: 'starting', restarts: 1 });

  await elapse(20_000);
  t.match(instance.last, { health: 'unhealthy' });
});

/**
 * Starts a healthy instance of each service in `graph`, which maps a service to its `dependsOn`.
 * `signals` records the service and the grace period of each signal, such as `db 30000`.
 */
async function startServices(graph: Record<string, string[]>) {
  const { start, elapse } = createWorker();
  const instances = new Map<string, Awaited<ReturnType<typeof start>>>();
  const signals: string[] = [];
  for (const [service, dependsOn] of Object.entries(graph)) {
    const instance = { ...OPTIONS, service, dependsOn, shutdownDelay: 0 };
    const started = await start({ instance, stopTimeout: 30_000 });
    started.onSignal = (graceMs) => void signals.push(`${service} ${graceMs}`);
    instances.set(service, started);
  }
  await elapse(500);

  const stop = (...names: string[]) => {
    for (const name of names) instances.get(name)?.attempt.unlistAndStop('shutdown', 30_000, 0);
    return elapse(1);
  };
  const end = (name: string) => {
    instances.get(name)?.exit(createOutcome('cancelled', {}));
    return elapse(1);
  };
  return { signals, stop, end, elapse };
}

t.test('dependents stop first, and each instance has its whole stopTimeout', async (t) => {
  const { signals, stop, end, elapse } = await startServices({
    db: [],
    api: ['db'],
    web: ['api'],
    other: [],
  });

  await stop('db', 'api', 'web', 'other');
  await elapse(29_000);
  t.same(signals.splice(0), ['web 30000', 'other 30000']);

  await end('web');
  await elapse(29_000);
  t.same(signals.splice(0), ['api 30000']);

  await end('api');
  t.same(signals, ['db 30000']);
});

t.test('a dependent that keeps running is neither stopped nor waited for', async (t) => {
  const { signals, stop } = await startServices({ db: [], api: ['db'] });
  await stop('db');
  t.same(signals, ['db 30000']);
});

t.test('the wait for dependents ends if one cannot be killed, or in a cycle', async (t) => {
  const { signals, stop, elapse } = await startServices({
    db: [],
    api: ['db'],
    a: ['b'],
    b: ['a'],
  });

  await stop('db', 'api', 'a', 'b');
  await elapse(30_000);
  t.same(signals.splice(0), ['api 30000', 'db 30000']);

  await elapse(30_000);
  t.same(signals, ['a 30000', 'b 30000']);
});

t.test("a port opens where it asks, within the worker's bind address", async (t) => {
  const choose = (bind: Port['bind'], advertised: string, bindAddress?: string) =>
    chooseBindAddress({ name: 'sql', ...(bind && { bind }) }, advertised, {
      managers: [],
      ...(bindAddress && { bindAddress }),
    });
  const foreign = '203.0.113.9';

  t.equal(await choose(undefined, foreign), foreign);
  t.equal(await choose(undefined, foreign, '0.0.0.0'), '0.0.0.0');
  t.equal(await choose('loopback', foreign, '0.0.0.0'), '127.0.0.1');
  t.equal(await choose('advertised', '127.0.0.1', '0.0.0.0'), '127.0.0.1');
  t.equal(await choose('advertised', foreign, '127.0.0.1'), '127.0.0.1');
  t.equal(await choose('advertised', foreign, '10.0.0.1'), '10.0.0.1', 'behind NAT');
  await t.rejects(choose('advertised', foreign, '::'), /is not one of this machine/);
});

t.test('a starting instance reports why its check fails, but not each new output', async (t) => {
  const { start, elapse } = createWorker();
  const healthCheck = {
    type: 'command',
    argv: ['check'],
    interval: 500,
    timeout: 1000,
    failureThreshold: 2,
  } as const;
  let output = 'no database';
  const reports: InstanceStatus[] = [];
  const instance = await start(
    { instance: { ...OPTIONS, healthCheck } },
    {
      report: (status) => void reports.push(status),
      executor: {
        start(_, hooks) {
          const exec = async () => ({ error: 'failed', output });
          hooks.onStarted?.({ address: null, exec, imageDigest: DIGEST, healthCheck: null });
          return { done: new Promise(() => {}), stop() {} };
        },
      },
    },
  );
  const listMessages = () => reports.map(({ health, message }) => `${health} ${message}`);

  await elapse(1000);
  output = 'no cache';
  await elapse(1000);
  t.same(listMessages(), ['starting null', 'starting check: failed: no database']);

  await elapse(30_000);
  t.same(listMessages().slice(2), ['starting check: failed: no cache']);
  instance.attempt.detach();
});
