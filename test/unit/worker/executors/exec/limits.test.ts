/** Memory and CPU limits, of the worker itself and of its programs. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { RUN_OPTIONS } from '../../../../../src/model/task.ts';
import { systemClock } from '../../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../../src/shared/logger.ts';
import { ExecExecutor } from '../../../../../src/worker/executors/exec/exec.ts';
import { CgroupLimits } from '../../../../../src/worker/executors/exec/limits.ts';
import { AttemptOutput } from '../../../../../src/worker/executors/output.ts';
import {
  findOwnCgroup,
  parseCgroupPath,
  readEffectiveLimit,
} from '../../../../../src/worker/resources/cgroups.ts';
import t from '../../../../support/exact-tap.ts';
import { packageRoot } from '../../../../support/package-root.ts';
import { slow } from '../../../../support/slow.ts';
import { waitUntil } from '../../../../support/wait.ts';
import { folder, isRunning } from '../../../../support/worker/programs.ts';

t.test('the worker finds its own control group', async (t) => {
  /** Builds /proc/self/mountinfo. The second argument of `parseCgroupPath` is /proc/self/cgroup. */
  const mounts = (...lines: string[]) =>
    lines.map((line, i) => `${30 + i} 25 0:${i} ${line}`).join('\n');
  const v1 = mounts(
    '/ /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct',
    '/ /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory',
  );
  const groups1 = '9:memory:/system.slice/q.service\n4:cpu,cpuacct:/\n0::/system.slice/q.service\n';
  t.same(parseCgroupPath('memory', groups1, v1), {
    version: 1,
    mount: '/sys/fs/cgroup/memory',
    directory: '/sys/fs/cgroup/memory/system.slice/q.service',
  });
  t.same(parseCgroupPath('cpu', groups1, v1), {
    version: 1,
    mount: '/sys/fs/cgroup/cpu',
    directory: '/sys/fs/cgroup/cpu',
  });

  const docker1 = mounts('/docker/5f /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory');
  t.same(parseCgroupPath('memory', '9:memory:/docker/5f\n', docker1), {
    version: 1,
    mount: '/sys/fs/cgroup/memory',
    directory: '/sys/fs/cgroup/memory',
  });
  t.same(
    parseCgroupPath('memory', '9:memory:/\n', docker1)?.directory,
    '/sys/fs/cgroup/memory',
    'with a namespace of its own',
  );

  const v2 = mounts('/ /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate');
  t.same(parseCgroupPath('cpu', '0::/user.slice/q.scope\n', v2), {
    version: 2,
    mount: '/sys/fs/cgroup',
    directory: '/sys/fs/cgroup/user.slice/q.scope',
  });
  t.equal(parseCgroupPath('memory', '', v2), null);
  t.equal(parseCgroupPath('memory', '0::/\n', mounts('/ /proc rw - proc proc rw')), null);
});

t.test('the smallest limit of a control group and its ancestors applies', async (t) => {
  const mount = folder(t);
  const directory = join(mount, 'pod', 'container');
  mkdirSync(directory, { recursive: true });
  const put = (path: string, text: string) => writeFileSync(join(mount, path), `${text}\n`);
  /** The limits as [bytes, millicores]. The CPU limit is the quota divided by the period. */
  const limits = (version: 1 | 2) =>
    (['memory', 'cpu'] as const).map((controller) =>
      readEffectiveLimit(controller, { version, mount, directory }),
    );
  t.same(limits(1), [Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY]);
  t.same(limits(2), [Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY]);

  put('pod/container/memory.max', 'max');
  put('pod/memory.max', String(768 << 20));
  put('pod/container/cpu.max', '150000 100000');
  put('pod/cpu.max', 'max 100000');
  t.same(limits(2), [768 << 20, 1500]);

  // Version 1 shows "unlimited" as this number for memory, and as -1 for CPU.
  put('memory.limit_in_bytes', '9223372036854771712');
  put('pod/container/memory.limit_in_bytes', String(64 << 20));
  put('pod/cpu.cfs_quota_us', '50000');
  put('pod/cpu.cfs_period_us', '100000');
  put('pod/container/cpu.cfs_quota_us', '-1');
  put('pod/container/cpu.cfs_period_us', '100000');
  t.same(limits(1), [64 << 20, 500]);
});

