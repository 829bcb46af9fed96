import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { openTaskFile } from '../../../../../src/cli/lib/tasks/file-kind.ts';
import type { TaskFlags } from '../../../../../src/cli/lib/tasks/flags.ts';
import { readWorkflowFile } from '../../../../../src/cli/lib/workflows/file.ts';
import t from '../../../../support/exact-tap.ts';

const path = join(t.testdir(), 'work.txt');
const TASK = '{"id":"a","name":"mail"}';

function open(content: string | Buffer) {
  writeFileSync(path, content);
  return openTaskFile(path);
}

t.test('a workflow is known by its content, however it was saved', async (t) => {
  const pretty = `{\n  "id": "w",\n  "tasks": [\n    ${TASK}\n  ]\n}\n`;
  for (const content of [
    `{"id":"w","tasks":[${TASK}]}`,
    `{"tasks": [\n${TASK}\n]}`,
    pretty,
    pretty.replaceAll('\n', '\r'),
    Buffer.from(`\ufeff${pretty.replaceAll('\n', '\r\n')}`, 'utf16le'),
    `# nightly\r---\rtasks:\r  - ${TASK}\r`,
    `{ tasks: [{ id: a, name: mail }] }`,
  ]) {
    const opened = await open(content);
    const text = opened.kind === 'workflow' ? opened.text : '';
    const { workflow } = await readWorkflowFile('-', {} as TaskFlags, [], text);
    t.match(workflow.tasks, [{ id: 'a' }], String(content));
  }
});

t.test('a file of tasks stays one, whatever its inputs contain', async (t) => {
  const withKey = '{"name":"mail","input":{"tasks":[]}}';
  const long = `${TASK}\n`.repeat(5000);
  for (const content of ['', withKey, `${withKey.slice(0, -1)}\n`, `oops\n${withKey}`, long]) {
    const opened = await open(content.replaceAll('\n', '\r\n'));
    const chunks = opened.kind === 'tasks' ? await Array.fromAsync(opened.chunks) : null;
    t.equal(chunks?.join(''), content);
  }
});
