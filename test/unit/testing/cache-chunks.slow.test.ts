/** The bundled test cluster loads its chunks through the code cache. */
import { execFileSync } from 'node:child_process';
import { cpSync, readdirSync, symlinkSync } from 'node:fs';
import Module from 'node:module';
import { join } from 'node:path';
import { cacheChunksOf } from '../../../src/testing/cache-chunks.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const ONE_TEST = `
  import Module from 'node:module';
  import { QuorateError } from './dist/lib/client.js';
  const before = Module.prototype.require;
  const { createTestCluster } = await import('./dist/lib/testing.js');
  const cluster = await createTestCluster({ handlers: { double: (n) => 2 * n } });
  const value = await cluster.client.run('double', 4);
  const error = await cluster.client.getTask('absent').catch((error) => error);
  await cluster.close();
  console.log(value, error instanceof QuorateError, Module.prototype.require === before);`;

t.test('a test works with and without the cache, and leaves the loader as it was', async (t) => {
  const root = t.testdir({ 'package.json': '{ "type": "module" }', 'one-test.js': ONE_TEST });
  cpSync(join(packageRoot(), 'dist/lib'), join(root, 'dist/lib'), { recursive: true });
  symlinkSync(join(packageRoot(), 'node_modules'), join(root, 'node_modules'), 'junction');
  const runTest = (): string =>
    execFileSync(process.execPath, ['one-test.js'], { cwd: root, env: {}, encoding: 'utf8' });

  t.equal(runTest(), '8 true true\n');
  t.match(readdirSync(join(root, 'dist/.cache')).join(), /\.testing\./);
  t.equal(runTest(), '8 true true\n');
});

t.test('the loader of Jest or of a bundler is left alone', async (t) => {
  const before = Module.prototype.require;
  cacheChunksOf({ exports: {}, path: '/app', filename: '/app/testing.cjs' });
  t.equal(Module.prototype.require, before);
});
