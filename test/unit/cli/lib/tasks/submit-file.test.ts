import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { openTaskFile } from '../../../../../src/cli/lib/tasks/file-kind.ts';
import { parseTaskLine, readLines } from '../../../../../src/cli/lib/tasks/submit-file.ts';
import t from '../../../../support/exact-tap.ts';

const path = join(t.testdir(), 'tasks.json');
const TASK = '{"name":"mail"}';

/** Returns the lines that were yielded, and the error that ended the file. */
async function read(content: string | Buffer) {
  writeFileSync(path, content);
  const lines: (string | null)[] = [];
  try {
    const opened = await openTaskFile(path);
    if (opened.kind === 'workflow') return { lines, error: 'it is a workflow' };
    for await (const { text } of readLines(path, opened.chunks)) lines.push(text);
    return { lines, error: null };
  } catch (error) {
    return { lines, error: (error as Error).message };
  }
}

t.test('a JSON value that spans the lines yields none of its tasks', async (t) => {
  for (const text of [
    `[\n${TASK},\n${TASK}\n]`,
    `[${TASK},\r\n${TASK}\r\n]`,
    `[ ${TASK}\n, ${TASK}\n]`,
    `{"jobs": [\n${TASK},\n${TASK}\n]}`,
    `{\n"jobs": [\n${TASK}\n]\n}`,
    `${TASK},\n${TASK}`,
    `// mails\n[\n${TASK},\n${TASK}\n]`,
  ]) {
    const { lines, error } = await read(text);
    t.notOk(lines.includes(TASK), text);
    t.match(error, /tasks\.json: line \d begins a JSON array .* no task was submitted/);
  }
});

t.test('a code fence is named', async (t) => {
  t.match((await read(`\`\`\`json\n${TASK}\n\`\`\``)).error, /line 1 is a code fence/);
});

t.test('a bad line after a task concerns only that line', async (t) => {
  t.strictSame(await read(`${TASK}\n[1,\n${TASK}`), { lines: [TASK, '[1,', TASK], error: null });
});

t.test('a bad byte at the end of a file is found before any task is submitted', async (t) => {
  const text = `${`${TASK}\n`.repeat(20_000)}{"name":"mail","input":"Grüße"}`;
  const { lines, error } = await read(Buffer.from(text, 'latin1'));

  t.equal(lines.length, 0);
  t.match(error, /tasks\.json: it is not text in UTF-8/);
});

t.test('a line that is too long is not kept, and the next line is read', async (t) => {
  const { lines } = await read(`{"name":"a","input":"${'x'.repeat(32 << 20)}"}\n${TASK}`);

  t.ok(lines[0] === null && lines[1] === TASK);
  t.throws(() => parseTaskLine(null, {}), { code: 'bodyTooLarge', message: /longer than 32/ });
});
