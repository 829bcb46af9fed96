/**
 * Secrets of applications with programs and the command line. secrets.long.ts has containers.
 *
 * The tests share one cluster, and later tests use the secrets that the first has set. The worker
 * has secrets of its own, and its TOKEN must never be confused with the application's TOKEN. 314159
 * stands for a value that no message may show.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Worker } from '../../../src/worker/index.ts';
import { CLI } from '../../support/command.ts';
import { cli, environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const folder = temporary(t);
const at = (name: string): string => join(folder, name);
mkdirSync(at('files'));
for (const name of ['TOKEN', 'OWN']) writeFileSync(at(`files/${name}`), 'of-the-worker\n');
const cluster = await TestCluster.start(t, {
  managers: 1,
  workers: ['w1'],
  workerArgs: ['--secrets', at('files')],
  plainText: 'such a cluster begins without a recovery key',
});
const { client } = cluster;
const managers = cluster.local.addresses;
const quorate = (line: string, input = '') => cli(t, line.split(' '), { managers, input });
/** Applies a file in which `%{` stands for `${`, which a template string would expand. */
const apply = (file: string) => quorate('apply -', file.replaceAll('%{', '${'));

t.test('programs and handlers get their values, and no output has them', async (t) => {
  t.match(await quorate('secrets set shop TOKEN', 'a b/c$&\n'), {
    stdout: 'TOKEN is set, at version 1\n',
    stderr: /secretsNotBackedUp/,
  });
  await quorate('secrets set shop KEY', 'first line\nlast line\n');

  const applied = await apply(`name: shop
secrets: [TOKEN, KEY]
services:
  api:
    run: [sh, -c, 'echo "$A $B $OWN [$TOKEN]" | cat - %{files.dir}/key | tee ${at('api')}; sleep 1h']
    env: { A: '%{secrets.TOKEN.url} $%{secrets.TOKEN}', B: { secret: TOKEN } }
    secrets: [OWN]
    files: [{ target: key, secret: KEY }]
    healthCheck: { run: [test, -s, ${at('api')}] }
    update: { minHealthyTime: 0 }
schedules:
  job:
    every: 1d
    workflow:
      tasks:
        - { id: handler, run: { type: handler, name: read }, secrets: [TOKEN] }
        - id: program
          run: { type: exec, argv: [sh, -c, 'echo $TOKEN $A | tee ${at('job')}'], env: { A: '%{secrets.TOKEN.url}' } }
          secrets: [TOKEN]
`);
  t.equal(applied.code, 0, applied.stderr);
  await waitFor('both lines', () => readFileSync(at('api'), 'utf8').includes('last'));
  // A has the value encoded for a URL, and an escaped reference. B has the plain value, and OWN is
  // the worker's. The service has not asked for a variable TOKEN. The file with KEY follows.
  t.equal(
    readFileSync(at('api'), 'utf8'),
    `a%20b%2Fc%24%26 \${secrets.TOKEN} a b/c$& of-the-worker []\nfirst line\nlast line\n`,
  );

  let handlerSecrets: unknown;
  const worker = new Worker({
    managers,
    handlers: {
      read: (_input, { secrets }) => {
        handlerSecrets = secrets;
      },
    },
  });
  t.teardown(() => worker.close());
  await worker.start();

  const { id: taskId } = await client.schedules.run('shop.job');
  t.match(await client.waitFor(taskId), { state: 'succeeded' });
  t.same(handlerSecrets, { TOKEN: 'a b/c$&' });
  t.equal(readFileSync(at('job'), 'utf8'), 'a b/c$& a%20b%2Fc%24%26\n');
  t.match(await client.getTask(`${taskId}:program`), { result: { output: '*** ***\n' } });
});

t.test('no request can name the secret of an application', async (t) => {
  const run = { type: 'exec', argv: ['sh', '-c', `echo $TOKEN > ${at('forged')}`] } as const;
  await t.rejects(client.submit({ run, secrets: ['shop:TOKEN'] }), { code: 'invalidRequest' });
  // A task that only looks like the application's gets the worker's secret.
  const alike = { id: 'shop.job:9', queue: 'shop.api', labels: { schedule: 'shop.job' } };
  await client.submit({ ...alike, run, secrets: ['TOKEN'] });
  await client.waitFor(alike.id);
  t.equal(readFileSync(at('forged'), 'utf8'), 'of-the-worker\n');
});

