/** Usage errors that are detected before any request is sent to a cluster. */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { program } from '../../../src/cli/program.ts';
import t from '../../support/exact-tap.ts';

const call = async (...argv: string[]): Promise<void> => {
  await (await program(argv)).parseAsync(argv, { from: 'user' });
};

t.test('schedules add does not mistake a word of the command for the id', async (t) => {
  const add = ['schedules', 'add', '--cron', '* * * * *'];
  await t.rejects(call(...add, '--', 'rm', '-rf', '/tmp/x'), {
    name: 'UsageError',
    message: /^the id of the schedule is missing: .* ID \[flags\] -- rm /,
  });
  await t.rejects(call(...add, 'nightly', 'rm', 'x'), {
    name: 'UsageError',
    message: /^"rm" comes before --/,
  });

  // The empty --managers ends a correct command before it sends a request.
  const idFirst = [
    'schedules',
    'add',
    'nightly',
    '--every',
    '1h',
    '--managers',
    '',
    '--',
    'rm',
    'x',
  ];
  await t.rejects(
    call(...idFirst),
    { name: 'UsageError', message: /^--managers: name at least one/ },
    'the id first',
  );
  await t.rejects(
    call(...add, 'nightly', '--managers', '', '--', 'rm', 'x'),
    { name: 'UsageError', message: /^--managers: name at least one/ },
    'the correct form passes this check',
  );
});

t.test('init overwrites no file, and leaves none behind', async (t) => {
  const folder = t.testdir();
  const [token, key] = [join(folder, 'token'), join(folder, 'key')];
  writeFileSync(key, 'old');

  const init = call(
    'init',
    '--data-dir',
    join(folder, 'data'),
    '--out',
    token,
    '--recovery-key-file',
    key,
  );
  await t.rejects(init, { name: 'UsageError', message: /key exists already/ });
  t.notOk(existsSync(token));
});

t.test('a missing file is a usage error', async (t) => {
  for (const verb of [
    ['restore', '--data-dir', '/nowhere'],
    ['backup', 'inspect'],
  ])
    await t.rejects(call(...verb, '/no/such'), {
      name: 'UsageError',
      message: '/no/such: there is no such file',
    });
});
