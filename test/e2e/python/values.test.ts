/** Python gets the order of its keys, its floats and its integers on every path. */

import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { startAgent } from '../../../src/agent/index.ts';
import { RULES } from '../../../src/model/versions.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { CLI } from '../../support/command.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { freePorts } from '../../support/processes.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';

t.setTimeout(0);

const TASKS = `from quorate import *

@handler
def echo(input, context): return input

@handler
def show(input, context): return repr(input)

@handler
def checkpoint(input, context):
    if context.attempt > 1: return repr(context.get_checkpoint("value"))
    context.set_checkpoint("value", input)
    raise RetryAfterError("later", 0)

@handler
def remember(input, context): context.set_checkpoint("done", {"ids": {42: True}})

@handler
def chunk(input, context): context.emit(input)

@handler
def gather(input, context): return [repr(result.value) for result in context.results()]

@batched(size=2, wait="1ms")
def batch(inputs, context): return inputs
`;

const CLIENT = `from quorate.client import QuorateClient
client = QuorateClient()

def read_chunk(value):
    return next(event.value for event in client.stream(client.submit("chunk", value).id))

def read_dependencies(id, value):
    tasks = [
        {"id": "one", "name": "echo", "input": value},
        {"id": "many", "name": "echo", "array": {"inputs": [value]}},
        {"id": "all", "name": "gather", "depends_on": ["one", "many"]},
    ]
    client.submit_workflow(tasks, id=id)
    return client.wait_for(id + ":all").value

small = {"42": 1.0, "7": 0.5, "value": [1234567890123456300, 1e18, 10**18, -0.0, 'a "b" }\\n']}
for index, value in enumerate([small, 2.0, [small] * 200]):
    [submitted] = client.submit_many([{"name": "echo", "input": value}])
    arrived = {
        "input": client.run("show", value),
        "result": repr(client.run("echo", value)),
        "submit_many": repr(client.wait_for(submitted.id).value),
        "batch": repr(client.run("batch", value)),
        "checkpoint": client.run("checkpoint", value),
        "chunk": repr(read_chunk(value)),
        **dict(zip(["dependency", "array"], read_dependencies(f"w{index}", value))),
    }
    print(len(arrived), {path: text[:200] for path, text in arrived.items() if text != repr(value)})
`;

const REFUSED = `import datetime, functools
from quorate.client import QuorateClient
client = QuorateClient()

class Int64:
    shape = ()
    def tolist(self): return 7

day = {"at": [datetime.date(2001, 1, 1)]}
for send in [
    lambda: client.run("show", day),
    lambda: client.run("show", {42: 1}),
    lambda: client.run("show", functools.reduce(lambda inner, _: [inner], range(100_000), [])),
    lambda: client.signal("any", "paid", day),
    lambda: client.upsert_schedule("daily", task={"name": "show", "input": day}, cron="0 3 * * *"),
    lambda: client.run("remember", None),
    lambda: client.run("show", (Int64(), True)),
]:
    try: print(send())
    except Exception as error: print(error)
`;

t.test('values keep their text between Python clients and handlers', NEEDS_PYTHON, async (t) => {
  const folder = temporary(t);
  const file = join(folder, 'tasks.py');
  writeFileSync(file, TASKS);
  const [port] = await freePorts(1);
  const { client, address, token, close } = await startAgent({
    dataDir: join(folder, 'data'),
    listen: `127.0.0.1:${port}`,
    handlers: pathToFileURL(file),
    worker: { python: PYTHON, processes: 1 },
    logger: silentLogger,
  });
  t.teardown(() => close({ timeout: 0 }));

  const env = {
    ...process.env,
    PYTHONPATH: join(packageRoot(), 'dist/python'),
    QUORATE_MANAGERS: address,
    QUORATE_TOKEN: token,
  };
  const { stdout } = await promisify(execFile)(PYTHON, ['-c', CLIENT], { env });
  t.equal(stdout, '8 {}\n'.repeat(3));

  const refused = await promisify(execFile)(PYTHON, ['-c', REFUSED], { env });
  t.match(refused.stdout.trimEnd().split('\n'), [
    /input\.at\[0\] has the type date/,
    /input has a key of the type int/,
    /nests deeper than 64 levels/,
    /value\.at\[0\] has the type date/,
    /input\.at\[0\] has the type date/,
    /checkpoint 'done'.*value\.ids has a key of the type int/,
    /^\[7, True\]$/,
  ]);

  const input = '{"42": 1.0, "7": 0.5}';
  const run = `{"type": "handler", "name": "show", "input": ${input}}`;
  const send = async (method: string, path: string, body: string) => {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
    const response = await fetch(`http://127.0.0.1:${port}/v1/${path}`, { method, headers, body });
    t.ok(response.ok, await response.text());
  };
  await send('POST', 'tasks', `{"id": "http", "run": ${run}}`);
  await send('POST', 'schedules', `{"id": "daily", "cron": "0 3 * * *", "task": {"run": ${run}}}`);
  const cli = (...args: string[]) =>
    promisify(execFile)(process.execPath, [CLI, ...args], {
      env,
    });
  await cli('submit', '--id', 'flag', '--handler', 'show', '--input', input);
  const lines = join(folder, 'tasks.jsonl');
  writeFileSync(
    lines,
    `{"id": "short", "name": "show", "input": ${input}}\n{"id": "long", "run": ${run}}`,
  );
  await cli('submit', '--file', lines);
  await cli('schedules', 'run', 'daily');
  const scheduled = (await client.listTasks()).find(({ scheduleId }) => scheduleId === 'daily');
  for (const id of ['http', 'flag', 'short', 'long', scheduled?.id ?? 'scheduled'])
    t.equal((await client.waitFor(id)).result?.value, "{'42': 1.0, '7': 0.5}", id);

  const payload = '['.repeat(200_000) + ']'.repeat(200_000);
  for (const name of ['show', 'batch']) {
    await send(
      'POST',
      'tasks',
      JSON.stringify({ id: name, run: { type: 'handler', name, payload } }),
    );
    t.match((await client.waitFor(name)).result?.error, /^invalidPayload.*deeper than 64 levels/);
  }

  const numbers = [1234567890123456300n, 10n ** 18n, 1e18, 2 ** 60];
  t.equal(
    await client.run('show', numbers),
    '[1234567890123456300, 1000000000000000000, 1e+18, 1.152921504606847e+18]',
  );
  t.strictSame(await client.run('echo', numbers), numbers);

  // The agent has the newest version, so move the rule beyond that version.
  const { exactValues } = RULES;
  Object.assign(RULES, { exactValues: Number.POSITIVE_INFINITY });
  t.teardown(() => void Object.assign(RULES, { exactValues }));
  t.equal(await client.run('remember', null), null, 'an older task still converts its checkpoint');
});