t.test('an env file warns of a value that it has expanded or emptied', async (t) => {
  const listWarnings = async (text: string) => {
    writeFileSync(at('warned.env'), text);
    const { stderr } = await quorate(`secrets set warned --from ${at('warned.env')}`);
    t.notMatch(stderr, /314159|secretExpanded.*PART/);
    return [...stderr.matchAll(/\[secret(Expanded|Emptied)\].*? of (\w+)/g)].map(
      ([, kind, name]) => `${name} ${kind}`,
    );
  };

  // These values are stored as they are written, so they cause no warning.
  const kept = `PART=314159\nEMPTY=\nSINGLE='a$PART'\nESCAPED="a\\$PART"\nDIGIT=a$1\n`;
  t.same(await listWarnings(`${kept}BARE=a$PART\nDOUBLED="a$$b"`), [
    'BARE Expanded',
    'DOUBLED Expanded',
  ]);
  t.same(await listWarnings('PART=\nEMPTY='), ['PART Emptied']);
  await quorate('secrets delete warned PART EMPTY SINGLE ESCAPED DIGIT BARE DOUBLED');
});

t.test('the error of a mistake does not repeat the value', async (t) => {
  writeFileSync(at('latin1'), 'TOKEN=314159\xe9', 'latin1');
  for (const line of [
    `shop --from ${at('latin1')}`,
    'shop TOKEN 314159',
    'shop TOKEN=314159',
    'shop TOKEN',
  ])
    t.match(await quorate(`secrets set ${line}`), { code: 2, stderr: /^(?!.*314159)/s });

  for (const values of ['{"A":314159}', '"314159"', '{"A":x314159}', '{"A":"314159\\u0000"}']) {
    const response = await cluster.fetch(`${managers[0]}/v1/secrets`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: `{"application":"shop","values":${values}}`,
    });
    t.match([response.status, await response.text()], [400, /^(?!.*314159)/s], values);
  }
});

const skip = spawnSync('script', ['--version']).error !== undefined && 'script is not installed';
t.test('the prompt hides what is typed', { skip }, async (t) => {
  const command = `${process.execPath} ${CLI} secrets set blog TYPED`;
  const env = { ...process.env, ...environmentFor(managers) };
  // script(1) gives the command a terminal.
  const terminal = spawn('script', ['-qec', command, '/dev/null'], { env });
  t.teardown(() => void terminal.kill('SIGKILL'));
  let screen = '';
  terminal.stdout.on('data', (text) => {
    screen += text;
  });

  await waitFor('the prompt', () => screen.includes('(hidden)'));
  // \x7f is the backspace key, so the typed value is 314159.
  terminal.stdin.write('31415x\x7f9\r');
  await once(terminal, 'close');
  t.match(screen, /^(?!.*3141).*TYPED is set/s);

  t.same((await client.secrets.set('blog', { TYPED: '314159' })).changed, []);
  t.match(await quorate('secrets delete blog TYPED'), { code: 0 });
});

t.test('a restore has the values only if it asks with the key', async (t) => {
  // The backup `omitted` is made without a recovery key, and the backup `sealed` with one.
  t.match(await quorate('status'), { stdout: /Backups omit the values of secrets/ });
  t.match(await quorate(`backup ${at('omitted')}`), { stderr: /not contain the values/ });
  t.match(await quorate(`backup inspect ${at('omitted')}`), { stdout: /lacks the values/ });

  const key = `--recovery-key-file ${at('key')}`;
  await quorate(`backup key ${key}`);
  t.same((await client.secrets.set('shop', { TOKEN: 'another' })).warnings, []);
  t.match(JSON.parse((await quorate(`backup --json ${at('sealed')}`)).stdout), {
    keepsSecrets: true,
  });

  /** `line` is the name of a backup, followed by flags. */
  const restore = (line: string) =>
    quorate(`restore --json --data-dir ${temporary(t)} ${at(line)}`);
  for (const [line, missing] of [
    [`omitted ${key} --with-secrets`, ['shop:KEY', 'shop:TOKEN']],
    [`sealed ${key}`, ['shop:KEY', 'shop:TOKEN']],
    [`sealed ${key} --with-secrets`, []],
  ] as const)
    t.same(JSON.parse((await restore(line)).stdout).missingSecrets, missing, line);

  // Without --with-secrets, both KEY and TOKEN lack a value. --yes only fills the flag's place.
  for (const [flag, count] of [
    ['--yes', 2],
    ['--with-secrets', 0],
  ] as const) {
    const { data } = JSON.parse((await restore(`sealed ${key} ${flag}`)).stdout);
    const { code, stdout } = await quorate(
      `recover --yes --data-dir ${data} --salvage-to ${temporary(t)}`,
    );
    t.same(
      [code, stdout.match(/has no value/g)?.length ?? 0],
      [0, count],
      'a salvage lists them too',
    );
  }

  writeFileSync(at('key'), 'wrong');
  t.match(await restore(`sealed ${key} --with-secrets`), { stderr: /recoveryKeyWrong/ });
});
