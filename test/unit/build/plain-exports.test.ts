/** Runs the real bundler, because a new release of it may write its exports in another way. */
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { build } from 'rolldown';
import { plainExports } from '../../../src/build/plain-exports.ts';
import t from '../../support/exact-tap.ts';

t.test('only the variables of a shared chunk keep their getters', async (t) => {
  const dir = t.testdir({
    'a.js': "export * from './shared.js';",
    'b.js': "export * from './shared.js';",
    'shared.js': `
      export const LIMITS = {};
      export class Queue {}
      export async function* list() {}
      export let count = 0;
      export function add() { count += 1; }`,
  });
  await build({
    input: [join(dir, 'a.js'), join(dir, 'b.js')],
    tsconfig: false,
    plugins: [plainExports],
    output: { dir: join(dir, 'out'), format: 'cjs', chunkFileNames: 'shared.cjs' },
  });

  const shared = createRequire(import.meta.filename)(join(dir, 'out/shared.cjs'));
  const properties = Object.entries(Object.getOwnPropertyDescriptors(shared));
  const withGetter = properties.filter(([, { get }]) => get !== undefined).map(([name]) => name);
  t.equal(properties.length, 5);
  t.same(withGetter, ['count']);
  t.equal(typeof shared.Queue, 'function');

  shared.add();
  t.equal(shared.count, 1);
});
