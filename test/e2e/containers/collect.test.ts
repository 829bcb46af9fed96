/** Collecting files from containers. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { packFiles } from '../../../src/client/files/pack-files.ts';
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

    /** Returns the finished task. */
    async function submit(script: string, collect: string[], more: object, options: object = {}) {
      const run = { type: 'container' as const, image: IMAGE, command: ['sh', '-ec', script] };
      const task = { run: { ...run, collect, ...more }, maxAttempts: 1, ...options };
      return client.waitFor((await client.submit(task)).id);
    }

    /** Returns the collected paths, or the error. */
    async function collect(script: string, patterns: string[], more: object = {}) {
      const { id, state, result } = await submit(script, patterns, more);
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

    await t.test('links to collected files are left out, and hard links are files', async (t) => {
      const job = { cwd: '/job' };
      const linked = `${write}; ln -s deep out/latest`;
      t.same(await collect(linked, ['out'], job), ['out/a.csv', 'out/deep/b.png']);
      t.same(await collect(linked, ['out/latest', 'out/deep'], job), ['out/deep/b.png']);
      t.match(await collect(linked, ['out/latest', 'out/a.csv'], job), /latest is a link to deep/);

      const hard = `${write}; echo x > out/z1; ln out/a.csv out/z; ln out/a.csv 'out/z[1]'`;
      const { id } = await submit(hard, ['out/{z,z1}'], job);
      const paths = await client.saveFiles(id, join(folder, id));
      t.same(
        paths.sort().map((path) => [path, readFileSync(join(folder, id, path), 'utf8')]),
        [
          ['out/z', 'a\n'],
          ['out/z1', 'x\n'],
        ],
      );
      const expected = engine.kind === 'podman' ? /z\[1\] is not a regular file/ : ['out/z[1]'];
      t.match(await collect(hard, ['out/z?1?'], job), expected);
    });

    await t.test('a failure and a timeout keep their files', async (t) => {
      const archive = await packFiles('.', { cwd: t.testdir({ 'sent.txt': '' }) });
      for (const [end, timeout] of [
        ['exit 3', '10m'],
        ['sleep 600', '8s'],
      ] as const) {
        const script = `echo a > report.txt; ${end}`;
        const { id, result } = await submit(script, ['*.txt', 'missing'], {}, { archive, timeout });
        t.match(result?.error, /^(exited with code 3|timed out)/);
        t.same(await client.saveFiles(id, join(folder, id), { allowFailed: true }), ['report.txt']);
      }
    });

    await t.test('a command that no shell has started has its directory in PWD', async (t) => {
      const run = { type: 'container' as const, image: IMAGE, command: ['env'] };
      const archive = await packFiles('.', { cwd: t.testdir({ 'sent.txt': '' }) });
      const print = async (submitted: Promise<{ id: string }>) =>
        (await client.waitFor((await submitted).id)).result?.output;
      t.match(await print(client.submit({ run: { ...run, cwd: '/job' } })), /^PWD=\/job$/m);
      t.match(await print(client.submit({ run, archive })), /^PWD=\/quorate-work$/m);
    });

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

    await t.test('a rewrite is noticed although it restores the size and the time', async (t) => {
      const sent = temporary(t);
      mkdirSync(join(sent, 'out'), { recursive: true });
      const outputs = ['kept', 'unpacked', 'copied', 'edited', 'first', 'second'];
      for (const path of ['input', ...outputs.map((name) => `out/${name}`)]) {
        writeFileSync(join(sent, path), path === 'out/first' ? 'one' : 'old');
        utimesSync(join(sent, path), 1_700_000_000, 1_700_000_000);
      }
      execFileSync('tar', ['--mode=664', '-cf', 'trial.tar', 'out/unpacked'], { cwd: sent });

      const script = [
        'tar -xf trial.tar',
        'cp -p input out/copied',
        'printf new > out/edited && touch -r input out/edited',
        'cp -p out/first out/second',
        'test "$(stat -c %a input)" = 644',
      ].join('\n');
      const archive = await packFiles('.', { cwd: sent });
      const { id, result } = await submit(script, ['out'], {}, { archive });
      t.equal(result?.exitCode, 0);

      const paths = await client.saveFiles(id, join(folder, id));
      t.same(
        paths.sort().map((path) => [path, readFileSync(join(folder, id, path), 'utf8')]),
        [
          ['out/copied', 'old'],
          ['out/edited', 'new'],
          ['out/second', 'one'],
          ['out/unpacked', 'old'],
        ],
      );
    });
  },
);
