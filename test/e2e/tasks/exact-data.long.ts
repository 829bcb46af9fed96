/** Inputs and results pass the command line, followers, workers and disks unchanged. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** A JavaScript number can hold neither these integers nor the fraction below. */
const INTEGERS = '{"id":9007199254740993,"more":[-18446744073709551615]}';
const FRACTION = '[0.1234567890123456789,"a\u2028b\u2029c"]';
const line = (id: string, input: string): string =>
  `{"id":"${id}","run":{"type":"handler","name":"echo","input":${input}}}`;

t.test('large numbers and unusual files', { timeout: 0 }, async (t) => {
  const cluster = await TestCluster.start(t, { workers: ['w'], workerArgs: ['--threads', '1'] });
  const { local, client } = cluster;
  const cli = async (...args: string[]): Promise<string> => {
    const { stdout, stderr } = await cluster.cli(...args);
    return stdout + stderr;
  };
  const get = async (url: string): Promise<string> => (await cluster.fetch(url)).text();
  const echo = ['--handler', 'echo', '--input', INTEGERS];

  t.equal(await cli('run', '--quiet', '--id', 'run', ...echo), `${INTEGERS}\n`);
  t.equal((await cli('tasks', 'run')).split(INTEGERS).length, 3, 'as input and as value');
  t.match((await client.getTask('run')).result?.value, { id: 9007199254740993n });
  t.match(
    await cli('schedules', 'add', 'often', '--json', '--every', '1s', ...echo),
    containing(INTEGERS),
  );
  await waitFor(
    'a scheduled run with the same result',
    async () =>
      (await get(`${local.addressOf(1)}/v1/tasks?state=succeeded`)).split(`"value":${INTEGERS}`)
        .length > 2,
  );

  // A file may have a byte order mark, Windows line ends and UTF-16, but not Latin-1.
  const file = join(temporary(t), 'tasks');
  for (const encoding of ['utf8', 'utf16le'] as const) {
    writeFileSync(file, `\ufeff${line(encoding, FRACTION)}\r\n\r\n`, encoding);
    t.match(
      await cli('submit', '--file', file, '--wait', '--json'),
      containing(`"input":${FRACTION}`),
    );
  }

  writeFileSync(file, line('latin1', '"café"'), 'latin1');
  t.match(await cli('submit', '--file', file), /not text in UTF-8/);

  // Through a follower, the same input counts as a repeat, and another last digit as a conflict.
  const leader = await local.leader();
  const follower = (leader % 3) + 1;
  const api = `${local.addressOf(follower)}/v1`;
  const post = async (input: string): Promise<string> => {
    const request = { method: 'POST', headers: { 'content-type': 'application/json' } };
    return (await cluster.fetch(`${api}/tasks`, { ...request, body: line('json', input) })).text();
  };

  await waitFor('the submit', async () => (await post(INTEGERS)).includes('"existing":true'));
  await waitFor('a conflict in the last digit', async () =>
    (await post(INTEGERS.replace('993', '992'))).includes('taskConflict'),
  );
  await client.waitFor('json');

  // After a restart, the follower's own copy has the integers twice: as input and as value.
  await local.stopOne(local.managers.get(follower) as never);
  await cluster.restart(follower);
  for (const id of ['run', 'json'])
    t.equal((await get(`${api}/tasks/${id}?consistency=stale`)).split(INTEGERS).length, 3, id);
  t.match(await cli('schedules', '--json'), containing(INTEGERS));
});
