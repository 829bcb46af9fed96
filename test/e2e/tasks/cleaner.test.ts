/** The real systemd-tmpfiles cleans the worker's temporary directory while work is running. */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { HostsFiles } from '../../../src/worker/executors/docker/networks/hosts-files.ts';
import { startCli, TestCluster, temporary, waitForExit } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const isMissing = spawnSync('systemd-tmpfiles', ['--version']).error !== undefined;
const OPTIONS = { skip: isMissing && 'systemd-tmpfiles is not installed', timeout: 0 };

/** Deletes everything in `directory` that is not protected, whatever its age. */
function clean(t: Test, directory: string): void {
  writeFileSync(join(directory, 'stray'), '');
  execFileSync('systemd-tmpfiles', ['--clean', '-'], { input: `e ${directory} - - - 0\n` });
  t.notOk(existsSync(join(directory, 'stray')), 'the cleaner has run');
}

for (const isolation of ['tree', 'group'])
  t.test(`a job keeps its files with the isolation ${isolation}`, OPTIONS, async (t) => {
    const [tmp, gates] = [temporary(t), temporary(t)];
    const { client } = await TestCluster.start(t, {
      managers: 1,
      workers: ['w1'],
      workerArgs: ['--isolation', isolation],
      env: { TMPDIR: tmp },
    });

    // The second job gets the supervisor of the first.
    for (const gate of [join(gates, 'first'), join(gates, 'second')]) {
      const script = `echo one > $TMPDIR/out; touch ${gate}.reached
        until [ -e ${gate} ]; do sleep 0.05; done; echo two >> $TMPDIR/out; cat $TMPDIR/out`;
      const run = { type: 'exec' as const, argv: ['sh', '-ec', script] };
      const { id } = await client.submit({ run, maxAttempts: 1 });
      await waitFor('the job', () => existsSync(`${gate}.reached`));

      clean(t, tmp);
      writeFileSync(gate, '');
      t.equal((await client.waitFor(id, { timeout: WAIT_MS })).result?.output, 'one\ntwo\n');
    }
  });

t.test('a Python handler can still use multiprocessing', OPTIONS, async (t) => {
  const [tmp, file] = [temporary(t), join(temporary(t), 'tasks.py')];
  writeFileSync(
    file,
    `import multiprocessing
from quorate import handler

@handler
def total(input, context):
    child = multiprocessing.get_context("spawn").Process(target=print)
    child.start()
    child.join()
    return child.exitcode
`,
  );
  const { client, local } = await TestCluster.start(t, {
    managers: 1,
    workers: [],
    env: { TMPDIR: tmp },
  });
  await local.startWorker('w1', ['--handlers', file]).ready;
  const run = async () => {
    const { id } = await client.submit('total', null, { maxAttempts: 1 });
    return (await client.waitFor(id, { timeout: WAIT_MS })).result;
  };

  t.match(await run(), { value: 0 });
  clean(t, tmp);
  t.match(await run(), { value: 0 });
});

t.test('quorate dev keeps the data of its managers', OPTIONS, async (t) => {
  const tmp = temporary(t);
  const args = ['dev', '--managers', '1', '--workers', '0', '--port', '31400'];
  const dev = startCli(t, args, { env: { TMPDIR: tmp } });
  await waitFor('it to serve', () => /ready: /.test(dev.stdout()), dev.stderr);

  clean(t, tmp);
  t.match(readdirSync(tmp, { recursive: true }).join(), /\bCURRENT\b/, 'LevelDB needs this file');
  dev.process.kill('SIGINT');
  await waitForExit('dev to end', dev);
});

t.test('the hosts files of containers stay', OPTIONS, async (t) => {
  const tmp = temporary(t);
  process.env['TMPDIR'] = tmp;
  const files = new HostsFiles({ hostsDir: null, nodeId: 'n' });
  const path = await files.write('shop', 'web', [{ name: 'db', host: '10.0.0.2' }]);

  clean(t, tmp);
  t.match(readFileSync(path, 'utf8'), /10\.0\.0\.2 db/);
  await files.prune(() => false);
  t.same(readdirSync(tmp), []);
});