t.test('cgroup v2: the worker moves into its own group, and creates sibling groups', async (t) => {
  const mount = folder(t);
  const cgroup = { version: 2, mount, directory: mount } as const;
  const limits = new CgroupLimits(systemClock, {
    cgroups: { memory: cgroup, cpu: cgroup, pids: null },
  });
  t.ok(existsSync(join(mount, 'quorate-worker', 'cgroup.procs')));

  const group = limits.create(7, { cpuMillis: 500, memoryMiB: 64 });
  t.equal(group.directories.length, 1);
  const [directory] = group.directories as [string];
  t.same(
    ['memory.max', 'cpu.max'].map((name) => readFileSync(join(directory, name), 'utf8')),
    [String(64 << 20), '50000 100000'],
  );
  // The argument says whether the program itself was killed. The result says whose limit was hit.
  t.equal(group.outOfMemory(false), null);

  writeFileSync(join(directory, 'memory.events'), 'low 0\nmax 12\noom 1\noom_kill 2\n');
  t.equal(group.outOfMemory(false), 'task');
});

/**
 * Creates a control group as systemd or a container engine would. Returns null if this machine does
 * not allow it.
 */
function createServiceGroup(): { readonly memory: string; readonly cpu: string } | null {
  const memory = findOwnCgroup('memory');
  const cpu = findOwnCgroup('cpu');
  if (process.getuid?.() !== 0 || memory?.version !== 1 || cpu?.version !== 1) return null;
  const name = `quorate-test-${process.pid}`;
  const group = { memory: join(memory.mount, name), cpu: join(cpu.mount, name) };
  try {
    for (const directory of Object.values(group)) mkdirSync(directory);
    return group;
  } catch {
    return null;
  }
}

