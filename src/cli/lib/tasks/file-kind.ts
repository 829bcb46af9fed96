/**
 * `quorate submit --file` takes a file with one task on each line, or a workflow in YAML or JSON.
 * The name does not tell which, and a pipe has no name. So the first lines decide: a workflow has
 * the key `tasks` before any line that is a task.
 */
import { createReadStream } from 'node:fs';
import { MAX_WORKFLOW_BYTES } from '../../../model/workflow.ts';
import { decodeTextStream } from '../../../shared/text-file.ts';
import { UsageError } from '../../../terminal/exit.ts';

export type OpenedFile =
  | { readonly kind: 'workflow'; readonly text: string }
  | { readonly kind: 'tasks'; readonly chunks: AsyncIterable<string> };

const TASKS_KEY = /(?:^|[{,]\s*)["']?tasks["']?\s*:/;

/** Reads as much of a file as its kind needs. `-` is stdin. Throws UsageError. */
export async function openTaskFile(path: string): Promise<OpenedFile> {
  const chunks = readChunks(path);
  let text = '';
  let unfinishedLine = '';
  let kind: OpenedFile['kind'] | undefined;

  try {
    while (kind !== 'tasks' && text.length <= MAX_WORKFLOW_BYTES) {
      const { done, value = '' } = await chunks.next();
      text += value;
      if (kind === undefined) {
        const lines = value.split('\n');
        lines[0] = unfinishedLine + lines[0];
        unfinishedLine = done ? '' : (lines.pop() ?? '');
        kind = lines.values().map(findKind).find(Boolean);
      }
      if (done && kind === 'workflow') return { kind, text };
      if (done) break;
    }
    if (kind === 'workflow') throw new Error('the workflow is too large: split it');
  } catch (error) {
    throw new UsageError(`--file ${path}: ${(error as Error).message}`);
  }
  return { kind: 'tasks', chunks: prepend(text, chunks) };
}

function findKind(written: string): OpenedFile['kind'] | undefined {
  const line = written.trim();
  if (line.startsWith('#')) return undefined;
  if (line.startsWith('[')) return 'tasks';

  const isObject = line.startsWith('{') && line.endsWith('}');
  if (!TASKS_KEY.test(line)) return isObject ? 'tasks' : undefined;
  // The key can also be a part of a task's input, which follows or precedes its name or run.
  try {
    return 'tasks' in JSON.parse(line) ? 'workflow' : 'tasks';
  } catch {
    const beginsAsTask = /^\{\s*(?:"id":[^,]*,\s*)?"(?:name|run|input)"/.test(line);
    return beginsAsTask ? 'tasks' : 'workflow';
  }
}

/** The text of a file, in which CR and CRLF have become LF. */
async function* readChunks(path: string): AsyncGenerator<string, undefined> {
  const source = path === '-' ? process.stdin : createReadStream(path);
  let followsCr = false;
  for await (const chunk of decodeTextStream(source)) {
    const text = followsCr && chunk.startsWith('\n') ? chunk.slice(1) : chunk;
    if (chunk !== '') followsCr = chunk.endsWith('\r');
    yield text.replace(/\r\n?/g, '\n');
  }
}

async function* prepend(first: string, rest: AsyncIterable<string>): AsyncGenerator<string> {
  yield first;
  yield* rest;
}
