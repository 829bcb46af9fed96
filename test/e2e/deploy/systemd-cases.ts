/**
 * Follows the systemd section of docs/operations/setup.md in the guest, with a worker beside a manager.
 * systemd-guest.ts starts this file.
 */

import { QuorateClient } from '../../../src/client/index.ts';
import type { TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { eventually, GUEST_ADDRESS, Guest, STEP_TIMEOUT_MS } from './guest.ts';
import { readSystemdRecipe } from './page.ts';
import { checkContainers } from './systemd-containers.ts';
import { allocate, forkUntilRejected } from './workloads.ts';

const [, , directory] = process.argv;
if (directory === undefined) throw new Error('run this with make check ONLY=systemd');
const CGROUP = '/sys/fs/cgroup/system.slice/quorate-worker.service';
const WARNING = /they can read its key/;
const { install, startFirst, startWorker, dropRoot } = readSystemdRecipe();
const guest = new Guest(directory);
let client: QuorateClient;
let tasks = 0;

async function submit(script: string, options: Partial<TaskRequest> = {}): Promise<string> {
  const id = `task-${++tasks}`;
  await client.submit({
    id,
    run: { type: 'exec', argv: ['sh', '-c', script] },
    maxAttempts: 1,
    ...options,
  });
  return id;
}

const finished = (id: string) =>
  client.waitFor(id, { signal: AbortSignal.timeout(STEP_TIMEOUT_MS) });
const run = async (...args: Parameters<typeof submit>) => finished(await submit(...args));
const output = async (...args: Parameters<typeof submit>) =>
  (await run(...args)).result?.output.trim() ?? '';
const running = (id: string) =>
  eventually(`${id} runs`, async () => (await client.getTask(id)).state === 'running');
const workerLog = () => guest.sh('journalctl --boot --identifier quorate-worker');
const mainPids = () => guest.sh('systemctl show --property MainPID quorate-manager quorate-worker');
const outOfMemory = (error: RegExp) => ({
  state: 'failed',
  result: { error, errors: [{ code: 'outOfMemory' }] },
});
const cleanedUp = () =>
  eventually(
    'scratch directories and control groups are removed',
    async () =>
      (await guest.sh(`find /tmp -name 'quorate-*'; find ${CGROUP} -name 'attempt-*'`)) === '',
  );

/**
 * Checks that a program can read none of the files under `paths`, which must include one that
 * matches each of `expected`.
 */
async function checkUnreadable(t: Test, paths: string, expected: readonly RegExp[]): Promise<void> {
  const files = (await guest.sh(`find ${paths}`)).replaceAll('\n', ' ');
  for (const pattern of expected) t.match(files, pattern, `${pattern} exists`);
  t.equal(
    await output(`for file in ${files} /etc/passwd; do [ -r $file ] && echo $file; done`),
    '/etc/passwd',
    'a program can read none of them',
  );
}

async function checkLimits(t: Test): Promise<void> {
  const pids = await mainPids();
  const bystander = await submit('until rm /var/tmp/gate/open 2>/dev/null; do sleep 2; done', {
    resources: { memoryMiB: 32 },
  });
  await running(bystander);

  t.match(
    await run(`${allocate(100)} | cat`, { resources: { memoryMiB: 32 } }),
    outOfMemory(/more than the 32 MiB/),
    'a pipeline above its limit',
  );
  t.match(
    await run(allocate(2000)),
    outOfMemory(/the node ran out/),
    'one large process without a limit',
  );
  t.match(
    await run(`for i in $(seq 110); do ${allocate(16, 500)} & done; wait`),
    outOfMemory(/the node ran out/),
    'many small processes without a limit',
  );

  await guest.sh('install -d -m 777 /var/tmp/gate; touch /var/tmp/gate/open');
  t.match(await finished(bystander), { state: 'succeeded' }, 'another task continues');
  t.equal(await mainPids(), pids, 'so do the manager and the worker');
  await cleanedUp();
}

t.teardown(async () => {
  if (!t.passing())
    console.error(await guest.sh("journalctl --lines 100 --unit 'quorate-*'").catch(String));
  await client?.close();
  await guest.close();
});

await t.test('the commands of docs/operations/setup.md start a manager and a worker', async (t) => {
  await guest.waitForBoot();
  // An emulated manager can take longer to start than a command waits by default.
  const patiently = startFirst.replaceAll(
    /^quorate (login|tokens) .*/gm,
    '$& --request-timeout 5m',
  );
  // The guest is the only machine.
  const alone = startWorker.replace(/,https:.*/, '');
  for (const script of [install, patiently, alone]) await guest.sh(script);

  const token = await guest.sh('cat admin-token');
  client = new QuorateClient({
    managers: [`https://${GUEST_ADDRESS}:7101`],
    token,
    requestTimeout: STEP_TIMEOUT_MS,
    tryTimeout: 60_000,
  });

  t.equal(await guest.sh('quorate run -- echo hello'), 'hello');
  t.match(await client.nodes.list(), [{ id: 'guest', limits: true }]);

  const log = await workerLog();
  t.match(
    log,
    /its own process namespace/,
    'the log is tagged, and the packed supervisor is found',
  );
  t.notMatch(log, /can read/);
  t.notMatch(
    await guest.sh('systemctl status --full --lines 0 quorate-worker'),
    /.{300}/,
    'the status has no long line',
  );
});
const skip = t.passing() ? false : 'the deployment failed';

t.test('programs are unprivileged', { skip }, async (t) => {
  await guest.sh('echo swordfish > /etc/quorate/secrets/PASSWORD');
  await checkUnreadable(t, '/var/lib/quorate/* /etc/quorate /root', [
    /keys\/ring/,
    /keys\.json/,
    /admin-token/,
    /quorate\/worker-token/,
    /PASSWORD/,
  ]);
  t.equal(
    await output('printenv PASSWORD | wc -c', { secrets: ['PASSWORD'] }),
    '10',
    'a requested secret arrives',
  );

  t.equal(
    await output('echo $(id -un) $(id -Gn) $USER $LOGNAME $SHELL'),
    `${'quorate-task '.repeat(4)}/bin/sh`,
  );
  t.match(await output('touch file && echo $PWD $HOME $TMPDIR'), /^(\/tmp\/quorate-\S+) \1 \1$/);
  t.equal(await output('systemctl is-active quorate-worker'), 'active', 'systemctl works');

  t.match(
    await output(`echo 0 > ${CGROUP}/quorate-worker/cgroup.procs`),
    /Permission denied/,
    'a program cannot leave its control group',
  );
  t.equal(
    await output(
      '{ echo 0 > /proc/self/oom_score_adj; } 2>/dev/null; cat /proc/self/oom_score_adj',
    ),
    '1000',
    'nor lower its score',
  );
  await cleanedUp();
});

t.test('tasks that exhaust the memory fail alone', { skip }, checkLimits);

t.test(
  'after a reboot, an interrupted task runs again and new settings apply',
  { skip },
  async (t) => {
    t.match(
      await output('cat /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/pids.max'),
      /^\d{4}$/,
      'processes are limited by default',
    );

    await guest.sh('touch /run/first-boot');
    const script = 'touch file; [ -e /run/first-boot ] && sleep 3000; id -un';
    const id = await submit(script, { maxAttempts: 2 });
    const atMostOnce = await submit(script);
    await running(id);
    await running(atMostOnce);

    await guest.sh('echo "maxProcesses: 150" >> /etc/quorate/worker.yaml');
    await guest.reboot();

    t.match(await finished(id), { state: 'succeeded', result: { output: /^quorate-task\b/ } });
    t.match(await finished(atMostOnce), { state: 'failed' }, 'unless it may start only once');
    t.match(await client.getTask('task-1'), { state: 'succeeded' });
    t.strictSame(
      (await client.nodes.list()).map((node) => node.id),
      ['guest'],
    );
    t.equal(await output(`exec ${forkUntilRejected(200)}`), '149');
  },
);

t.test('a killed worker is restarted, and cleans up', { skip }, async (t) => {
  const id = await submit('touch file; [ $QUORATE_ATTEMPT = 2 ] || sleep 3000', { maxAttempts: 2 });
  await running(id);

  // No container engine is running yet, so this stands for the script that kills a container.
  await guest.sh(`echo 'mkdir "/run/stopped"' > /run/quorate-worker/test.pl`);
  await guest.sh('systemctl kill --signal KILL --kill-whom main quorate-worker');

  t.match(await finished(id), { state: 'succeeded' });
  t.equal(await guest.sh('ls -d /run/stopped'), '/run/stopped', 'its stop scripts have run');
  await cleanedUp();
});

t.test('a worker without root warns, and still enforces limits', { skip }, async (t) => {
  await guest.sh(dropRoot);
  t.match(
    await output('touch $TMPDIR/file && echo $USER $HOME $TMPDIR'),
    /^quorate-worker \/home\/quorate-worker \/tmp\/quorate-/,
  );
  t.match(await workerLog(), WARNING);
  await checkUnreadable(t, '/var/lib/quorate/manager /root', [/keys\/ring/, /admin-token/]);
  t.equal(await output(`exec ${forkUntilRejected(200)}`), '149');
  await checkLimits(t);
});

t.test("the figures and the log of a container under Debian's Docker", { skip }, (t) =>
  checkContainers(t, guest, client),
);
