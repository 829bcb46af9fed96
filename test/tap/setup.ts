/** The `tap` command loads this before each test file (.taprc). */
import { createRequire, register } from 'node:module';

register('./resolve.js', import.meta.url);

// tap adds its loaders to every process that a test starts. They would slow down each manager by
// seconds, and change the environment that the tests of programs compare.
const spawnHooks: { removeAllListeners(): void } = createRequire(import.meta.url)(
  'process-on-spawn',
);
spawnHooks.removeAllListeners();
delete process.env['NODE_OPTIONS'];
process.execArgv = [];
