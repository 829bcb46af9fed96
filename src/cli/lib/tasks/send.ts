/** `--send` and `--stdin`, and `send` in a file, which all become the `archive` of a submit. */
import { fstatSync, statSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import type { Command } from 'commander';
import type { ArchiveRequest } from '../../../client/files/pack.ts';
import { type Fields, isFields } from '../../../client/short-forms.ts';
import { withoutUnreadableStdin } from '../../../model/tasks/archive.ts';
import { type FieldPath, QuorateError } from '../../../protocol/errors.ts';
import type { TaskRequest } from '../../../protocol/schemas/tasks.ts';
import { EXIT, UsageError } from '../../../terminal/exit.ts';
import { printStderr } from '../../../terminal/output.ts';
import { sanitize } from '../../../terminal/text.ts';
import { collect } from '../command.ts';
import type { DefinitionFile } from '../config/definition-file.ts';
import type { FlagValues } from '../flags/from-options.ts';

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

function printNotice({ quiet }: FlagValues, text: string): void {
  if (quiet !== true) printStderr(text);
}

async function pack(request: ArchiveRequest, flags: FlagValues): Promise<string> {
  if (request.paths.includes('')) throw new UsageError('--send is empty: name a path, such as .');
  // A repeated command finds the output folder of the first, and must send the same archive.
  const { outputDir } = flags;
  const omitted = typeof outputDir === 'string' ? [resolve(outputDir)] : [];
  // It finds the parents of that folder too. If they cannot be made, claiming the folder says so.
  for (const path of omitted) await mkdir(dirname(path), { recursive: true }).catch(() => {});

  const { buildArchive } = await import('../../../client/files/pack.ts');
  const { archive, leftOut } = await buildArchive({ ...request, omitted });

  const more = leftOut.length - MAX_NAMED_PATHS;
  const names =
    leftOut.slice(0, MAX_NAMED_PATHS).join(', ') + (more > 0 ? ` and ${more} more` : '');
  if (leftOut.length > 0) printNotice(flags, `not sent, unless you name them: ${sanitize(names)}`);
  return archive;
}

/** Adds what --send and --stdin name to a task from the command line. */
export async function withSentFiles<Request extends TaskRequest>(
  request: Request,
  flags: SendFlags,
): Promise<Request> {
  const { send: paths = [], stdin: sendsStdin = false } = flags;
  const isStdinTaken = flags['eachLine'] === '-';
  if (sendsStdin && isStdinTaken) throw new UsageError('--each-line - and --stdin both read stdin');
  if (!sendsStdin && !isStdinTaken) noteUnsentStdin(request, flags);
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

/** Stdin is only looked at. Reading it would take the lines of a loop with `while read`. */
function inspectStdin(): 'content' | 'emptyFile' | 'pipe' | 'other' {
  const stats = fstatSync(0);
  if (stats.isFile()) return stats.size > 0 ? 'content' : 'emptyFile';
  return stats.isFIFO() || stats.isSocket() ? 'pipe' : 'other';
}

/** Tells of input that the command may miss without failing. */
function noteUnsentStdin({ run }: TaskRequest, flags: SendFlags): void {
  if (run.type === 'handler') return;
  const kind = inspectStdin();
  // No engine can make a container's stdin unreadable, so the notice is all that its user gets.
  if (kind === 'content' || (kind === 'pipe' && run.type === 'container'))
    printNotice(flags, 'stdin is not sent: add --stdin if the command reads it');
}

/** `quorate run -- gzip < data` must fail, instead of compressing nothing. */
export function withUnreadableStdin<Request extends TaskRequest>(request: Request): Request {
  const { run } = request;
  if (run.type !== 'exec' || run.stdin !== undefined || inspectStdin() === 'other') return request;
  return { ...request, run: { ...run, stdin: 'unreadable' } };
}

/** Programs word the error of a read in many ways, so the hint follows each failure of their own. */
export function explainUnreadableStdin({ run }: TaskRequest, exitCode: number): void {
  const isOwnFailure =
    exitCode !== EXIT.ok && exitCode !== EXIT.outputFailed && exitCode < EXIT.timedOut;
  if (run.type === 'exec' && run.stdin === 'unreadable' && isOwnFailure)
    printStderr('if the command has failed to read its stdin, send that with --stdin');
}

const isArchiveUnknown = (error: unknown): boolean =>
  error instanceof QuorateError &&
  error.path?.join() === 'archive' &&
  error.reason?.startsWith('unknown field') === true;

/** Until its upgrade is finished, a cluster refuses an unreadable stdin, and gets the task without. */
export async function submitWithStdinFallback<Request extends TaskRequest, Result>(
  request: Request,
  submit: (request: Request) => Promise<Result>,
): Promise<Result> {
  try {
    return await submit(request);
  } catch (error) {
    if (isArchiveUnknown(error))
      throw new QuorateError(
        'upgradeUnfinished',
        '--send and --stdin need managers of 0.15.0 or later: upgrade the cluster',
      );

    const run = withoutUnreadableStdin(request.run);
    // A manager of 0.14.0 does not know the field. Any other mistake is simply refused again.
    const mayBeTooEarly =
      error instanceof QuorateError && ['upgradeUnfinished', 'invalidRequest'].includes(error.code);
    if (run === request.run || !mayBeTooEarly) throw error;
    return submit({ ...request, run });
  }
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
