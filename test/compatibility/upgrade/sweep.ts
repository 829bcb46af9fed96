/**
 * Batch jobs beside a worker of the previous release, which would ignore a task's files. Whatever
 * moves files is refused until the upgrade is finished, and then avoids that worker.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { quorate } from '../../chaos/upgrade.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { BUILDS, type Release, toMain } from './machine.ts';
import { startMixedCluster } from './mixed-cluster.ts';
import { getOutcome } from './stage.ts';
import { SweepJob, TOO_EARLY } from './sweep-job.ts';

t.setTimeout(0);

const onNode = (id: string): string[] => ['--constraint', `node.id=${id}`];

async function checkSweeps(t: Test): Promise<void> {
  const folder = temporary(t);
  const { cluster, verify, lead, changeManager, changeWorker } = await startMixedCluster(t, folder);
  const { client } = cluster;
  const command = (release: Release, ...args: string[]) =>
    quorate({ main: toMain(BUILDS[release]) }, cluster, args);
  const listNodes = async ({ id }: SweepJob) =>
    new Set((await client.workflows.listTasks(id)).map(({ nodeId }) => nodeId));

  // Each node has the name of its release.
  await Promise.all([changeWorker('old', 'old'), changeWorker('new', 'new')]);
  const lines = join(folder, 'lines.txt');
  writeFileSync(lines, 'one\n');

  /** These commands move no files. Their stdin is a pipe, for which the new command sends an option. */
  const runWithoutFiles = async (stage: string): Promise<void> => {
    const plain = await command('new', 'run', ...onNode('old'), '--', 'echo', 'plain');
    t.match(plain, { code: 0, stdout: 'plain\n' }, `a plain command: ${stage}`);

    const flags = [
      ...onNode('old'),
      '--log-retention',
      '1h',
      '--each-line',
      lines,
      '--output-dir',
      join(folder, stage),
    ];
    const array = await command('new', 'run', ...flags, '--', 'printenv', 'QUORATE_ARRAY_INPUT');
    t.match(array, { code: 0 }, `an array of lines: ${stage}`);
    t.equal(readFileSync(join(folder, stage, '0/stdout'), 'utf8'), 'one\n');
  };

  const job = new SweepJob(folder, 'sweep');
  const expectRefusals = async (stage: string): Promise<void> => {
    t.match(await command('new', 'run', ...job.toArgs(...job.toOutputFlags())), TOO_EARLY, stage);
    const collecting = await command(
      'new',
      'run',
      '--id',
      job.id,
      '--collect',
      'out',
      '--',
      'true',
    );
    t.match(collecting, { stderr: /run\.collect(: unknown field| needs cluster version)/ });
    t.equal(await getOutcome(client.getTask(job.id)), 'taskNotFound');
    await runWithoutFiles(stage);
  };

  await expectRefusals('all managers are old');
  for (const id of [2, 3]) await changeManager(id, 'new');
  await lead(1);
  await expectRefusals('an old leader has new followers');
  await lead(2);
  await expectRefusals('a new leader has an old follower');
  await verify('nothing new has reached the log');
  await changeManager(1, 'new');
  await expectRefusals('all managers are new');

  t.match(await command('new', 'upgrade', 'finish'), { code: 0 });
  await runWithoutFiles('the upgrade is finished');
  t.match(await command('new', 'run', ...job.toArgs(...job.toOutputFlags())), { code: 0 });
  job.checkOutput(t);
  t.same(await listNodes(job), new Set(['new']), 'the idle old worker has got no element');
  for (const args of [['tasks'], ['tasks', `${job.id}:0`], ['workflows', job.id], ['status']])
    t.match(await command('old', ...args), { code: 0 }, `the old command ${args.join(' ')}`);

  // Now only old workers are left, and one of them has the collected files on its disk.
  await changeWorker('new', 'old');
  const waiting = new SweepJob(folder, 'waiting');
  t.match(await command('new', 'submit', ...waiting.toArgs()), { code: 0 });
  await runWithoutFiles('a sweep is waiting');
  t.match(JSON.stringify(await client.explain(`${waiting.id}:0`)), /filesUnsupported.*0\.15\.0/);
  const unserved = await command('new', 'wait', job.id, ...job.toOutputFlags('again'));
  t.match(unserved, { code: 74 }, `an old worker serves no files: ${unserved.stderr}`);

  await changeWorker('new', 'new');
  for (const each of [job, waiting]) {
    t.match(await command('new', 'wait', each.id, ...each.toOutputFlags('again')), { code: 0 });
    each.checkOutput(t, 'again');
  }
  t.same(await listNodes(waiting), new Set(['new']));
  await verify('the sweeps have ended');
}

t.test('a sweep avoids the workers of the previous release', { timeout: 0 }, checkSweeps);
