/** Plays the table of slips on a real cluster, and then the deliberate calls that resemble them. */
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify, types } from 'node:util';
import { program } from '../../../src/cli/program.ts';
import { cli, environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';
import * as table from './slip-table.ts';

t.setTimeout(0);

const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
const { client } = cluster;
const [address = ''] = cluster.local.addresses;
const tokenFile = cluster.local.tokenFile('admin');

await client.queues.upsert('mail', { concurrency: 5 });
await client.queues.pause('held');
for (const id of ['waiting', 'ended'])
  await client.submit({ id, name: 'send', queue: 'mail', delay: '1d' });
await client.cancel('ended');
await client.secrets.set('shop', { KEY: 'old' });
await client.apply(table.SHOP);
await client.applications.waitFor('shop');

const folder = temporary(t);
const cutFile = join(folder, 'shop.yaml');
writeFileSync(cutFile, 'name: shop\n');

/** A change that a user makes to anything else adds an event. */
async function readState() {
  const [{ paused }, tasks, queue, events] = await Promise.all([
    client.cluster.get(),
    client.listTasks(),
    client.queues.get('mail'),
    client.listAuditEvents(),
  ]);
  return {
    paused,
    tasks: tasks.map(({ id, state, priority }) => ({ id, state, priority })),
    settings: queue.settings,
    application: await client.applications.get('shop'),
    events: events.length,
  };
}
const before = await readState();

/** Calls a method such as `queues.pause` without types, as plain JavaScript does. */
function call(name: string, args: readonly unknown[]): Promise<unknown> {
  const [method = '', field] = name.split('.').reverse();
  const owner = field === undefined ? client : Reflect.get(client, field);
  return owner[method](...args);
}

const post = (path: string, body?: string): Promise<Response> =>
  cluster.fetch(address + path, {
    method: 'POST',
    ...(body !== undefined && { body, headers: { 'content-type': 'application/json' } }),
  });

t.test('slips in the SDK', async (t) => {
  for (const [name, { args, slips = [] }] of Object.entries(table.METHODS)) {
    const surplus = [{ dryRun: true }, 'mail'].map(
      (value) => [[...args, value], /got a surplus argument/] as const,
    );
    for (const [given, message] of [...surplus, ...slips])
      await t.rejects(
        call(name, given),
        { code: 'invalidRequest', message },
        `${name} ${JSON.stringify(given)}`,
      );
  }
  t.same(await readState(), before);
});

t.test('slips on the command line', async (t) => {
  // The commands run in this process, because a process for each line would take much longer.
  Object.assign(process.env, environmentFor([address]));
  t.teardown(() => {
    for (const name of Object.keys(environmentFor([address]))) delete process.env[name];
  });

  for (const [name, slips] of Object.entries(table.COMMANDS)) {
    for (const [line, message] of slips) {
      const argv = `${name} ${line}`.split(/ +/).map((word) => (word === 'FILE' ? cutFile : word));
      const parsing = (await program(argv)).parseAsync(argv, { from: 'user' });
      await t.rejects(parsing, { message }, `${name} ${line}`);
    }
  }
  t.same(await readState(), before);
});

t.test('an empty variable does not fall back to a saved login', async (t) => {
  const home = { XDG_CONFIG_HOME: temporary(t) };
  const run = (line: string, env = {}) => cli(t, line.split(' '), { env: { ...home, ...env } });
  const empty = { QUORATE_MANAGERS: '', QUORATE_TOKEN: '' };

  const { stderr: withoutLogin } = await run(`queues --managers ${address}`, empty);
  t.match(withoutLogin, /certificateUntrusted/, 'without a login, empty counts as not set');
  t.match(await run(`login ${address} --token-file ${tokenFile}`, empty), { code: 0 });

  for (const [env, stderr] of table.VARIABLES)
    t.match(await run('purge --older-than 0', env), { code: 2, stderr });
  t.match(await run(`purge --older-than 0 --managers ${address}`, empty), {
    code: 2,
    stderr: /QUORATE_TOKEN is set but empty/,
  });
  t.same(await readState(), before);

  t.match(await run('queues'), { code: 0 }, 'the login works without the variables');
  t.match(await run(`queues --managers ${address} --token-file ${tokenFile}`, empty), { code: 0 });
  t.match(await run('apply --schema', empty), { code: 0 }, 'this command needs no cluster');
});

t.test('slips over HTTP', async (t) => {
  for (const [[path, body], detail] of table.REQUESTS)
    t.match(await (await post(path, body)).json(), { code: 'invalidRequest', detail }, path);
  t.same(await readState(), before);
});

t.test('slips in Python', NEEDS_PYTHON, async (t) => {
  const slips = Object.entries(table.PYTHON_METHODS).flatMap(([name, rows]) =>
    rows.map(([args, error]) => ({ code: `client.${name}(${args})`, error })),
  );
  const script = `from quorate.client import QuorateClient
client = QuorateClient()
for code in ${JSON.stringify(slips.map(({ code }) => code))}:
    try: print("accepted", eval(code))
    except TypeError as error: print(error)`;
  const env = { ...environmentFor([address]), PYTHONPATH: join(packageRoot(), 'python') };
  const { stdout } = await promisify(execFile)(PYTHON, ['-B', '-c', script], { env });

  const lines = stdout.split('\n');
  for (const [index, { code, error }] of slips.entries()) t.match(lines[index], error, code);
  t.same(await readState(), before);
});

t.test('deliberate calls still work', async (t) => {
  const listPaused = async () => (await client.cluster.get()).paused.map(({ queue }) => queue);
  await Promise.all(['a', 'b'].map(client.queues.pause.bind(client.queues)));
  t.same((await listPaused()).sort(), ['a', 'b', 'held'], 'map passes an index and the array');
  await Promise.all(['a', 'b', 'held'].map((...args) => call('queues.resume', args)));
  const pauseGroup = client.queues.pauseGroup.bind(client.queues, 'mail');
  await t.resolves(Promise.all(['acme'].map(pauseGroup)), 'map after a bound argument');
  await t.resolves(call('queues.resume', ['a', 'a', new Set(['a'])]), 'forEach of a Set');
  t.ok(types.isAsyncFunction(client.deleteTask), 'the library async passes no callback');
  await post('/v1/pause');
  t.same(await listPaused(), [null], 'a pause without a body');
  await post('/v1/resume');
  t.same(await listPaused(), []);

  const retention = { succeeded: 0, failed: 1000 };
  t.match((await client.queues.update('mail', { retention })).settings, { retention });
  const source = 'data:text/javascript,export const concurrency = 3';
  t.equal((await client.queues.upsert('mail', await import(source))).settings.concurrency, 3);
  t.equal((await client.queues.upsert('mail', {})).settings.concurrency, null);
  await call('services.scale', ['shop.web', 0, undefined]);
  await call('apply', [table.SHOP, { prune: true, dryRun: undefined }]);
  await call('apply', [{ ...table.SHOP, services: undefined }]);
  await call('tokens.create', [{ name: 'ci', role: 'read', ttl: '1h', expiresAt: undefined }]);
  t.not((await client.nodes.drain('w1', { deadline: 0 })).drainDeadline, 0);
  await client.nodes.undrain('w1');

  t.match(await cluster.cli('update', 'waiting', '--priority', '-5'), { code: 0 });
  t.match(await cluster.cli('cancel', 'waiting', '--reason=--text'), { code: 0 });
  t.match(JSON.stringify(await client.getTask('waiting')), /--text/);
  t.match(await cluster.cli('run', '--quiet', 'true', '--reason', '--json'), { code: 0 });
  const withProgramFlags = 'run --queue=a --group b -- true --queue --group --json';
  t.match(await cluster.cli(...withProgramFlags.split(' ')), { code: 0 });

  t.match(await client.purgeTasks('1d'), { purged: 0 });
  t.match(await client.purgeTasks(0, {}), { purged: 4 });
  await post('/v1/apply?prune=true', '{"name":"shop"}');
  t.same(await client.schedules.list(), [], 'the route still removes an application');
});
