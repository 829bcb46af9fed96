import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import t from '../exact-tap.js';
import { packageRoot } from '../package-root.js';
import { NODES } from './fetch-node.js';

const { intersects } = createRequire(import.meta.url)('semver') as {
  intersects(a: string, b: string): boolean;
};

interface Locked {
  readonly dev?: boolean;
  readonly resolved?: string;
  readonly engines?: { readonly node?: string };
}
const read = (file: string): unknown => JSON.parse(readFileSync(join(packageRoot(), file), 'utf8'));
const { packages } = read('package-lock.json') as { packages: Record<string, Locked> };
const licenses = readFileSync(join(packageRoot(), 'dist/lib/LICENSES.txt'), 'utf8');
/** The packages that are installed with Quorate, and those in its bundle. */
const shipped = Object.entries(packages).filter(
  ([path, { dev }]) => path !== '' && (dev !== true || licenses.includes(`# ${path} `)),
);

t.test('every locked dependency accepts each supported Node.js release', async (t) => {
  t.ok(shipped.length > 30, `${shipped.length} packages`);
  for (const release of NODES) {
    const rejecting = shipped.filter(
      ([, { engines }]) => engines?.node !== undefined && !intersects(engines.node, `${release}`),
    );
    t.same(rejecting, [], `Node.js ${release}`);
  }
});

t.test('the lockfile names no registry, so it works with any', async (t) => {
  t.same(
    Object.entries(packages).filter(([, { resolved }]) => resolved !== undefined),
    [],
  );
});
