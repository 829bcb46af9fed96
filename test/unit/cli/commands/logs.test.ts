/** `quorate logs --tail`. In a chunk, `skipped` counts the bytes that are missing before it. */
import { tail } from '../../../../src/cli/commands/logs.js';
import type { Client } from '../../../../src/client/client.js';
import t from '../../../support/exact-tap.js';

/** Returns the text of each chunk that `--tail` prints, for a log that consists of these chunks. */
async function readTail(
  lines: number,
  texts: readonly string[],
  { skipped = 0 } = {},
): Promise<string[]> {
  const logs = async function* () {
    for (const [index, text] of texts.entries())
      yield { bytes: Buffer.from(text), missing: null, skipped: index === 0 ? skipped : 0 };
  };

  const follow = false;
  const printed: string[] = [];
  for await (const { bytes } of tail({ logs } as unknown as Client, 'task', lines, follow))
    printed.push(bytes.toString());
  return printed;
}

t.test('--tail leaves out the chunks before its first line', async (t) => {
  const texts = ['a\n', 'b\nc\n', 'd\n'];
  t.same(await readTail(1, texts), ['d\n']);
  t.same(await readTail(2, texts), ['c\n', 'd\n']);
  t.same(await readTail(9, texts), texts);
  t.same(await readTail(0, texts), [''], 'the last chunk says where the log continues');
  t.same(
    await readTail(1, texts, { skipped: 100 }),
    ['', 'd\n'],
    'a chunk that reports a gap stays',
  );
});
