import { join } from 'node:path';
import { packageRoot } from './package-root.ts';

/**
 * The `quorate` command that tests start. It runs from the sources, so that a test sees an edit
 * without a build. `make check` sets TEST_PACKAGE, and so tests the command that users get.
 */
export const CLI: string = join(
  packageRoot(),
  process.env['TEST_PACKAGE'] === '1' ? 'dist/bin/quorate.js' : 'src/cli/main.ts',
);
