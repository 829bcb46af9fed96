/**
 * The user, scratch directory and common limits of programs. `make check ONLY=systemd` covers cgroup v2.
 *
 * The *isolation* is how a worker finds all processes of an attempt: through a PID `namespace`,
 * through the process `tree` below a supervisor, or through a process `group`.
 */
import { execFileSync } from 'node:child_process';
import { chmodSync, existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';
import { RUN_OPTIONS } from '../../../../../src/model/task.ts';
import { systemClock } from '../../../../../src/shared/clock.ts';
import { type Logger, silentLogger } from '../../../../../src/shared/logger.ts';
import { systemRandom } from '../../../../../src/shared/random.ts';
import { createExecutors } from '../../../../../src/worker/create-executors.ts';
import { ExecExecutor, type ExecOptions } from '../../../../../src/worker/executors/exec/exec.ts';
import { chooseExecUser } from '../../../../../src/worker/executors/exec/exec-user.ts';
import { ISOLATION_MODES } from '../../../../../src/worker/executors/exec/launcher.ts';
import { openLimits } from '../../../../../src/worker/executors/exec/limits.ts';
import { ScratchDirectories } from '../../../../../src/worker/executors/exec/scratch.ts';
import { SharedMemoryLimit } from '../../../../../src/worker/executors/exec/shared-memory-limit.ts';
import { AttemptOutput } from '../../../../../src/worker/executors/output.ts';
import type { WorkerOptions } from '../../../../../src/worker/options.ts';
import { allocatableMiB, findOwnCgroup } from '../../../../../src/worker/resources/cgroups.ts';
import { Devices } from '../../../../../src/worker/resources/devices.ts';
import { OWN_PROCESS_KEY } from '../../../../../src/worker/resources/processes.ts';
import { allocate, forkUntilRejected } from '../../../../e2e/deploy/workloads.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { containing } from '../../../../support/pattern.ts';
import { waitUntil } from '../../../../support/wait.ts';
import { folder } from '../../../../support/worker/programs.ts';

const isRoot = process.getuid?.() === 0;
/** A user without an account, in a cluster that is not for development. */
const chooseOtherUser = () => chooseExecUser('54321', false);
const needsRoot = { skip: isRoot ? false : 'needs root' };

/**
 * Returns a function that starts a shell script as an attempt. Returns null, and reports a skip, if
 * the isolation does not work here.
 */
async function openShell(t: Test, options: Partial<ExecOptions>) {
  const executor = new ExecExecutor({
    nodeId: 'n',
    clock: systemClock,
    logger: silentLogger,
    ...options,
  });
  t.teardown(() => executor.close());

  try {
    await executor.isolation;
  } catch (error) {
    if (options.isolation !== 'namespace') throw error;
    t.pass('namespace', { skip: (error as Error).message });
    return null;
  }

  // `memoryMiB` is the task's request, or 0 for none.
  return (script: string, memoryMiB = 0) =>
    executor.start(
      {
        taskId: 't',
        epoch: 1,
        attempt: 1,
        run: { type: 'exec', argv: ['sh', '-c', script], env: {}, cwd: null },
        ...RUN_OPTIONS,
        ...(memoryMiB === 0 ? null : { resources: { cpuMillis: 0, memoryMiB, slots: 1 } }),
      },
      { progress() {}, output: new AttemptOutput() },
    );
}

for (const isolation of ISOLATION_MODES) {
  t.test(
    `${isolation}: programs run as another user, in a scratch directory`,
    needsRoot,
    async (t) => {
      const start = await openShell(t, { isolation, user: chooseOtherUser() });
      if (start === null) return;
      const output = async (script: string) => (await start(script).done).result.output.trim();

      const shared = folder(t);
      chmodSync(shared, 0o777);
      writeFileSync(join(shared, 'key'), 'secret', { mode: 0o660 });
      t.match(await output(`cat ${shared}/key`), /Permission denied/);
      t.match(await output('cat /proc/$PPID/environ'), /Permission denied/);
      t.match(
        await output('cat /proc/self/status'),
        // All user and group ids have changed, and no other group or capability is left.
        /Uid:(\t54321){4}\nGid:(\t54321){4}\n.*Groups:\s+(54321 )?\n.*CapPrm:\t0+\n/s,
      );

      // The script makes its scratch directory hard to remove: it adds a link that leads outside,
      // and takes away all permissions.
      const printed = await output(
        `[ $PWD = $TMPDIR ] && mkdir -p a/b/c && ln -s ${shared} link && chmod 0 a/b a . && echo $USER $PWD $HOME $TMPDIR`,
      );
      const [user, scratch = '', ...rest] = printed.split(' ');
      t.strictSame([user, ...rest], ['54321', scratch, scratch]);
      await waitUntil('the scratch directory is removed', () => !existsSync(scratch));
      t.strictSame(readdirSync(shared), ['key'], 'links are not followed');

      // This script runs until SIGTERM, and then prints its scratch directory.
      const cancelled = start(
        `touch $TMPDIR/file; trap 'echo $PWD; exit' TERM; touch ${shared}/started; while :; do sleep 1 & wait; done`,
      );
      await waitUntil('it runs', () => existsSync(join(shared, 'started')));
      cancelled.stop('superseded', 60_000);
      const path = (await cancelled.done).result.output.trim();
      t.match(path, /quorate-/, 'the stop signal reaches it');
      await waitUntil('its scratch directory is removed too', () => !existsSync(path));
    },
  );

  t.test(
    `${isolation}: programs share a memory limit, and their processes are limited`,
    needsRoot,
    async (t) => {
      const limits =
        findOwnCgroup('pids')?.version === 1
          ? openLimits(systemClock, silentLogger, { maxMemoryMiB: 64, maxProcesses: 20 })
          : null;
      if (limits === null)
        return void t.pass('limits', { skip: 'needs writable control groups of version 1' });
      t.teardown(() => limits.close());
      const start = await openShell(t, { isolation, limits, user: chooseOtherUser() });
      if (start === null) return;

      // `allocate(MiB, seconds)` holds memory. With `| cat`, the script's exit code hides the kill.
      t.match(await start(`${allocate(40)} | cat`, 16).done, {
        state: 'failed',
        result: { error: /^outOfMemory: it took more than the 16 MiB/ },
      });

      // 100 MiB exceed the shared limit of 64 MiB, whatever the task has requested.
      for (const memoryMiB of [0, 200])
        t.match(await start(`${allocate(100)} | cat`, memoryMiB).done, {
          state: 'failed',
          result: { error: /^outOfMemory: the node ran out/ },
        });

      const requested = start(allocate(40, 500), 50);
      t.match(
        await start(allocate(30, 500)).done,
        { result: { error: /^outOfMemory/ } },
        'the task without a request is killed, although it is smaller',
      );
      requested.stop('superseded', 60_000);
      t.equal((await requested.done).result.signal, 'SIGTERM');

      // The program itself is the 20th process.
      t.equal((await start(`exec ${forkUntilRejected(50)}`).done).result.output, '19');
    },
  );
}

t.test('a worker that was started without HOME and USER still sets them', async (t) => {
  const start = await openShell(t, { environment: { PATH: process.env['PATH'] } });
  const outcome = await start?.('touch $TMPDIR/file && echo $HOME $USER $TMPDIR').done;
  const [home, user, scratch = ''] = outcome?.result.output.trim().split(' ') ?? [];

  t.strictSame([home, user], [userInfo().homedir, userInfo().username]);
  await waitUntil('the scratch directory is removed', () => !existsSync(scratch));
});

t.test('a new worker removes the scratch directories of a dead one only', async (t) => {
  const live = new ScratchDirectories('orphans', null, silentLogger).create();
  t.teardown(() => rmSync(live, { recursive: true }));
  // A directory's name identifies its worker process. No process has this pid.
  const orphan = live.replace(OWN_PROCESS_KEY, '99999999.1');
  mkdirSync(join(orphan, 'a'), { recursive: true });

  new ScratchDirectories('orphans', null, silentLogger);
  await waitUntil('the orphan is removed', () => !existsSync(orphan));
  t.ok(existsSync(live));
});

t.test('root removes a directory that it has not handed over yet', needsRoot, async (t) => {
  const scratches = new ScratchDirectories('unpacking', chooseOtherUser(), silentLogger);
  const scratch = scratches.create(undefined, { isFilledLater: true });
  t.teardown(() => rmSync(scratch, { recursive: true, force: true }));
  mkdirSync(join(scratch, 'work/src'), { recursive: true });
  scratches.handOver(join(scratch, 'work'));

  await scratches.remove(scratch);
  t.notOk(existsSync(scratch));
});

t.test('data that is mounted in a scratch directory is not deleted', needsRoot, async (t) => {
  const data = folder(t);
  writeFileSync(join(data, 'file'), '');
  const scratches = new ScratchDirectories('mounts', null, silentLogger);
  const scratch = scratches.create();
  t.teardown(() => scratches.remove(scratch));
  const target = join(scratch, 'data');
  mkdirSync(target);
  try {
    execFileSync('mount', ['--bind', data, target], { stdio: 'ignore' });
  } catch {
    return void t.pass('mount', { skip: 'mounting is not allowed here' });
  }

  await scratches.remove(scratch);
  execFileSync('umount', [target]);
  t.strictSame(readdirSync(data), ['file']);
});

t.test('a worker switches users by default, or warns that it cannot', async (t) => {
  const open = async (options: Partial<WorkerOptions>) => {
    const warnings: string[] = [];
    const logger: Logger = {
      ...silentLogger,
      log: (level, message) => void (level === 'warn' && warnings.push(message)),
    };
    const workerOptions = {
      managers: ['https://127.0.0.1:1'],
      token: 'token',
      ...options,
    };
    const { execUser, isolation, close } = createExecutors({
      options: { ...workerOptions, managers: [workerOptions.managers].flat(), nodeId: 'n' },
      nodeId: 'n',
      devices: new Devices({}),
      clock: systemClock,
      random: systemRandom,
      logger,
      reregister() {},
    });
    await isolation;
    close();
    return { user: execUser?.name ?? null, warnings: warnings.join('\n') };
  };

  await t.rejects(open({ execUser: 'no-such-user' }), {
    code: 'invalidConfig',
    message: /no user "no-such-user"/,
  });
  await t.rejects(open({ maxProcesses: 0 }), /maxProcesses/);
  t.equal((await open({ execUser: userInfo().username })).user, null);

  if (isRoot) {
    const secrets = folder(t);
    t.match(await open({ secrets }), { user: /^(nobody|quorate-task)$/, warnings: /^$/ });
    t.not(
      (await open({ token: undefined, managers: ['http://10.0.0.1:1'], exec: true })).user,
      null,
    );

    chmodSync(secrets, 0o711);
    t.match((await open({ secrets })).warnings, containing(`can read ${secrets}`));
    // For the rest of the test, pretend not to be root.
    t.capture(process as { getuid(): number }, 'getuid', () => 1000);
  } else t.pass('a worker that runs as root', { skip: 'needs root' });

  t.match(await open({}), { user: null, warnings: /can read its key/ });
  t.equal((await open({ token: undefined })).warnings, '', 'a development cluster has no key');
  await t.rejects(open({ execUser: '54321' }), {
    code: 'invalidConfig',
    message: /start it as root/,
  });
});

t.test("a kill at a container's limit is attributed only on evidence", async (t) => {
  const directory = folder(t);
  const cgroup = { version: 2, mount: directory, directory } as const;
  const setKills = (count: number) =>
    writeFileSync(join(directory, 'memory.events'), `oom_kill ${count}\n`);
  setKills(1);
  const limit = SharedMemoryLimit.open(cgroup) as SharedMemoryLimit;
  // Programs share the limit of the worker's container, which only counts its kills. `create`
  // begins to watch one program.
  const [victim, bystander] = [limit.create(), limit.create()];

  // The argument of `outOfMemory` says whether the program itself was killed.
  t.equal(victim.outOfMemory(true), null, 'an earlier kill');

  setKills(2);
  t.equal(victim.outOfMemory(true), 'node');
  victim.remove();
  t.equal(bystander.outOfMemory(false), null);

  setKills(3);
  t.equal(bystander.outOfMemory(false), 'node', 'it was running alone');
  bystander.remove();

  const [pipeline, killed] = [limit.create(), limit.create()];
  setKills(5);
  t.equal(killed.outOfMemory(true), 'node');
  t.equal(pipeline.outOfMemory(false), 'possibly', 'one of two kills is not explained');
  t.equal(limit.create().outOfMemory(false), null, 'it began afterwards');
});

t.test('a pipeline does not succeed after a kill that nothing explains', async (t) => {
  const directory = folder(t);
  const limits = SharedMemoryLimit.open({ version: 2, mount: directory, directory });
  const start = await openShell(t, { limits });
  // A second program is running, so the kill that the script fakes could have hit either.
  limits?.create();

  t.match(await start?.(`echo oom_kill 1 > ${directory}/memory.events | cat`).done, {
    state: 'failed',
    result: { error: /^outOfMemory: .* may have been one of this task/ },
  });
  t.match(await start?.('true').done, { state: 'succeeded' });
});

t.test('the reserve is 384 MiB plus 5 %, and at most half', async (t) => {
  t.strictSame([512, 2000, 100_000].map(allocatableMiB), [256, 1516, 94_616]);
});
