/** `--send` and `--stdin` on real processes. The workers' own directory has none of the files. */
import { execFile, spawn } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { packFiles } from '../../../src/client/index.ts';
import { Worker } from '../../../src/worker/index.ts';
import { CLI } from '../../support/command.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';

t.setTimeout(600_000);

const DATA = randomBytes(3_000_000);
const CHECKSUM = createHash('sha256').update(DATA).digest('hex');
/** Fails in a folder that an earlier attempt has used, or in which it cannot write. */
const JOB = '#!/bin/sh\nset -e\nmkdir lib/once\necho >>lib/data.copy\nsha256sum lib/data\nls -A\n';

/** Returns a function that runs a line of the shell in a new project. */
function createProject(t: Test, managers: readonly string[]) {
  const cwd = temporary(t);
  mkdirSync(join(cwd, 'lib'));
  writeFileSync(join(cwd, 'lib/data'), DATA);
  writeFileSync(join(cwd, 'lib/data.copy'), '');
  writeFileSync(join(cwd, 'job.sh'), JOB, { mode: 0o755 });
  writeFileSync(join(cwd, '.env'), 'PASSWORD=x');

  const env = { ...process.env, ...environmentFor(managers), QUORATE_CONFIG: '/dev/null' };
  const prelude = `quorate() { '${process.execPath}' '${CLI}' "$@"; }; exec </dev/null; `;
  const sh = (line: string) =>
    new Promise((resolve) => {
      execFile('sh', ['-c', prelude + line], { cwd, env }, (error, stdout, stderr) =>
        resolve({ code: error?.code ?? 0, stdout, stderr }),
      );
    });
  return { cwd, sh };
}

const LISTING = `${CHECKSUM}  lib/data\njob.sh\nlib\n`;

t.test('programs', async (t) => {
  const cluster = await TestCluster.start(t, { workers: ['w1'] });
  const { cwd, sh } = createProject(t, cluster.local.addresses);

  t.match(await sh('quorate run --send . -- ./job.sh'), {
    code: 0,
    stdout: LISTING,
    stderr: /not sent.*: \.env\n/,
  });
  t.match(await sh('quorate run --send lib --cwd lib --stdin -- cmp data <lib/data'), { code: 0 });
  t.match(await sh("echo hi | quorate run --stdin --cwd / -- sh -c 'cat; pwd'"), {
    stdout: 'hi\n/\n',
  });
  t.match(await sh('quorate run -- gzip <job.sh'), {
    code: 1,
    stderr: /stdin is not sent.*Bad file descriptor.*--stdin/s,
  });
  t.match(await sh('seq 2 | while read n; do quorate run -q -- echo $n; done'), {
    stdout: '1\n2\n',
    stderr: '',
  });
  const eachLine = `printf 'a b\\r\\n\\nb\\rc' | quorate run --each-line - -- printenv QUORATE_ARRAY_INPUT`;
  t.match(await sh(`${eachLine} | grep -o '[abc ]*$' | sort`), { stdout: /^ *a b\n *b\n *c\n$/ });

  t.match(await sh('echo hi | quorate submit --wait -- gzip'), { code: 1, stderr: /--stdin/ });

  await t.test(
    'input that is not sent fails a workflow, and a task that nobody awaits',
    async (t) => {
      writeFileSync(join(cwd, 'lib/zip.yaml'), 'tasks: [{id: a, run: gzip, maxAttempts: 1}]');
      t.match(await sh('quorate run --id zip --file lib/zip.yaml <job.sh'), {
        code: 1,
        stderr: /stdin is not sent.*Bad file descriptor.*--send, or add <\/dev\/null/s,
      });
      t.match(await sh('quorate submit --id zip --file lib/zip.yaml'), {
        stderr: /zip was submitted before and has failed/,
      });
      t.match(await sh('echo hi | quorate submit --wait --file lib/zip.yaml'), {
        code: 1,
        stderr: /--send/,
      });
      t.match(await sh('quorate run --stdin --file lib/zip.yaml'), { code: 2, stderr: /--send/ });

      await sh('quorate submit --id unwatched --max-attempts 1 -- gzip <job.sh');
      t.match(await cluster.client.waitFor('unwatched'), { state: 'failed' });
    },
  );

  await t.test('the programs of --each-line cannot read stdin', async (t) => {
    const refused = { code: 1, stderr: /\$QUORATE_ARRAY_INPUT/ };
    t.match(await sh('seq 1 | quorate run --each-line - -- sha256sum'), refused);
    t.match(await sh('quorate submit --wait --max-attempts 1 --each-line .env -- cat'), refused);

    await sh('quorate schedules add lines --every 1d --max-attempts 1 --each-line .env -- cat');
    const { id } = await cluster.client.schedules.run('lines');
    t.match(await cluster.client.waitFor(id), { state: 'failed' });
  });

  await t.test('a list may be larger than a task, and come from a slow pipe', async (t) => {
    const submit = 'quorate submit --id long --delay 1h --each-line - -- true';
    t.match(await sh(`{ seq -f %020000.0f 99; sleep 0.2; echo last; } | ${submit}`), { code: 0 });
    t.match(await cluster.client.workflows.get('long'), { size: 100 });
  });

  await t.test('a program reads an empty input if ours is empty, or used up', async (t) => {
    const empty = { code: 0, stdout: /\b0\n$/, stderr: '' };
    t.match(await sh('quorate run -q -- wc -c <lib/data.copy'), empty);
    t.match(await sh('quorate run -q --each-line .env --stdin -- wc -c'), empty);
    t.match(await sh("echo 'tasks: [{id: a, run: wc -c}]' | quorate run -q --file -"), empty);

    await sh(': | quorate submit --id cron -- wc -c');
    t.match(await cluster.client.waitFor('cron'), { state: 'succeeded' });
  });

  await t.test('a repeated sweep, whose elements are synced before they appear', async (t) => {
    const bin = temporary(t);
    const probe = `#!/bin/sh\nls "$2" >>${bin}/named; cat "$2"/.partial-*/stdout >>${bin}/written\n`;
    writeFileSync(join(bin, 'sync'), probe, { mode: 0o755 });
    const sweep = 'quorate run --id twice --send . --array 1-1 --output-dir runs/1 -- echo hi';

    t.match(await sh(`PATH=${bin}:$PATH; ${sweep} && ${sweep} && cat runs/1/1/stdout`), {
      code: 0,
      stdout: 'hi\n',
      stderr: /twice was submitted before/,
    });
    const seen = ['named', 'written'].map((name) => readFileSync(join(bin, name), 'utf8'));
    t.same(seen, ['', 'hi\n']);

    t.match(await sh(`touch job.sh; ${sweep}`), { stderr: /sent files or their times differ/ });
  });

  await t.test('Ctrl-C stops a script', async (t) => {
    const { client, local } = cluster;
    await client.submit({ id: 'later', run: ['true'], delay: '1h' });
    const env = { ...process.env, ...environmentFor(local.addresses) };

    for (const command of ['run -- sleep 600', 'wait later']) {
      const script = `'${process.execPath}' '${CLI}' ${command}; echo continued`;
      const shell = spawn('bash', ['-c', script], { env, detached: true });
      const stdout = text(shell.stdout);
      await once(shell.stderr, 'data');
      process.kill(-(shell.pid as number), 'SIGINT');
      t.equal(await stdout, '', command);
    }
  });

  await t.test('files', async (t) => {
    writeFileSync(
      join(cwd, 'lib/flow.yaml'),
      'send: [data]\ntasks: [{id: a, run: sha256sum data}]',
    );
    t.match(await sh('quorate run --file lib/flow.yaml'), { code: 0, stdout: RegExp(CHECKSUM) });

    const schedule = '{every: 1h, task: {send: ., run: [./job.sh]}}';
    writeFileSync(join(cwd, 'app.yaml'), `schedules: {hourly: ${schedule}}`);
    t.match(await sh('quorate apply app.yaml | wc -c'), { stdout: /^ *\d{1,3}\n$/ });
    const { id } = await cluster.client.schedules.run('hourly');
    t.match(await cluster.client.waitFor(id), { state: 'succeeded' });

    t.match(await sh('quorate schedules add daily --every 1d --send . -- ./job.sh <job.sh'), {
      code: 0,
      stderr: /stdin is not sent/,
    });
    const daily = await cluster.client.schedules.run('daily');
    t.match(await cluster.client.waitFor(daily.id), { result: { output: RegExp(CHECKSUM) } });
  });

  await t.test('an array continues through a killed leader', async (t) => {
    const { client } = cluster;
    const archive = await packFiles(['job.sh', 'lib/data'], { cwd });
    await client.submit({ id: 'sweep', run: ['./job.sh'], array: { from: 1, to: 20 }, archive });
    await cluster.killLeader();

    t.match(await client.waitFor('sweep'), { state: 'succeeded' });
    for (let index = 1; index <= 20; index++)
      t.match(await client.getTask(`sweep:${index}`), { result: { output: LISTING } });
  });
});

