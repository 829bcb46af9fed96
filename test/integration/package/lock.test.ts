/** Checks package-lock.json against the list of packages that a release ships. */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { readComponents } from '../../../src/build/packages.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const { intersects } = createRequire(import.meta.url)('semver') as {
  intersects(a: string, b: string): boolean;
};

interface Locked {
  readonly resolved?: string;
  readonly engines?: { readonly node?: string };
}
const read = (file: string): unknown => JSON.parse(readFileSync(join(packageRoot(), file), 'utf8'));
const { packages } = read('package-lock.json') as { packages: Record<string, Locked> };
/**
 * The entries of the release's bill of materials. `bom-ref` is a package's path in the lockfile.
 */
const components = readComponents();
const shipped = Object.entries(packages).filter(([path]) =>
  components.some((component) => component['bom-ref'] === path),
);

t.test('every locked dependency accepts this release of Node.js', async (t) => {
  const release = `${Number.parseInt(process.versions.node, 10)}`;
  const rejecting = shipped.filter(
    ([, { engines }]) => engines?.node !== undefined && !intersects(engines.node, release),
  );

  t.ok(shipped.length > 30, `${shipped.length} packages`);
  t.same(rejecting, []);
});

t.test('the lockfile names no registry, so it works with any', async (t) => {
  t.same(
    Object.entries(packages).filter(([, { resolved }]) => resolved !== undefined),
    [],
  );
});

t.test('the server is installed, and whatever is bundled has its notice', async (t) => {
  const notices = readFileSync(join(packageRoot(), 'dist/lib/LICENSES.txt'), 'utf8');
  /** Returns the text 'true' or 'false', or undefined if the release does not ship the package. */
  const getBundledFlag = (name: string) =>
    components.find((component) => component.name === name)?.properties[0]?.value;

  for (const name of ['fastify', 'prom-client', 'level'])
    t.equal(getBundledFlag(name), 'false', name);
  for (const name of ['preact', 'uplot', '@dagrejs/dagre', '@dagrejs/graphlib', 'ws', 'yaml']) {
    t.equal(getBundledFlag(name), 'true', name);
    t.match(notices, new RegExp(`^# ${name} .*\n[^#]*Copyright`, 'm'));
  }
  t.equal(getBundledFlag('tap'), undefined);
});
