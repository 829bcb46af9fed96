/** `--send` and `--stdin`, and `send` in a file, which all become the `archive` of a submit. */
import { fstatSync, statSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import type { Command } from 'commander';
import type { ArchiveRequest } from '../../../client/files/pack.ts';
import { type Fields, isFields } from '../../../client/short-forms.ts';
import { formatFirst } from '../../../model/text/counts.ts';
import { type FieldPath, QuorateError } from '../../../protocol/errors.ts';
import type { TaskRequest } from '../../../protocol/schemas/task-requests.ts';
import { UsageError } from '../../../terminal/exit.ts';
import { printStderr } from '../../../terminal/output.ts';
import { sanitize } from '../../../terminal/text.ts';
import { collect } from '../command.ts';
import type { DefinitionFile } from '../config/definition-file.ts';
import type { FlagValues } from '../flags/from-options.ts';
import { isStdinPath } from './unsent-stdin.ts';

export interface SendFlags extends FlagValues {
  send?: string[];
  stdin?: boolean;
}

/** Stdin is held in memory until it is packed, and an endless pipe must end somewhere. */
const MAX_STDIN_BYTES = 256 << 20;
const MAX_NAMED_PATHS = 8;

export const addSendOptions = (command: Command): Command =>
  command
    .option(
      '--send <path>',
      'send this file or folder, up to 8 MiB packed. Each attempt runs in its own copy. A path inside the current folder keeps its place, and of any other folder the content is sent. Unless you name them, .git, .env files, output folders and what git ignores are left out; may be repeated',
      collect,
    )
    .option('--stdin', "send our stdin as the command's stdin, within the same limit as --send");

async function pack(request: ArchiveRequest, flags: FlagValues): Promise<string> {
  if (request.paths.includes('')) throw new UsageError('--send is empty: name a path, such as .');
  // A repeated command finds the output folder of the first, and must send the same archive.
  const { outputDir } = flags;
  const omitted = typeof outputDir === 'string' ? [resolve(outputDir)] : [];
  // It finds the parents of that folder too. If they cannot be made, claiming the folder says so.
  for (const path of omitted) await mkdir(dirname(path), { recursive: true }).catch(() => {});

  const { buildArchive } = await import('../../../client/files/pack.ts');
  const { archive, leftOut } = await buildArchive({ ...request, omitted });

  const names = formatFirst(leftOut, MAX_NAMED_PATHS);
  if (leftOut.length > 0 && flags['quiet'] !== true)
    printStderr(`not sent, unless you name them: ${sanitize(names)}`);
  return archive;
}

/** Adds what --send and --stdin name to a task from the command line. */
export async function withSentFiles<Request extends TaskRequest>(
  request: Request,
  flags: SendFlags,
): Promise<Request> {
  const { send: paths = [], stdin: sendsStdin = false } = flags;
  if (sendsStdin && isStdinPath(flags['eachLine']))
    throw new UsageError('--each-line - and --stdin both read stdin');
  if (paths.length === 0 && !sendsStdin) return request;
  if (request.run.type === 'handler')
    throw new UsageError(
      '--send and --stdin are for commands: a handler gets what it needs in --input',
    );

  const stdin = sendsStdin ? await readStdin() : undefined;
  const archive = await pack({ paths, cwd: '.', stdin }, flags);
  const run = sendsStdin
    ? { ...request.run, stdin: paths.length > 0 ? 'sent' : 'sentAlone' }
    : request.run;
  return { ...request, run, archive };
}

async function readStdin(): Promise<Buffer> {
  // Node.js would treat a folder as an empty input.
  if (fstatSync(0).isDirectory())
    throw new UsageError('--stdin: it is a folder, which needs --send');

  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of process.stdin) {
    chunks.push(chunk);
    bytes += chunk.length;
    if (bytes > MAX_STDIN_BYTES)
      throw new QuorateError(
        'bodyTooLarge',
        `stdin has more than ${MAX_STDIN_BYTES >> 20} MiB: keep large data in a volume or a store`,
      );
  }
  return Buffer.concat(chunks);
}

/**
 * Replaces `send` in a workflow or a schedule's task, which is at `place` in the file at `path`. Its
 * paths are relative to that file. --send takes its place.
 */
export async function withSendOfFile<Work extends object>(
  work: Work,
  { file, path, place }: { file: DefinitionFile; path: string; place: FieldPath },
  flags: SendFlags,
): Promise<Work> {
  const { send, ...rest } = work as Fields;
  const members = Array.isArray(rest['tasks']) ? rest['tasks'] : [];
  const index = members.findIndex((task) => isFields(task) && 'send' in task);
  if (index >= 0)
    throw file.errorAt(
      [...place, 'tasks', index, 'send'],
      'all tasks get the same files: move it beside tasks',
    );

  if (flags.send !== undefined)
    return { ...rest, archive: await pack({ paths: flags.send, cwd: '.' }, flags) } as Work;
  if (send === undefined) return work;

  const paths = [send].flat();
  if (paths.length === 0 || !paths.every((each) => typeof each === 'string' && each !== ''))
    throw file.errorAt([...place, 'send'], 'expected a path or a list of paths, such as .');
  const cwd = existsAsFile(path) ? dirname(path) : '.';
  return { ...rest, archive: await pack({ paths: paths as string[], cwd }, flags) } as Work;
}

/** A file may come through a pipe, which has no folder. */
const existsAsFile = (path: string): boolean =>
  path !== '-' && !path.startsWith('/dev/') && statSync(path).isFile();

/** Returns the content of a file for `quorate apply`, with the archives of its schedules. */
export async function withSendOfSchedules(file: DefinitionFile, path: string): Promise<Fields> {
  const { schedules } = file.content;
  if (!isFields(schedules)) return file.content;

  const packed = { ...schedules };
  for (const [id, schedule] of Object.entries(schedules)) {
    if (!isFields(schedule)) continue;
    const field = 'workflow' in schedule ? 'workflow' : 'task';
    const work = schedule[field];
    const source = { file, path, place: ['schedules', id, field] };
    if (isFields(work))
      packed[id] = { ...schedule, [field]: await withSendOfFile(work, source, {}) };
  }
  return { ...file.content, schedules: packed };
}