t.test('without a supervisor, and before the upgrade is finished', async (t) => {
  const cluster = await InProcessCluster.open(t);
  const managers = [cluster.addressOf(1)];
  const options = { nodeId: 'w', dataDir: null, exec: true, isolation: 'group' } as const;
  await cluster.closing(new Worker({ managers, ...options })).start();
  const { cwd, sh } = createProject(t, managers);

  t.match(await sh('echo hi | quorate run --stdin -- cat'), { code: 0, stdout: 'hi\n' });
  t.match(await sh('echo hi | quorate run -- cat'), { code: 1 });
  await cluster.lowerVersion({ number: 11, release: '0.14.0', next: null });
  t.match(await sh('echo hi | quorate run -- cat'), { code: 0, stdout: '' });
  writeFileSync(join(cwd, 'cat.yaml'), 'tasks: [{id: a, run: cat}]');
  for (const command of ['run', 'submit --wait'])
    t.match(await sh(`echo hi | quorate ${command} --file cat.yaml`), { code: 0 }, command);
});

t.test('containers', { skip: PrivateEngine.missing() ?? false }, async (t) => {
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const workerArgs = ['--docker-host', engine.socket, '--allow-user', '1234'];
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'], workerArgs });
  const { sh } = createProject(t, cluster.local.addresses);
  const run = `quorate run --image ${IMAGE} --network none --user 1234`;

  t.match(await sh(`${run} --send . --stdin -- ./job.sh <lib/data`), { code: 0, stdout: LISTING });
  t.match(await sh(`${run} --stdin -- sha256sum <lib/data`), { stdout: `${CHECKSUM}  -\n` });
  t.match(await sh(`echo hi | ${run} -- cat`), { stderr: /stdin is not sent/ });

  // The sender's clock is ahead, so that the container starts within the second of the edit.
  const edit = "echo 1 | tee lib/same >lib/changed; touch -d '1 second' lib/changed";
  const rewrite = "sh -c 'test lib/changed -nt lib/data && echo 2 >lib/changed'";
  const collect = `${run} --send . --collect lib --output-dir out -- ${rewrite}`;
  t.match(await sh(`${edit}; ${collect} && ls out/0/files/lib`), { code: 0, stdout: 'changed\n' });
});
