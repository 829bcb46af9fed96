/** The handlers and the reader of docs/guides/streams.md, as they are printed there. */
import { transformSync } from 'esbuild';
import { defineHandlers } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import { BLOCKS } from '../../../support/e2e/pages.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

function compile(title: string): string {
  const block = BLOCKS.find(
    ({ page, heading }) => page === 'docs/guides/streams.md' && heading === title,
  );
  return transformSync(block?.text ?? '', { loader: 'ts' }).code;
}

const read = new Function(
  'client',
  'id',
  'console',
  `return (async () => { ${compile('Read a stream')} })()`,
);

/** Runs a recipe whose model breaks off once in the text `b`. */
async function follow(t: Test, title: string, name: string, input: unknown) {
  const asked: string[] = [];
  async function* askModel(text: string) {
    const isRepeated = asked.includes(text);
    asked.push(text);
    yield `${text}1 `;
    if (text === 'b' && !isRepeated) throw new Error('cut off');
    yield `${text}2 `;
  }

  const recipe = new Function('defineHandlers', `${compile(title)}; return createHandlers`);
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  await cluster.startWorker({ handlers: recipe(defineHandlers)(askModel) });
  const { id } = await cluster.client.submit(name, input);

  let printed: unknown[] = [];
  const log = (...values: unknown[]) => {
    printed = values;
  };
  await Promise.all([read(cluster.client, id, { log }), cluster.advance('1m')]);
  return { asked, printed };
}

t.test('the reader shows an answer once, although the model has broken off', async (t) => {
  t.same(await follow(t, 'Emit chunks', 'answer', 'b'), {
    asked: ['b', 'b'],
    printed: ['succeeded', ['b1 b2 ']],
  });
});

t.test('the loop repeats only the page that has broken off, and shows all pages', async (t) => {
  t.same(await follow(t, 'In a loop', 'translateBook', ['a', 'b', 'c']), {
    asked: ['a', 'b', 'b', 'c'],
    printed: ['succeeded', ['a1 a2 b1 b2 c1 c2 ']],
  });
});
