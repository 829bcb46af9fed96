/** What the user sees when the cluster cannot be reached. */
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import t from '../../exact-tap.js';
import { packageRoot } from '../../package-root.js';

t.test('a command that finds no leader says so while it retries', async (t) => {
  const main = join(packageRoot(), 'dist/bin/quorate.js');
  const child = spawn(
    process.execPath,
    [main, 'tasks', '--request-timeout', '1h', '--managers', 'http://127.0.0.1:9'],
    { stdio: ['ignore', 'ignore', 'pipe'] },
  );
  t.teardown(() => child.kill('SIGKILL'));
  let told = '';
  for await (const chunk of child.stderr) {
    told += String(chunk);
    if (told.includes('\n')) break;
  }
  t.match(
    told,
    /^no manager leads yet \(http:\/\/127\.0\.0\.1:9: not reached \(.*ECONNREFUSED.*\)\); trying for 1h\. .*--managers\n$/,
  );
});
