/** `quorate logs --tail`. In a chunk, `skipped` counts the bytes that are missing before it. */
import { tail } from '../../../../src/cli/commands/logs.ts';
import type { Client } from '../../../../src/client/client.ts';
import type { LogOptions } from '../../../../src/client/tasks/logs.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

/** Returns the text of each chunk that `--tail` prints, for a log that consists of these chunks. */
async function readTail(lines: number, texts: readonly string[]): Promise<string[]> {
  const logs = async function* () {
    for (const text of texts) yield { bytes: Buffer.from(text), missing: null, skipped: 0 };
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
});

/** A text at its offset in the output, or the notice that something is missing. */
type Part = readonly [offset: number, text: string] | { readonly missing: string };

/** Lists what `--tail` prints: texts, notices, and the numbers of bytes that are missing. */
async function readGaps(lines: number, ...parts: Part[]): Promise<(string | number)[]> {
  const logs = async function* (_: string, { last = 0 }: LogOptions) {
    let end = 0;
    for (const part of parts) {
      if ('missing' in part) {
        yield { bytes: Buffer.alloc(0), skipped: 0, ...part };
        continue;
      }
      const [offset, text] = part;
      // The client counts only the lost bytes that were asked for.
      const skipped = Math.min(offset - end, last - text.length);
      end = offset + text.length;
      yield { bytes: Buffer.from(text), missing: null, skipped, next: { epoch: 1, from: end } };
    }
  };

  const printed: (string | number)[] = [];
  for await (const chunk of tail({ logs } as unknown as Client, 'task', lines, false))
    printed.push(...(chunk.skipped > 0 ? [chunk.skipped] : []), chunk.missing ?? `${chunk.bytes}`);
  return printed;
}

t.test('--tail reports the lost beginning of a log if its lines reach that far', async (t) => {
  const left: Part = [9_000_000, 'a\nb\nc\n'];
  t.same(await readGaps(9, left), [9_000_000, 'a\nb\nc\n']);
  t.same(await readGaps(3, left), [9_000_000, 'a\nb\nc\n'], 'the first line may be cut');
  t.same(await readGaps(2, left), ['b\nc\n']);
  t.same(await readGaps(0, left), ['']);
  t.same(await readGaps(9, [0, 'a\n']), ['a\n'], 'the task has written fewer lines');

  const silent = { missing: 'silent' };
  t.same(await readGaps(9, silent, left), ['silent', 9_000_000, 'a\nb\nc\n']);
  t.same(await readGaps(2, silent, left), ['b\nc\n']);
});

t.test('--tail reports a gap within its lines', async (t) => {
  const parts: Part[] = [
    [0, 'a\nb\n'],
    [104, 'c\nd\n'],
  ];
  t.same(await readGaps(3, ...parts), ['b\n', 100, 'c\nd\n']);
  t.same(await readGaps(2, ...parts), [100, 'c\nd\n'], 'the first line may be cut');
  t.same(await readGaps(1, ...parts), ['d\n']);
});

slow.test('--tail reports a gap if its lines are longer than it will read', async (t) => {
  const total = 1 << 30;
  const logs = async function* (_: string, { last = 0 }: LogOptions) {
    yield { bytes: Buffer.alloc(last), missing: null, skipped: 0, next: { epoch: 1, from: total } };
  };

  const chunks = await Array.fromAsync(tail({ logs } as unknown as Client, 'task', 1, false));
  t.same(
    chunks.map(({ skipped, bytes }) => skipped + bytes.length),
    [total],
  );
});
