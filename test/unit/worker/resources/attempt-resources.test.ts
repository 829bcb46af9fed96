/**
 * The exclusive devices and the secrets that an attempt is given.
 *
 * `started` starts the worker n1 in a fake cluster. `cluster.assign` gives the worker an attempt
 * and returns its epoch, the number that identifies it. `cluster.ends` lists the reported outcomes.
 * The handler `hold` runs until it is finished or aborted, and `deaf` ignores an abort. Each
 * attempt of `hold` or `deaf` adds a *gate* to `gates` when it starts, through which the test can
 * inspect and finish it.
 */
import { chmodSync, mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as fc from 'fast-check';
import type { EncodedPayload } from '../../../../src/model/tasks/payload.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import type { Logger } from '../../../../src/shared/logger.ts';
import { encodeValue } from '../../../../src/shared/payload.ts';
import { createOutcome } from '../../../../src/worker/executors/executor.ts';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.ts';
import { toEnvironment } from '../../../../src/worker/resources/attempt-resources.ts';
import { Devices } from '../../../../src/worker/resources/devices.ts';
import {
  findGpus,
  parseGpuList,
  resolveGpuIds,
  toGpuVariables,
} from '../../../../src/worker/resources/gpus.ts';
import { Secrets } from '../../../../src/worker/resources/secrets.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';
import { containing } from '../../../support/pattern.ts';
import { handler, started } from '../../../support/worker/helpers.ts';
import { folder } from '../../../support/worker/programs.ts';

const GPUS = { gpu: ['0', '1', '2', '3'] };

t.test(
  'devices are allocated all or nothing, lowest first, and those of hung attempts are not offered',
  async (t) => {
    const devices = new Devices({ ...GPUS, fpga: ['x'] });
    t.same(devices.allocate({ gpu: 2, fpga: 1 }), { gpu: ['0', '1'], fpga: ['x'] });
    t.equal(devices.allocate({ gpu: 1, fpga: 1 }), null);
    t.same(
      devices.allocate({ gpu: 2 }),
      { gpu: ['2', '3'] },
      'a failed allocation takes no device',
    );
    t.equal(devices.allocate({ gpu: 1 }), null);
    t.equal(devices.allocate({ tpu: 1 }), null);

    devices.mark({ gpu: ['1', '3'] }, 'free');
    devices.mark({ gpu: ['2'] }, 'stuck');
    t.same(devices.allocatable, { gpu: ['0', '1', '3'], fpga: ['x'] });
    t.same(
      [
        devices.canSatisfy({ gpu: 3 }),
        devices.canSatisfy({ gpu: 4 }),
        devices.canSatisfy({ tpu: 1 }),
      ],
      [true, false, false],
    );
    t.same(devices.allocate({ gpu: 1 }), { gpu: ['1'] });
  },
);

t.test('devices and secrets become environment variables of a program', async (t) => {
  t.same(
    toEnvironment({
      devices: { gpu: ['0', 'GPU-5c'], 'usb-stick': ['/dev/sdb'] },
      secrets: { DB_PASSWORD: 'hunter2' },
    }),
    {
      DB_PASSWORD: 'hunter2',
      QUORATE_DEVICE_GPU: '0,GPU-5c',
      QUORATE_DEVICE_USB_STICK: '/dev/sdb',
      CUDA_VISIBLE_DEVICES: '0,GPU-5c',
    },
  );
  t.same(toEnvironment({ devices: {}, secrets: {} }), {});
});

t.test('GPUs are identified by UUID, and partitioned ones by their instances', async (t) => {
  const text = [
    'GPU 0: NVIDIA A100-SXM4-40GB (UUID: GPU-5c89852c-d268-c3f3-1b07-005d5ae1dc3f)',
    '  MIG 1g.5gb      Device  0: (UUID: MIG-1a)',
    '  MIG 1g.5gb      Device  1: (UUID: MIG-2b)',
    'GPU 1: NVIDIA A100-SXM4-40GB (UUID: GPU-e1)',
    'Unable to determine the device handle for gpu 0000:03:00.0: Unknown Error',
  ].join('\n');
  t.same(parseGpuList(text), ['MIG-1a', 'MIG-2b', 'GPU-e1']);
  t.same(parseGpuList('No devices were found\n'), []);
});

t.test('a worker uses only the GPUs that its environment shows', async (t) => {
  const gpuLines = ['aa', 'ab', 'cc', 'dd'].map(
    (id, index) => `GPU ${index}: A (UUID: GPU-${id})\n`,
  );
  // The last GPU is partitioned into the instances MIG-x and MIG-y.
  const text = `${gpuLines.join('')}  MIG (UUID: MIG-x)\n  MIG (UUID: MIG-y)\n`;
  for (const [cuda, nvidia, expected] of [
    ['2', undefined, 'GPU-cc'],
    ['2, 0', 'all', 'GPU-cc,GPU-aa'],
    ['GPU-c,MIG-y', 'void', 'GPU-cc,MIG-y'],
    ['3', undefined, 'MIG-x,MIG-y'],
    // An invalid entry ends the list, and so does an ambiguous prefix.
    ['0,-1,1', undefined, 'GPU-aa'],
    ['GPU-a', undefined, ''],
    ['', undefined, ''],
    ['NoDevFiles', undefined, ''],
    [undefined, 'none', ''],
    [undefined, '1,2', 'GPU-ab,GPU-cc'],
    ['0', '2,3,4,5', 'GPU-aa'],
  ])
    t.equal(
      parseGpuList(text, { CUDA_VISIBLE_DEVICES: cuda, NVIDIA_VISIBLE_DEVICES: nvidia }).join(),
      expected,
      `${cuda} of ${nvidia}`,
    );

  // Ids that are not visible themselves count as positions among the visible GPUs, if those exist.
  for (const [ids, expected] of Object.entries({ '0,1': '2,3', 3: '3', 7: '7' }))
    t.equal(resolveGpuIds(ids.split(','), { CUDA_VISIBLE_DEVICES: '2,3' }).join(), expected);

  t.match(toGpuVariables(['3'], { HIP_VISIBLE_DEVICES: '2,3' }), { HIP_VISIBLE_DEVICES: '3' });
  // HIP numbers the GPUs that ROCR has left visible.
  t.match(toGpuVariables(['3'], { ROCR_VISIBLE_DEVICES: '2,3' }), {
    ROCR_VISIBLE_DEVICES: '3',
    HIP_VISIBLE_DEVICES: '0',
  });
});

t.test('GPU discovery handles a missing, a broken and a working nvidia-smi', async (t) => {
  const logged: string[] = [];
  const logger: Logger = {
    log: (level, message, fields) => logged.push(`${level}: ${message} ${fields?.['reason']}`),
    child: () => logger,
  };
  const path = process.env['PATH'];
  t.teardown(() => {
    process.env['PATH'] = path;
  });

  const directory = folder(t);
  const find = async (script: string | null) => {
    if (script !== null)
      writeFileSync(join(directory, 'nvidia-smi'), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
    process.env['PATH'] = directory;
    const found = await findGpus(systemClock, logger, {});
    process.env['PATH'] = path;
    return found;
  };

  t.same([await find(null), logged], [[], []], 'a missing nvidia-smi is normal, and is not logged');

  t.same(await find('exit 9'), []);
  t.match(logged, [/^warn: nvidia-smi could not list the GPUs.* it ended with exit code 9$/]);

  t.same(await find('echo "GPU 0: A (UUID: GPU-1)"'), ['GPU-1']);
});

t.test(
  'an attempt has exclusive devices, and waits while a stopping attempt still holds them',
  async (t) => {
    const { clock, cluster, gates, worker } = await started(t, { devices: GPUS });
    t.match(cluster.calls.find(({ name }) => name === 'registerNode')?.input.body, {
      devices: GPUS,
      secrets: [],
      limits: false,
    });

    const start = (id: string, gpu: number, name = 'hold') =>
      cluster.assign('n1', id, handler(name), { devices: { gpu }, stopTimeout: 1000 });
    /** The GPUs of every attempt that has started so far, including those that have ended. */
    const gpusByTask = () =>
      Object.fromEntries(gates.map(({ context }) => [context.taskId, context.devices['gpu']]));

    start('a', 1);
    const b = start('b', 2, 'deaf');
    await settle();
    t.same(gpusByTask(), { a: ['0'], b: ['1', '2'] });

    // The cluster has withdrawn b, and reassigns its devices while it is still stopping.
    cluster.stop('n1', b, 'superseded');
    start('c', 3);
    start('d', 1);
    cluster.assign('n1', 'e', handler('hold'));
    await settle();
    t.same(
      gpusByTask(),
      { a: ['0'], b: ['1', '2'], e: undefined },
      'd does not overtake c, and a task without devices does not wait',
    );

    gates.find(({ context }) => context.taskId === 'b')?.finish();
    await settle();
    t.same(gpusByTask(), { a: ['0'], b: ['1', '2'], e: undefined, c: ['1', '2', '3'] });

    gates[0]?.finish();
    await settle();
    t.same(gpusByTask()['d'], ['0']);
    t.equal(worker.stats.running, 3, 'c, d and e');

    // An attempt that does not end keeps its devices, even if the cluster counts them as free.
    const registrations = cluster.count('registerNode');
    const stubborn = start('stubborn', 1, 'deaf');
    gates.find(({ context }) => context.taskId === 'd')?.finish();
    await settle();
    t.same(gpusByTask()['stubborn'], ['0']);

    cluster.stop('n1', stubborn, 'superseded');
    await clock.until(
      () => cluster.count('registerNode') > registrations,
      'the worker says what it offers now',
    );
    const offered = () =>
      cluster.calls.filter(({ name }) => name === 'registerNode').at(-1)?.input.body;
    t.match(offered(), { devices: { gpu: ['1', '2', '3'] } });

    start('four', 4);
    await clock.until(
      () => cluster.ends('four').length > 0,
      'the attempt that needs four GPUs is returned',
    );
    t.match(cluster.ends('four'), [{ state: 'released', result: { error: /still used/ } }]);

    gates.find(({ context }) => context.taskId === 'stubborn')?.finish();
    await clock.until(
      () => cluster.count('registerNode') > registrations + 1,
      'the worker offers the freed GPU again',
    );
    t.match(offered(), { devices: GPUS });
  },
);

t.test('an attempt that waits for devices can be stopped', async (t) => {
  const { cluster, gates } = await started(t, { devices: { gpu: ['0'] } });
  const oneGpu = { devices: { gpu: 1 } };
  const first = cluster.assign('n1', 'first', handler('deaf'), oneGpu);
  await settle();

  cluster.stop('n1', first, 'superseded');
  const second = cluster.assign('n1', 'second', handler('hold'), oneGpu);
  cluster.assign('n1', 'third', handler('hold'), oneGpu);
  await settle();

  cluster.stop('n1', second, 'cancelled');
  await settle();
  t.match(cluster.ends('second'), [
    { state: 'cancelled', result: { error: 'cancelled before it was started' } },
  ]);

  gates[0]?.finish();
  await settle();
  t.same(
    gates.map(({ context }) => context.taskId),
    ['first', 'third'],
  );
});

t.test(
  'secrets: each is a file that is read for every attempt; new names are registered, but never values',
  async (t) => {
    const directory = folder(t);
    const put = (name: string, value: string | Uint8Array) =>
      writeFileSync(join(directory, name), value, { mode: 0o600 });
    put('DB_PASSWORD', 'hunter2-hunter2\n');
    put('.hidden', 'x');
    put('BINARY', Uint8Array.of(0xff, 0xfd));
    mkdirSync(join(directory, 'folder'));

    const clock = new ManualClock();
    const { cluster, gates, logged } = await started(t, { secrets: directory, clock });
    const offered = () =>
      cluster.calls.filter(({ name }) => name === 'registerNode').at(-1)?.input.body as {
        secrets: string[];
      };
    t.same(offered().secrets, ['BINARY', 'DB_PASSWORD']);

    const assignWithSecrets = (id: string, ...secrets: string[]) =>
      cluster.assign('n1', id, handler('hold'), { secrets });
    assignWithSecrets('a', 'DB_PASSWORD');
    await settle();
    t.same(gates[0]?.context.secrets, { DB_PASSWORD: 'hunter2-hunter2' });

    gates[0]?.context.progress(0.5, 'with hunter2-hunter2');
    gates[0]?.finish(['say hunter2-hunter2']);
    await settle();
    t.match(cluster.ends('a'), [
      { state: 'failed', result: { nonRetryable: true, error: /^secretInResult: .* DB_PASSWORD/ } },
    ]);

    // The files change while the worker runs.
    put('DB_PASSWORD', 'changed');
    put('NEW', 'n');
    await clock.until(() => offered().secrets.includes('NEW'), 'the new name is registered');

    assignWithSecrets('b', 'DB_PASSWORD', 'NEW');
    assignWithSecrets('c', 'GONE');
    assignWithSecrets('d', 'BINARY');
    await settle();
    t.same(gates[1]?.context.secrets, { DB_PASSWORD: 'changed', NEW: 'n' });
    t.match(cluster.ends('c'), [
      {
        state: 'failed',
        result: {
          error: 'secretMissing: the secret GONE cannot be read: its file is gone',
          errors: [{ code: 'secretMissing' }],
        },
      },
    ]);
    t.match(cluster.ends('d'), [
      { state: 'failed', result: { error: /BINARY cannot be read: it is not text/ } },
    ]);

    t.notMatch(
      JSON.stringify([cluster.calls, logged]),
      /hunter2|changed/,
      'no value leaves the worker',
    );
  },
);

t.test(
  'secrets work in a Kubernetes volume, whose files are links into an atomically replaced ..data',
  async (t) => {
    const directory = folder(t);
    const publishVersion = (name: string, value: string): void => {
      mkdirSync(join(directory, name));
      writeFileSync(join(directory, name, 'TOKEN'), value);
      symlinkSync(name, join(directory, '..data_tmp'));
      renameSync(join(directory, '..data_tmp'), join(directory, '..data'));
    };
    publishVersion('..2026_1', 'one');
    symlinkSync('..data/TOKEN', join(directory, 'TOKEN'));

    const logged: string[] = [];
    const logger: Logger = {
      log: (level, message) => logged.push(`${level}: ${message}`),
      child: () => logger,
    };
    chmodSync(directory, 0o755);
    const secrets = await Secrets.open(directory, {
      clock: new ManualClock(),
      logger,
      onChange() {},
    });
    t.same([secrets.names, secrets.read(['TOKEN'])], [['TOKEN'], { TOKEN: 'one' }]);
    t.match(logged, [/^warn: every user of this machine can read secrets in .*: chmod -R o= /]);

    publishVersion('..2026_2', 'two');
    t.same(secrets.read(['TOKEN']), { TOKEN: 'two' });

    rmSync(join(directory, 'TOKEN'));
    t.throws(() => secrets.read(['TOKEN']), {
      message: 'the secret TOKEN cannot be read: its file is gone',
    });
    t.throws(() => secrets.read(['../passwd']), { message: /invalid secret name/ });
    secrets.close();
  },
);

t.test('a secret is redacted however the output is chunked', async (t) => {
  // A is a prefix of B, C can overlap A and has two lines, and D is too short to be masked.
  const secrets = { A: 'secret', B: 'secretive-word', C: 'ette-two\nlines of a key', D: 'no' };
  const mask = new SecretMask(secrets);
  t.equal(mask.text('secretive-word, secret, ette-two, no'), '***, ***, ***, no');

  await fc.assert(
    fc.property(
      fc.array(
        fc.constantFrom(
          'secret',
          'secretive-word',
          'ette-two',
          '\n',
          'lines of a key',
          'sec',
          'ette',
          'ü',
          'no',
          's',
        ),
        { maxLength: 12 },
      ),
      fc.array(fc.integer({ min: 1, max: 9 })),
      (words, cuts) => {
        const bytes = Buffer.from(words.join(''));
        const stream = mask.stream();
        const parts: Uint8Array[] = [];
        for (let at = 0, cut = 0; at < bytes.length; cut++) {
          const length = cuts[cut % cuts.length] ?? bytes.length;
          parts.push(stream.write(bytes.subarray(at, at + length)));
          at += length;
        }
        parts.push(stream.end());
        const text = Buffer.concat(parts).toString();

        const whole = mask.stream();
        return (
          !/secret|ette-two|lines of a key/.test(text) &&
          text === Buffer.concat([whole.write(bytes), whole.end()]).toString()
        );
      },
    ),
    { seed: 1, numRuns: 2000 },
  );
});

t.test(
  'a result is never masked, and fails only if it contains a secret that cannot be a coincidence',
  async (t) => {
    const account = {
      project: 'a-public-project',
      nested: { list: [{ password: 'a "quoted" password' }] },
    };
    const mask = new SecretMask({
      USER: 'postgres',
      PORT: '5432',
      WORD: 'code',
      PIN: '123456789012',
      ACCOUNT: JSON.stringify(account, null, 4),
      PEM: '-----BEGIN KEY-----\r\nthe first line of it\r\n-----END KEY-----',
    });

    // Short secrets, and the public parts of long secrets, can occur in a result by chance.
    const value = {
      orderId: 1543210,
      postgresVersion: 16,
      of: ['a-public-project', '-----BEGIN KEY-----'],
    };
    const harmless = createOutcome('succeeded', { payload: JSON.stringify(value) });
    t.strictSame(mask.outcome(harmless), harmless);

    for (const [value, name] of [
      [123456789012, 'PIN'],
      [{ 'pin 123456789012': true }, 'PIN'],
      [account, 'ACCOUNT'],
      [JSON.stringify(account.nested), 'ACCOUNT'],
      ['the first line of it', 'PEM'],
    ] as const)
      t.match(
        mask.outcome(
          createOutcome('succeeded', { payload: JSON.stringify(value), output: 'kept' }),
        ),
        {
          state: 'failed',
          result: {
            payload: undefined,
            output: 'kept',
            nonRetryable: true,
            error: containing(`the secret ${name},`),
          },
        },
      );

    // In an error, the message loses even short secrets, while the name and code lose only long
    // ones.
    const error = { name: 'postgresError', message: 'port 5432', code: 54321 };
    const errors = [error, { ...error, code: '123456789012' }];
    t.strictSame(mask.outcome(createOutcome('failed', { errors })).result.errors, [
      { ...error, message: 'port ***' },
      { ...error, message: 'port ***', code: '***' },
    ]);

    const other = JSON.stringify({ nested: { list: [{ a: 1 }] } }, null, 4);
    t.equal(mask.text(other), other, 'the structure of a JSON secret is no secret');
    t.equal(mask.text(`${JSON.stringify(account)} a "quoted" password`), '*** ***');

    // The remaining checks are about text, such as logs and messages.
    const urls = new SecretMask({
      URL: 'amqp://app:a-broker-password@mq/',
      JSON: '{"replica":"postgres://app:a-database-password@db/","passphrase":"open sesame"}',
    });
    t.equal(
      urls.text('a-broker-password postgres://app:a-database-password@db/ open sesame'),
      '*** postgres://app:***@db/ ***',
      'the password of a URL is a secret wherever the URL is',
    );
    t.equal(
      // A message is cut off after 1024 characters.
      mask.text('the first line'.padStart(1024)).trim(),
      '***',
      'a message that is cut off within a secret',
    );
  },
);

t.test('a secret is found in a result that is compressed, or bytes', async (t) => {
  const mask = new SecretMask({ KEY: 'hunter2-hunter2' });
  const report = (value: unknown) =>
    mask.outcome(createOutcome('succeeded', { payload: encodeValue(value) as EncodedPayload }));

  for (const value of [`${'x'.repeat(5000)}hunter2-hunter2`, Buffer.from('\0hunter2-hunter2')]) {
    const { state, result } = report(value);
    t.same(
      [state, result.errors[0]?.code, result.payload],
      ['failed', 'secretInResult', undefined],
    );
  }

  t.same(report(Uint8Array.of(1)).result.payload, encodeValue(Uint8Array.of(1)));
});