slow.test('real control groups limit programs to the resources that they requested', async (t) => {
  const service = createServiceGroup();
  if (service === null)
    return void t.pass('limits', { skip: 'needs root, and control groups of version 1' });
  t.teardown(async () => {
    await waitUntil('the groups are gone', () => {
      try {
        for (const directory of Object.values(service))
          if (existsSync(directory)) rmdirSync(directory);
        return true;
      } catch {
        return false;
      }
    });
  });

  const cgroups = {
    memory: { version: 1, mount: service.memory, directory: service.memory },
    cpu: { version: 1, mount: service.cpu, directory: service.cpu },
    pids: null,
  } as const;
  const groups = () =>
    Object.values(service).flatMap((directory) =>
      readdirSync(directory).filter((name) => name.startsWith('quorate-')),
    );

  for (const isolation of ['namespace', 'tree', 'group'] as const) {
    const limits = new CgroupLimits(systemClock, { cgroups });
    const executor = new ExecExecutor({
      nodeId: 'n',
      clock: systemClock,
      logger: silentLogger,
      isolation,
      limits,
    });
    let epoch = 0;
    /** Runs a Perl script with these requests. 0 means no limit. */
    const run = (script: string, memoryMiB: number, cpuMillis = 0) =>
      executor.start(
        {
          taskId: 't',
          epoch: ++epoch,
          attempt: 1,
          run: { type: 'exec', argv: ['perl', '-e', script], env: {}, cwd: null },
          ...RUN_OPTIONS,
          stopTimeout: 1000,
          resources: { cpuMillis, memoryMiB, slots: 1 },
        },
        { progress() {}, output: new AttemptOutput() },
      ).done;

    // The process that exceeds the limit is a child of the program.
    // Both tasks request 64 MiB. One allocates 200 MiB, and the other 20 MiB.
    const [greedy, modest] = await Promise.all([
      run(
        'system "perl", "-e", q{my $x = "x" x (200 << 20); print "had it"}; exit(($? & 127) || 1)',
        64,
      ),
      run('my $x = "x" x (20 << 20); print length $x', 64),
    ]);
    t.match(
      greedy,
      {
        state: 'failed',
        result: {
          error: /^outOfMemory: it took more than the 64 MiB of memory that it asked for/,
          output: '',
          errors: [{ code: 'outOfMemory' }],
        },
      },
      isolation,
    );
    t.match(modest, { state: 'succeeded', result: { output: String(20 << 20) } }, isolation);

    // Half a second of CPU time takes two seconds on a quarter of a core. A busy machine only makes
    // it longer.
    const throttled = await run(
      'use Time::HiRes "time"; my $from = time; 1 while (times)[0] < 0.5; print time - $from',
      0,
      250,
    );
    t.ok(Number(throttled.result.output) > 1.5, `${isolation}: ${throttled.result.output} s`);

    // A task that requests nothing runs too.
    t.match(
      await executor.start(
        {
          taskId: 't',
          epoch: ++epoch,
          attempt: 1,
          run: { type: 'exec', argv: ['true'], env: {}, cwd: null },
          ...RUN_OPTIONS,
        },
        { progress() {}, output: new AttemptOutput() },
      ).done,
      { state: 'succeeded' },
    );

    limits.close();
    await waitUntil('their groups are removed', () => groups().length === 0);
    executor.close();
  }

  // A worker in a container or a systemd unit offers its own limits as capacity.
  writeFileSync(join(service.memory, 'memory.limit_in_bytes'), String(768 << 20));
  writeFileSync(join(service.cpu, 'cpu.cfs_quota_us'), '50000');
  // The shell joins both groups (0 means the writing process), and then becomes Node.js.
  const inside = [
    '-c',
    'echo 0 > "$0/cgroup.procs"; echo 0 > "$1/cgroup.procs"; exec "$2" --input-type=module -e "$3"',
    service.memory,
    service.cpu,
  ];
  const script = `import { ownLimits } from '${pathToFileURL(join(packageRoot(), 'src/worker/resources/cgroups.ts')).href}'; console.log(JSON.stringify(ownLimits()))`;
  t.same(
    JSON.parse(
      execFileSync('/bin/sh', [...inside, process.execPath, script], { encoding: 'utf8' }),
    ),
    { cpuMillis: 500, memoryMiB: 768 },
  );

  const limits = new CgroupLimits(systemClock, { cgroups });
  t.doesNotThrow(
    () => limits.create(1_000_000, { cpuMillis: 4000, memoryMiB: 4096 }).remove(),
    'a task that requests more than is available is limited to what is available',
  );
  limits.close();
  writeFileSync(join(service.cpu, 'cpu.cfs_quota_us'), '-1');

  // The next worker cleans up after a killed one when it starts.
  const host = spawn(
    process.execPath,
    [
      join(packageRoot(), 'test/unit/worker/executors/exec/limits-host.ts'),
      service.memory,
      service.cpu,
    ],
    {
      stdio: ['ignore', 'pipe', 'inherit'],
    },
  );
  await new Promise((resolve) => host.stdout.once('data', resolve));
  t.equal(groups().length, 2, 'one for memory, and one for CPU');

  host.kill('SIGKILL');
  await waitUntil('it is gone', () => !isRunning(host.pid as number));
  // The constructor begins the cleanup.
  new CgroupLimits(systemClock, { cgroups });
  await waitUntil('its groups are removed', () => groups().length === 0);

  // A worker in another PID namespace seems to be gone, but its groups stay in use.
  const foreign = join(service.memory, 'quorate-1.1-1', 'attempt-1-1');
  mkdirSync(foreign, { recursive: true });
  const program = spawn('sleep', ['600']);
  writeFileSync(join(foreign, 'cgroup.procs'), String(program.pid));
  const timers: (() => void)[] = [];
  const after = (_: number, callback: () => void) => {
    timers.push(callback);
    return { cancel() {} };
  };

  new CgroupLimits({ ...systemClock, after }, { cgroups }).close();
  t.equal(timers.length, 1, 'it has tried to remove them');
  timers.pop()?.();
  t.equal(timers.length, 0, 'they do not keep the process of a closed worker alive');

  program.kill('SIGKILL');
  await once(program, 'exit');
  for (const directory of [foreign, dirname(foreign)]) rmdirSync(directory);
});
