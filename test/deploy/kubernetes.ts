import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseAllDocuments } from 'yaml';
import { CANNOT_RUN } from '../campaign/run.js';
import { packageRoot } from '../package-root.js';

/**
 * A campaign part that checks deploy/kubernetes against types generated from Kubernetes' schemas. The compiler also rejects unknown fields, which a server
 * ignores.
 */

const TYPES = 'kubernetes-models@5.1.0';

const project = join(packageRoot(), '.out/kubernetes');

interface Manifest {
  readonly apiVersion: string;
  readonly kind: string;
}

function main(): number {
  mkdirSync(project, { recursive: true });
  writeFileSync(join(project, 'package.json'), '{"private": true, "type": "module"}\n');
  if (!existsSync(join(project, 'node_modules/kubernetes-models'))) {
    const { status } = spawnSync('npm', ['install', '--no-audit', '--no-fund', '--fetch-retries=1', '--loglevel=error', TYPES], {
      cwd: project,
      stdio: 'inherit',
    });
    if (status !== 0) {
      process.stderr.write(`npm cannot fetch ${TYPES}\n`);
      return CANNOT_RUN;
    }
  }
  const documents = parseAllDocuments(readFileSync(join(packageRoot(), 'deploy/kubernetes/quorate.yaml'), 'utf8'));
  const lines = documents.flatMap((document, at) => {
    const manifest = document.toJS() as Manifest;
    const { apiVersion, kind } = manifest;
    return [
      `import type { I${kind} as Kind${at} } from 'kubernetes-models/${apiVersion}';`,
      `export const manifest${at}: Kind${at} = ${JSON.stringify(manifest, null, 2)};`,
    ];
  });
  const file = join(project, 'manifests.ts');
  writeFileSync(file, `${lines.join('\n')}\n`);
  const tsc = ['--no-install', 'tsc', '--ignoreConfig', '--noEmit', '--strict', '--skipLibCheck', '--module', 'nodenext', '--target', 'es2022', file];
  const { status } = spawnSync('npx', tsc, { cwd: packageRoot(), stdio: 'inherit' });
  if (status === 0) process.stdout.write(`${documents.length} manifests are what Kubernetes expects\n`);
  return status === 0 && documents.length > 0 ? 0 : 1;
}

process.exitCode = main();
