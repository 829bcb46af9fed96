/**
 * Lets the manager and a worker of a release store the values of step-values.ts. It needs Python.
 * Usage: node test/compatibility/data-formats/make-step-values.ts BUILT_CLONE
 */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type * as Sdk from '../../../src/index.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { FIXTURES, pack } from './archives.ts';
import { startManager } from './manager-process.ts';
import { storeStepValues } from './step-values-story.ts';

const build = resolve(process.argv[2] ?? assert.fail('name a built clone of a release'));
const { version } = JSON.parse(readFileSync(join(build, 'package.json'), 'utf8'));
const target = join(FIXTURES, version, 'step-values.tar.gz');
assert.ok(!existsSync(target), `${target} exists already, and must never change`);

t.setTimeout(0);
t.test(`${version} writes its step values`, { timeout: 0 }, async (t) => {
  const folder = temporary(t);
  const main = join(build, 'dist/bin/quorate.js');
  const manager = await startManager(t, 'm1', join(folder, 'stopped'), { main, isNew: true });

  const sdk: typeof Sdk = await import(join(build, 'dist/lib/index.js'));
  await storeStepValues(t, sdk, manager.address);
  manager.process.kill('SIGINT');
  await manager.done;

  if (t.passing()) pack(target, folder, ['stopped']);
  t.ok(existsSync(target), target);
});
