/**
 * Runs `npm audit` on the packages of the SBOM, and passes its arguments on. `npm audit --omit=dev`
 * would leave out those that are bundled.
 */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { readComponents } from './packages.ts';

const packages = Object.fromEntries(
  readComponents().map(({ name, version }, index) => [`node_modules/p${index}`, { name, version }]),
);
// Each package gets an alias, because the SBOM can list several versions of one package.
const dependencies = Object.fromEntries(
  Object.values(packages).map(({ name, version }, index) => [
    `p${index}`,
    `npm:${name}@${version}`,
  ]),
);
const cwd = mkdtempSync(join(tmpdir(), 'quorate-audit-'));
try {
  writeFileSync(join(cwd, 'package.json'), JSON.stringify({ dependencies }));
  writeFileSync(
    join(cwd, 'package-lock.json'),
    JSON.stringify({ lockfileVersion: 3, packages: { '': { dependencies }, ...packages } }),
  );
  const args = ['audit', ...process.argv.slice(2)];
  process.exitCode = spawnSync('npm', args, { cwd, stdio: 'inherit' }).status ?? 1;
} finally {
  rmSync(cwd, { recursive: true });
}
