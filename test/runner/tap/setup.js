/** The `tap` command loads this before each test file (.taprc). */
import { spawnSync } from 'node:child_process';
import { createRequire, register } from 'node:module';
import { isMainThread } from 'node:worker_threads';

register('./resolve.js', import.meta.url);

// tap adds its loaders to every process that a test starts. They would slow down each manager by
// seconds, and change the environment that the tests of programs compare.
createRequire(import.meta.url)('process-on-spawn').removeAllListeners();
delete process.env['NODE_OPTIONS'];
process.execArgv = [];

// tap's option `before` cannot do this: it ignores `test-env`, without which its loader fails.
if (isMainThread) {
  const compile = `${import.meta.dirname}/compile.js`;
  if (spawnSync(process.execPath, [compile], { stdio: 'inherit' }).status !== 0) process.exit(1);
}
