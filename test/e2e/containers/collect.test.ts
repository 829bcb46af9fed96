/** Collecting files from containers. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(0);

t.test(
  'a container collects',
  { skip: PrivateEngine.missing() ?? false, timeout: 0 },
  async (t) => {
    const engine = await PrivateEngine.start();
    t.teardown(() => engine.close());
    const cluster = await TestCluster.start(t, {
      managers: 1,
      workers: ['w1'],
      workerArgs: ['--docker-host', engine.socket],
    });
    const { client } = cluster;
    const folder = temporary(t);

    /** Returns the collected paths, or the error. */
    async function collect(script: string, patterns: string[], more: object = {}) {
      const run = { type: 'container' as const, image: IMAGE, command: ['sh', '-ec', script] };
      const { id } = await client.submit({
        run: { ...run, collect: patterns, ...more },
        maxAttempts: 1,
      });
      const { state, result } = await client.waitFor(id);
      return state === 'succeeded'
        ? (await client.saveFiles(id, join(folder, id))).sort()
        : result?.error;
    }

    const write =
      'mkdir -p out/deep; echo a > out/a.csv; echo b > out/deep/b.png; echo c > top.txt';
    t.same(await collect(write, ['out/*.csv', 'out/deep', 'top.txt'], { cwd: '/job' }), [
      'out/a.csv',
      'out/deep/b.png',
      'top.txt',
    ]);
    t.same(await collect(write, ['*.txt', 'out/**/*.png']), ['out/deep/b.png', 'top.txt'], 'in /');

    t.match(await collect(write, ['other/*']), /no file that matches "other\/\*"/);
    t.match(await collect(`${write}; ln -s out link`, ['link/deep/*']), /link is a link/);
    t.match(
      await collect(`${write}; ln -s /etc/passwd out/x.csv`, ['out/*.csv']),
      /x.csv is a link/,
    );

    await t.test('what was sent is output only if it was rewritten', async (t) => {
      const sent = temporary(t);
      for (const name of ['kept.txt', 'changed.txt']) writeFileSync(join(sent, name), 'old');
      const results = join(folder, 'results');
      const flags = [
        '--image',
        IMAGE,
        '--send',
        sent,
        '--collect',
        '**/*.txt',
        '--output-dir',
        results,
      ];
      const script = 'printf new > changed.txt';
      t.match(await cluster.cli('run', ...flags, '--', 'sh', '-c', script), { code: 0 });
      t.match(JSON.parse(readFileSync(join(results, '0/task.json'), 'utf8')), {
        files: { count: 1 },
      });
    });
  },
);
