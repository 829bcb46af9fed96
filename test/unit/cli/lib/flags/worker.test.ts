/** Invalid flags are refused before the worker starts. */

import { check, command as worker } from '../../../../../src/cli/commands/worker.ts';
import t from '../../../../support/exact-tap.ts';

/** The result of `quorate config check` for a worker with these flags. */
async function checkFlags(...flags: string[]): Promise<string> {
  const command = worker();
  command.parseOptions(['--node', 'n', '--managers', '127.0.0.1:7101', ...flags]);
  return check(command.opts());
}

t.test('flags that give containers access to the host are validated', async (t) => {
  t.match(
    await checkFlags('--allow', 'container', '--allow-mount', '/', '--allow-user', '1000:www-data'),
    /runs containers/,
  );

  for (const [flags, error] of [
    [['--allow-mount', 'data'], /^--allow-mount data: expected an absolute path/],
    [
      ['--allow-mount', '/no/such/folder'],
      /^--allow-mount \/no\/such\/folder: not on this machine/,
    ],
    [['--allow-user', 'a b'], /^--allow-user a b: expected a user such as/],
    [['--allow', 'exec', '--allow-user', '1000'], /goes with --allow container/],
    [['--allow-ulimit', 'files=9'], /expected a limit and a number/],
    [['--grant', 'NET_ADMIN'], /^--grant NET_ADMIN: expected cap=NAME/],
    [['--allow', 'exec', '--grant', 'privileged'], /goes with --allow container/],
    [['--allow', 'everything'], /expected one of exec, container, handlers/],
  ] as const)
    await t.rejects(
      checkFlags(...flags),
      { code: 'invalidConfig', message: error },
      flags.join(' '),
    );
});
