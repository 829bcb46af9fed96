/** Files as people save them, and commands as people paste them, with the real command line. */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createHttpTransport, QuorateClient, Worker } from '../../../src/index.ts';
import { CLI } from '../../support/command.ts';
import { cli, environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const folder = temporary(t);
const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
const { client } = cluster;
const managers = cluster.local.addresses;
const env = environmentFor(managers);

const quorate = (line: string, input = '') => cli(t, line.split(' '), { managers, input });
const pipe = (line: string, input: Buffer) =>
  spawnSync(process.execPath, [CLI, ...line.split(' ')], { env, input, encoding: 'utf8' });

/** Runs a line in a shell in which `quorate` is the given command. */
const paste = (line: string, command = `"${process.execPath}" "${CLI}"`): string =>
  execFileSync('bash', ['--norc', '-c', `quorate() { ${command} "$@"; }; ${line}`], {
    env,
    cwd: folder,
    encoding: 'utf8',
  });

t.test('a secret loses its byte order mark, and bytes that are no text are refused', async (t) => {
  const setTo = (bytes: Buffer) => pipe('secrets set shop KEY', bytes);
  await client.secrets.set('shop', { KEY: 'Grüße' });

  for (const encoding of ['utf8', 'utf16le'] as const)
    t.match(setTo(Buffer.from('\ufeffGrüße\r\n', encoding)).stdout, /KEY is unchanged/);
  t.match(setTo(Buffer.from('Grüße', 'latin1')), { status: 2, stderr: /store it as base64/ });

  const envFile = Buffer.from('\ufeffUSER=Grüße\r\nKEY=${USER} # note\r\n', 'utf16le');
  t.match(pipe('secrets set shop --from -', envFile).stdout, /KEY is unchanged/);
});

t.test('apply refuses a key whose schedule or service exists under its former id', async (t) => {
  const definitions = {
    schedules: "{ cron: '0 7 1 1 *', task: { name: report } }",
    services: '{ run: sleep 1h, replicas: 0 }',
  };

  for (const [section, definition] of Object.entries(definitions))
    for (const [prefix, id] of [
      ['', '700'],
      ['blog.', '800'],
    ]) {
      const name = prefix === '' ? '' : 'name: blog\n';
      const apply = (key: string, flags = '') =>
        quorate(`apply -${flags}`, `${name}${section}:\n  ${key}: ${definition}`);
      t.match(await apply(`0${id}`, ' --dry-run'), { code: 0, stdout: /0[78]00/ }, 'a new id');
      t.match(await apply(`${id}`), { code: 0 });

      t.match(await apply(`0${id}`), {
        code: 2,
        stderr: new RegExp(
          `stdin:\\d: .*both would run.* quorate ${section} delete ${prefix}${id}`,
        ),
      });
      t.match(await apply(`"0${id}"`, ' --dry-run'), { code: 0 }, 'a key in quotes never changed');
    }

  const other = `name: shop\nschedules: { 0800: ${definitions.schedules} }`;
  t.match(await quorate('apply - --dry-run', other), { code: 0 }, "another application's id");
  t.strictSame((await client.schedules.list()).map(({ id }) => id).sort(), ['700', 'blog.800']);
});

t.test('submit says how far it has come if a pipe ends in bytes that are no text', async (t) => {
  const line = `{"name":"none","queue":"piped","input":"${'x'.repeat(200)}"}\n`;
  const bytes = Buffer.from(`${line.repeat(1500)}Grüße\n`, 'latin1');

  t.match(pipe('submit --file -', bytes), { status: 2, stderr: /tasks submitted.*not text/s });
});

t.test('a file that would exhaust the heap is refused before it is parsed', async (t) => {
  const path = join(folder, 'large.yaml');
  const task = '  - { id: a, run: [echo, hello] }\n';

  for (const [text, stderr] of [
    [`tasks:\n${task.repeat(270_000)}`, /large\.yaml cannot be read: .*limit of 8/],
    [`tasks:\n${task.repeat(100_000)}`, /large\.yaml:1: .*too large for the memory/],
    [`id: "${'x'.repeat(8_000_000)}"`, /large\.yaml:1: .*too large for the memory/],
  ] as const) {
    writeFileSync(path, text);
    const options = { managers, env: { NODE_OPTIONS: '--max-old-space-size=128' } };
    t.match(await cli(t, ['submit', '--file', path], options), { code: 2, stderr });
  }
});

t.test(
  'so is a line of tasks with millions of values, and the next line is submitted',
  async (t) => {
    const path = join(folder, 'dense.jsonl');
    const dense = `{"name": "echo", "input": [${'{},'.repeat(8_000_000)}1]}`;
    writeFileSync(path, `${dense}\n{"id": "after-dense", "run": ["true"]}\n`);

    const options = { managers, env: { NODE_OPTIONS: '--max-old-space-size=256' } };
    t.match(await cli(t, ['submit', '--file', path], options), {
      code: 1,
      stdout: /after-dense/,
      stderr: /line 1: it has too many values/,
    });
  },
);

t.test('the command from explain ends the wait, whatever its name', async (t) => {
  const names = ['approve $5 refund', '$(touch ran)', "--it's\tdone"];
  const options = { managers: `${managers.join(',')},`, token: env['QUORATE_TOKEN'] };
  const worker = new Worker({
    ...options,
    nodeId: 'waiter',
    handlers: { wait: (name: string, { waitForSignal }) => waitForSignal(name) },
  });
  const ownClient = new QuorateClient(options);
  t.teardown(() => Promise.all([worker.close(), ownClient.close()]));
  await worker.start();

  for (const name of names) {
    const { id } = await ownClient.submit('wait', name);
    await waitFor('the wait', async () => (await client.getTask(id)).pendingReason === 'suspended');

    const { stdout } = await quorate(`explain ${id}`);
    paste(/quorate signal .*/.exec(stdout)?.[0] ?? 'false');

    t.match(await client.waitFor(id, { timeout: '2m' }), { state: 'succeeded' }, name);
  }
  t.notOk(existsSync(join(folder, 'ran')));
});

t.test('signal keeps every digit of a long number', async (t) => {
  const transport = createHttpTransport({
    token: env['QUORATE_TOKEN'] as string,
    parseNumber: (text) => `exactly ${text}`,
  });
  const reader = new QuorateClient({ managers, transport });
  t.teardown(() => Promise.all([reader.close(), transport.close()]));

  const [integer, decimal] = ['1234567890123456789', '0.12345678901234567890123'];
  const cases = [
    [integer, `exactly ${integer}`],
    [decimal, `exactly ${decimal}`],
    [
      `{"ids":[-${integer}],"price":${decimal}}`,
      { ids: [`exactly -${integer}`], price: `exactly ${decimal}` },
    ],
  ] as const;
  for (const [text, stored] of cases) {
    const { id } = await client.submit('receive', null);
    t.match(await quorate(`signal ${id} paid ${text}`), { code: 0, stderr: '' }, text);
    t.match(await reader.listCheckpoints(id), [{ kind: 'signal', value: stored }], text);
  }
});

t.test('the command from init has the directory as one word', async (t) => {
  const directory = join(folder, "it's $(my) data");
  const { stdout } = await cli(t, ['init', '--data-dir', directory]);

  const words = paste(/quorate manager .*/.exec(stdout)?.[0] ?? 'false', "printf '%s\\n'");
  t.equal(words, `manager\n--data-dir\n${directory}\n`);
});

t.test('the commands from restore and salvage have each path as one word', async (t) => {
  const at = (name: string): string => join(folder, `${name} it's $(my) data`);
  const pasteWords = (output: string, pattern: RegExp): string[] =>
    paste(pattern.exec(output)?.[0] ?? 'false', "printf '%s\\n'")
      .trimEnd()
      .split('\n');
  const run = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await cli(t, args, { managers });
    t.equal(code, 0, stderr);
    return stdout + stderr;
  };

  const lost = await TestCluster.start(t, { managers: 1, workers: [] });
  const backup = join(folder, 'state.backup');
  t.match(await lost.cli('backup', backup), { code: 0 });
  await lost.stop();

  const flags = ['--name', 'm1', '--yes'];
  const toStart = (directory: string) => [
    'manager',
    '--data-dir',
    directory,
    '--name',
    'm1',
    '--listen',
    'HOST:PORT',
  ];
  const copied = await run('restore', backup, '--data-dir', at('copy'), ...flags);
  t.same(pasteWords(copied, /quorate manager .*/), toStart(at('copy')));

  const replaced = await run('restore', backup, '--data-dir', at('new'), '--take-over', ...flags);
  t.same(pasteWords(replaced, /quorate manager .*/), toStart(at('new')));

  const salvaged = await run(
    'recover',
    '--data-dir',
    at('new'),
    '--salvage-to',
    at('saved'),
    '--yes',
  );
  t.same(pasteWords(salvaged, /quorate manager .*/), ['manager', '--data-dir', at('saved')]);
});
