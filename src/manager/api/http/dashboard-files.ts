import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateError } from '../../../protocol/errors.js';
import { packageRoot } from '../../../shared/package.js';

/** Reads a file of the build of src/dashboard. */
export function readAsset(file: string): Buffer {
  try {
    return readFileSync(join(packageRoot(), 'dist/src/dashboard', file));
  } catch (error) {
    throw new QuorateError(
      'routeNotFound',
      `this manager was built without its dashboard (${(error as Error).message}): run make build`,
    );
  }
}
