/** Runs the commands of the guide to batch jobs in a copy of examples/sweep. */
import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { environmentFor, TestCluster } from '../../support/e2e/cluster.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

t.setTimeout(600_000);

const findCommands = (heading: string): string[] =>
  BLOCKS.filter((block) => block.page === 'docs/guides/batch-jobs.md' && block.heading === heading)
    .filter(({ language }) => language === 'sh')
    .map(({ text }) => text.trim());

t.test('the sweep returns a file for each line', async (t) => {
  const { client, local } = await TestCluster.start(t, {
    managers: 1,
    plainText: 'as in the guide',
  });
  const terminal = new Terminal(t, environmentFor(local.addresses));
  const folder = join(terminal.home, 'sweep');
  cpSync(join(packageRoot(), 'examples/sweep'), folder, { recursive: true });
  const read = (path: string): string => readFileSync(join(folder, 'results', path), 'utf8');
  const [run = '', wait = ''] = findCommands('Run a sweep');

  await terminal.run(run, folder);
  t.same(readdirSync(join(folder, 'results')).sort(), ['.quorate-output', '0', '1', '2', '3']);
  t.equal(read('0/stdout'), 'rate 2.5 ends at 0.6000\n');
  t.match(JSON.parse(read('3/task.json')), { input: '3.9', state: 'succeeded' });

  const [{ id = '' } = {}] = await client.workflows.list();
  const orbit = read('2/files/out/orbit.csv');
  rmSync(join(folder, 'results/2'), { recursive: true });
  await terminal.run(wait.replace(' ID ', ` ${id} `), folder);
  t.equal(read('2/files/out/orbit.csv'), orbit);

  const [curl = ''] = findCommands('From your application');
  await terminal.run(
    curl.replace('http://127.0.0.1:7101', local.addressOf(1)).replace('ID', id),
    folder,
  );
  t.equal(`${execFileSync('tar', ['-tf', 'files.tar'], { cwd: folder })}`, 'out/orbit.csv\n');

  await t.test('only the failed lines run again after a repair', async (t) => {
    const script = join(folder, 'simulate.py');
    const repaired = readFileSync(script, 'utf8');
    writeFileSync(script, `${repaired}assert rate < 3.9\n`);
    rmSync(join(folder, 'results'), { recursive: true });
    await t.rejects(terminal.run(run, folder), { message: /1 failed/ });

    writeFileSync(script, repaired);
    const [repair = ''] = findCommands('Repair a failure');
    await terminal.run(repair, folder);
    t.same(readdirSync(join(folder, 'repaired')).sort(), ['.quorate-output', '0']);
    t.match(JSON.parse(read('../repaired/0/task.json')), { input: '3.9', state: 'succeeded' });
  });

  const skip = !existsSync('/usr/bin/time') && 'needs GNU time';
  await t.test('each element fetches its input', { skip }, async (t) => {
    writeFileSync(join(folder, 'large'), 'b\na\n');
    writeFileSync(join(folder, 'urls.txt'), `file://${folder}/large\n`);
    const [fetch = ''] = findCommands('Give each task its input');
    await terminal.run(fetch, folder);
    t.equal(read('../sorted/0/files/sorted'), 'a\nb\n');
    t.match(read('../sorted/0/stderr'), /^\d+\n$/);
  });

  await t.test('make runs its recipes as tasks', async (t) => {
    writeFileSync(join(folder, 'Makefile'), 'all: a b\na b:\n\techo $$QUORATE_ATTEMPT > $@\n');
    const [[make = ''] = []] = findCommands('Use a shared disk').map((text) => text.split('\n'));
    await terminal.run(make, folder);
    t.same([read('../a'), read('../b')], ['1\n', '1\n']);
  });
});
