/**
 * Plants throws in real managers, and follows the runbook's steps with the bugs still in place.
 *
 * The id of a task triggers each bug. An id that begins with `poison` throws when its submit is
 * applied, `unwritable` throws when the state is written, and `breaks-NAME` throws in the
 * controller NAME. To void a command is to make a recovery skip it. A command is named as
 * INDEX:POSITION, by its log entry and its position in that entry.
 */
import { join } from 'node:path';
import type { Child, LocalManager } from '../../../src/cli/lib/processes/children.ts';
import { type CliCall, cli, startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { getCommands } from '../../support/e2e/runbook.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(600_000);

const HOOK = new URL('./planted-throws.ts', import.meta.url);
const PLANTED = { NODE_OPTIONS: `--import ${HOOK}` };
const SECRET = 'the-secret-input';
/**
 * The runbook's section whose five commands are `backup`, `recover` (which only names the failing
 * command), `recover --void`, `manager` and `audit`.
 */
const VOID_STEPS = 'A command cannot be applied';

const task = (id: string) =>
  ({ id, run: { type: 'handler', name: 'digest', input: SECRET } }) as const;
const hostOf = ({ address }: LocalManager): string => address.replace('https://', '');

/** A cluster with the bugs, and an operator's terminal. */
async function start(t: Test, managers: number) {
  const log: string[] = [];
  const cluster = await TestCluster.start(t, {
    managers,
    workers: [],
    env: PLANTED,
    onLog: (_, line) => log.push(line),
  });
  const { local } = cluster;
  const options = { managers: local.addresses, env: PLANTED };
  const run = (args: readonly string[] = []) => cli(t, args, options);
  const startManager = (place: LocalManager, args: readonly string[] = []): CliCall =>
    startCli(
      t,
      [
        ...args,
        '--listen-peer',
        `127.0.0.1:${place.peerPort}`,
        '--max-reserve-bytes',
        '0',
        '--tls',
      ],
      options,
    );

  return {
    cluster,
    log,
    run,
    startManager,
    async serve(place: LocalManager, args?: readonly string[]): Promise<CliCall> {
      const manager = startManager(place, args);
      await waitFor(
        'the manager to serve',
        () => manager.stdout().includes('serves'),
        manager.stderr,
      );
      return manager;
    },
    /** The commands of a section of the runbook, with its placeholders filled in. */
    steps: (section: string, place: LocalManager, names: Record<string, string> = {}) =>
      getCommands(section, {
        DIRECTORY: place.directory,
        NAME: place.name,
        'HOST:PORT': hostOf(place),
        ...names,
      }),
    /**
     * Submits these tasks in one request, which is not repeated. Waits until most managers have
     * exited, and kills the others.
     */
    async breakWith(...ids: string[]): Promise<void> {
      await cluster
        .fetch(`${local.addressOf(await local.leader())}/v1/tasks/batch`, {
          method: 'POST',
          headers: { 'content-type': 'application/json' },
          body: JSON.stringify(ids.map(task)),
        })
        .catch(() => null);
      const children = [...local.managers.values()];
      await waitFor(
        'a majority to exit',
        () => children.filter(({ alive }) => !alive).length > managers / 2,
        () => log.join('\n'),
      );
      for (const child of children) await local.kill(child);
    },
    async listIds(): Promise<string[]> {
      const { code, stdout, stderr } = await run(['tasks', '--limit', '0', '--json']);
      t.equal(code, 0, `quorate tasks: ${stderr}`);
      const lines = stdout.split('\n').filter((line) => line !== '');
      return lines.map((line) => JSON.parse(line).id).sort();
    },
  };
}

t.test('a command that stops every manager is voided on one disk', async (t) => {
  const { cluster, log, run, serve, steps, breakWith, listIds } = await start(t, 3);
  const { local, client } = cluster;
  await client.submit(task('before'));
  await breakWith('left', 'poison', 'right');

  const named =
    /error \[applyFailed\]: command ((\d+):2) \(submit poison; number 2 of 3 in log entry \2\) cannot be applied: Error: planted/;
  const ref = named.exec(log.join('\n'))?.[1] as string;
  t.ok(ref, 'the log names the command', { log });
  t.notOk(log.some((line) => line.includes(SECRET)));

  // Find a disk that has the entry. The first leader may have applied the entry before its own disk
  // had it.
  const file = join(temporary(t), 'backup');
  let survivor: LocalManager | undefined;
  for (const place of local.places) {
    const { code, stderr } = await run([...(steps(VOID_STEPS, place)[1] as string[])]);
    t.equal(code, 1);
    if (stderr.includes(`use --void ${ref}`)) survivor = place;
  }
  if (survivor === undefined) throw new Error('recover named the command on no disk');

  const [backup, inspect = [], recover = [], manager, audit = []] = steps(VOID_STEPS, survivor, {
    FILE: file,
    'INDEX:POSITION': ref,
  });
  // The backup ends before the failing entry, so it has only the task `before`.
  const saved = await run(backup);
  t.match(saved.stdout, / 1 task not finished/);
  t.match(saved.stderr, /the backup lacks log entries .*submit poison/);

  t.match((await run([...inspect, '--yes'])).stderr, named, 'recover alone does not go on');
  const wrong = await run([...inspect, '--void', ref.replace(':2', ':1'), '--yes']);
  t.match(wrong.stderr, named, 'nor does it without another command');

  const recovered = await run([...recover, '--yes']);
  t.match(
    recovered.stdout,
    /: 3 unfinished tasks.*Voids command \d+:2: submit poison\n.*has begun/s,
  );
  await serve(survivor, manager);

  // The other two managers join the recovered one.
  for (const place of local.places.filter((other) => other !== survivor)) {
    const [rejoin] = steps('managerSilent', place, { 'HOST:PORT': hostOf(survivor) });
    t.equal((await run(rejoin)).code, 0);
    await serve(place, steps('managerSilent', place)[1]);
  }
  await waitFor('three equal digests', async () => {
    const { outcome, managers } = await client.cluster.verify();
    return outcome === 'consistent' && managers.length === 3;
  });

  await client.submit(task('after'));
  t.strictSame(await listIds(), ['after', 'before', 'left', 'right']);
  const { actor, id } = JSON.parse((await run([...audit, '--json'])).stdout);
  t.strictSame({ actor, id }, { actor: 'console', id: `${ref} submit poison` });

  // The recovery has kept a copy of the old data. `cli` runs without the planted bugs.
  const copy = /before is in (\S+)\.\n/.exec(recovered.stdout)?.[1] as string;
  const fixed = await cli(t, ['backup', `${file}-fixed`, '--data-dir', copy]);
  t.match(fixed.stdout, / 4 tasks not finished/, 'a build with a fix finds everything in the copy');
});

t.test('two commands that throw are both named, and the backup can be restored', async (t) => {
  const { cluster, run, serve, steps, breakWith, listIds } = await start(t, 1);
  const [place] = cluster.local.places as [LocalManager];
  await cluster.client.submit(task('before'));
  await breakWith('poison-1', 'poison-2');

  const file = join(temporary(t), 'backup');
  const [backup, inspect = [], , manager] = steps(VOID_STEPS, place, { FILE: file });
  await run(backup);

  // Each refusal suggests the flags for the next try.
  const first = /use (--void \d+:1)$/m.exec((await run(inspect)).stderr)?.[1] as string;
  const second = await run([...inspect, ...first.split(' '), '--yes']);
  const both = /use (--void (\d+):1 --void \2:2)$/m.exec(second.stderr)?.[1] as string;
  t.equal((await run([...inspect, ...both.split(' '), '--yes'])).code, 0);

  const directory = temporary(t);
  const key = ['--recovery-key-file', cluster.local.recoveryKeyFile];
  const target = ['--data-dir', directory, '--name', place.name];
  const restored = await run(['restore', file, '--take-over', ...target, ...key]);
  t.equal(restored.code, 0, restored.stderr);
  await serve(
    place,
    manager?.map((word) => (word === place.directory ? directory : word)),
  );
  t.strictSame(await listIds(), ['before']);
});

t.test('recover finds the command after which the state cannot be written', async (t) => {
  const { cluster, log, run, serve, steps, breakWith, listIds } = await start(t, 1);
  const [place] = cluster.local.places as [LocalManager];
  await cluster.client.submit(task('before'));
  await breakWith('a', 'b', 'unwritable', 'c');
  t.match(
    log.join('\n'),
    /error \[stateEncodingFailed\]: the state cannot be written after log entries \d+ to \d+: Error: planted/,
  );

  const { stderr } = await run(steps(VOID_STEPS, place)[1]);
  const ref = /cannot be written after command (\d+:3) \(submit unwritable;/.exec(stderr)?.[1];
  const [, , recover = [], manager] = steps(VOID_STEPS, place, { 'INDEX:POSITION': String(ref) });
  t.equal((await run([...recover, '--yes'])).code, 0, stderr);

  const running = await serve(place, manager);
  t.strictSame(await listIds(), ['a', 'b', 'before', 'c']);
  running.process.kill('SIGTERM');
  t.equal((await running.done).code, 0, 'it writes its state, and stops');
});

// These controllers cover the three triggers: an iteration, a tick, and a callback after a tick.
for (const name of ['placement', 'schedules', 'leases'])
  t.test(`the controller ${name} is disabled until its task is cancelled`, async (t) => {
    const { cluster, log, run, serve, steps, breakWith } = await start(t, 1);
    const { local, client } = cluster;
    const [place] = local.places as [LocalManager];
    await breakWith(`breaks-${name}`);
    const message = `error [controllerFailed]: the controller ${name} failed: Error: planted`;
    t.ok(
      log.some((line) => line.startsWith(message)),
      message,
      { log },
    );
    t.equal((local.managers.get(1) as Child).exit?.code, 1);

    const [manager, status, audit] = steps('A controller fails', place, { CONTROLLER: name });
    const running = await serve(place, manager);
    t.match((await run(audit)).stdout, new RegExp(`breaks-${name}`));
    t.match((await run(status)).stdout, new RegExp(`controller ${name} is disabled`));
    await client.cancel(`breaks-${name}`);
    running.process.kill('SIGTERM');
    t.equal((await running.done).code, 0);

    await local.startManager(1).ready;
    await local.startWorker('w1').ready;
    await client.submit({ id: 'after', run: { type: 'exec', argv: ['true'] } });
    await cluster.settle();
    t.equal((await client.getTask('after')).state, 'succeeded');
  });
