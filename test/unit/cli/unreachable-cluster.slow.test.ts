/** What the user sees when the cluster cannot be reached. */

import { spawn } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { getAgentFolder, writeAccess } from '../../../src/agent/files.ts';
import { withClient } from '../../../src/cli/lib/command.ts';
import { CLI } from '../../support/command.ts';
import t from '../../support/exact-tap.ts';

t.test('a command that finds no leader says so while it retries', async (t) => {
  const child = spawn(
    process.execPath,
    [CLI, 'tasks', '--request-timeout', '1h', '--managers', 'http://127.0.0.1:9'],
    { stdio: ['ignore', 'ignore', 'pipe'] },
  );
  t.teardown(() => child.kill('SIGKILL'));

  let stderr = '';
  for await (const chunk of child.stderr) {
    stderr += String(chunk);
    if (stderr.includes('\n')) break;
  }

  t.match(
    stderr,
    /^no manager leads yet \(http:\/\/127\.0\.0\.1:9: not reached \(.*ECONNREFUSED.*\)\); trying for 1h\. .*dataDir of startAgent\) with --managers\n$/,
  );
});

t.test('a command for the directory of an agent suggests no second cluster', async (t) => {
  const managers = t.testdir();
  const call = () =>
    withClient({ managers, requestTimeout: '100ms' }, (client) => client.getTask('a'));
  await t.rejects(call(), /no agent has run in this directory.*: check the path/);

  mkdirSync(getAgentFolder(managers));
  const socket = encodeURIComponent(join(getAgentFolder(managers), 'api.sock'));
  writeAccess(managers, { address: `http+unix://${socket}`, token: undefined });
  await t.rejects(call(), /Start the agent of .*, or the program that contains it\.$/);
});
