/** Decides which failures are the same error. docs/task-errors.md describes the rule. */
import { createHash } from 'node:crypto';
import type { TaskSnapshot } from '../../../../cluster/queries/views.js';
import { type ParsedError, parseErrorText, summarizeError } from '../../../../model/error-text.js';
import { type AttemptResult, NO_RESULT, type Task } from '../../../../model/model.js';
import { getCause } from '../../../../model/workflow.js';
import { findStatus, normalizeMessage } from './message.js';
import { diagnose, type Frame, getLastLines } from './program-output.js';

export type FailedTask = Pick<
  TaskSnapshot,
  'id' | 'run' | 'labels' | 'group' | 'nodeId' | 'result' | 'attempts' | 'finishedAt'
>;

/** Only these are in error groups. A workflow or a dependent merely repeats the failure of another. */
export const isRootFailure = (task: Task): boolean =>
  task.state === 'failed' && task.spec.kind !== 'workflow' && getCause(task) === null;

/** One error of a chain. */
interface Link {
  readonly name: string;
  readonly message: string;
  readonly code: string | number | null;
  readonly status: number | null;
}

export interface Failure {
  /** The handler, program or image. */
  readonly what: string;
  /** The error, then its causes. */
  readonly chain: readonly Link[];
  /** The errors of an AggregateError. */
  readonly members: readonly Link[];
  /** The first frame in the user's code. */
  readonly frame: Frame | null;
  /** The error with its stacks, and on one line. */
  readonly text: string;
  readonly summary: string;
  /** The last lines that a program wrote. */
  readonly output: string;
}

const MAX_OUTPUT_LINES = 20;
/** A message can have any number of lines that look like causes. */
const MAX_LINKS = 5;

export function describeFailure(task: FailedTask): Failure {
  const { run, attempts, finishedAt } = task;
  const last = attempts.at(-1);
  const outcome = last?.finishedAt === finishedAt ? last.outcome : null;
  const wasStopped = outcome === 'lost' || outcome === 'timedOut';
  // After a lost attempt, the task still has the result of an earlier one.
  const result = wasStopped
    ? { ...NO_RESULT, error: last?.reason ?? outcome }
    : (task.result ?? NO_RESULT);
  const text = result.error ?? 'failed';
  const parsed = parseErrorText(text);
  const [thrown, members] = [false, true].map((isMember) =>
    parsed.filter(({ relation }) => (relation === 'member') === isMember).slice(0, MAX_LINKS),
  ) as [ParsedError[], ParsedError[]];
  const failure: Failure = {
    what: getSubject(run),
    chain: thrown.map((each, index) => toLink(each, result.errors[index])),
    members: members.map((each) => toLink(each)),
    frame: thrown.flatMap(({ frames }) => frames).find(({ isUser }) => isUser) ?? null,
    text,
    summary: summarizeError(text),
    output: '',
  };
  if (wasStopped) return { ...failure, chain: [{ ...toLink(parsed[0]), name: outcome }] };
  return run.type === 'handler' ? failure : withProgramOutput(failure, result);
}

/** An image without its tag or digest, which change with each release. */
function getSubject(run: FailedTask['run']): string {
  if (run.type === 'workflow') return run.type;
  if (run.type === 'handler') return run.name;
  const path = run.type === 'container' ? run.image : (run.argv[0] ?? '');
  const name = path.slice(path.lastIndexOf('/') + 1);
  return run.type === 'container' ? (name.split(/[:@]/, 1)[0] as string) : name;
}

function toLink(parsed: ParsedError, stored?: AttemptResult['errors'][number]): Link {
  // A message can contain the stack of another error.
  const { message } = stored === undefined ? parsed : parseErrorText(stored.message)[0];
  const status = parsed.status ?? findStatus(message);
  return { name: stored?.name ?? '', message, code: stored?.code ?? null, status };
}

function withProgramOutput(failure: Failure, result: AttemptResult): Failure {
  const { exitCode, signal, errors } = result;
  const output = getLastLines(result.output).slice(-MAX_OUTPUT_LINES).join('\n');
  // The worker's own codes, such as outOfMemory, say more than the output.
  if (errors.length > 0 || (exitCode === null && signal === null)) return { ...failure, output };
  const exit = { name: '', message: failure.text, code: signal ?? exitCode, status: null };
  // Shells and container engines report a signal as 128 + its number.
  const found = diagnose(result, signal !== null || KILLED_EXIT_CODES.includes(exitCode ?? 0));
  if (found === null) return { ...failure, output, chain: [exit] };
  const { name, message, frame } = found;
  return {
    ...failure,
    output,
    frame,
    chain: [exit, { name, message, code: null, status: findStatus(message) }],
    summary: summarizeError([failure.text, name, message].filter(Boolean).join(': ')),
  };
}
/** SIGABRT, SIGKILL, SIGSEGV and SIGTERM. */
const KILLED_EXIT_CODES = [134, 137, 139, 143];

/**
 * Twelve hexadecimal digits that depend only on this task, so that they are the same on every
 * manager and for every filter.
 */
export function getFingerprint(task: FailedTask, failure = describeFailure(task)): string {
  const { what, chain, members, frame } = failure;
  const values = getValues(task);
  const identify = (link: Link, causes: readonly Link[]): string => {
    const { name, message, code, status } = link;
    const isKnown = frame !== null && [link, ...causes].some(isSpecific);
    // After a code, further lines are an excerpt of the data, or a diff.
    const text = typeof code === 'string' ? (message.split('\n', 1)[0] as string) : message;
    const words = isKnown ? '' : normalizeMessage(text, values, frame !== null);
    return JSON.stringify([name, code, status, findPort(message), words.replace(/s\b/g, '')]);
  };
  const parts = [
    what,
    frame === null ? '' : identifyFrame(frame),
    chain.map((link, index) => identify(link, chain.slice(index + 1))),
    [...new Set(members.map((link) => identify(link, [])))].sort(),
  ];
  return createHash('sha256').update(JSON.stringify(parts)).digest('hex').slice(0, 12);
}

/** Whether the message adds nothing to these fields. That of a parser quotes its input. */
const isSpecific = ({ name, code, status }: Link): boolean =>
  (code !== null && code !== 'ERR_ASSERTION') ||
  status !== null ||
  /^SyntaxError$|JSONDecodeError$/.test(name);

/** The port tells a database from a cache. Higher ones are assigned at random. */
function findPort(message: string): number | null {
  const port = Number(/\bconnect E[A-Z]+ \S{1,255}:(\d+)/.exec(message)?.[1]);
  return port < 32_768 ? port : null;
}

/** Leaves out what a deploy changes: line, folder, hash of a bundle, and a minified name. */
function identifyFrame({ text, functionName, file }: Frame): string {
  const name = /[\w$]*$/.exec(functionName.slice(0, 200).replace(/ \[as .*|\$\d+$/, ''))?.[0] ?? '';
  const isMinified = name.length <= 2 || /:\d+:\d{4,}\)?$/.test(text);
  const base = (file.split('?', 1)[0] as string).split(/[\\/]/).at(-1) as string;
  const stem = base
    .replace(/\.\w+$/, '')
    .replace(/[.-][\w-]{8}$/, (hash) => (/[A-Z\d]/.test(hash) ? '' : hash))
    .replace(/(?:^|[.-])(?:[\da-f]{6,}|v?\d+)(?=$|[.-])/g, '');
  return `${stem} ${isMinified ? '' : name}`;
}

const MAX_VISITED_VALUES = 100;

/** The names among the task's data, longest first. Phrases in lower case may be the error itself. */
function getValues({ id, run, labels, group, nodeId }: FailedTask): string[] {
  if (run.type === 'workflow') return [];
  const data = run.type === 'handler' ? run.input : run.type === 'exec' ? run.argv : run.command;
  const found: unknown[] = [id, group, nodeId, data, labels];
  // Breadth first: the loop also visits what it appends.
  for (const value of found)
    if (typeof value === 'object' && value !== null)
      found.push(
        ...(Array.isArray(value) ? value : Object.values(value)).slice(
          0,
          MAX_VISITED_VALUES - found.length,
        ),
      );
  return found
    .filter((value) => typeof value === 'string')
    .filter((value) => value.length >= 3 && value.length <= 100 && !/ \p{Ll}/u.test(value))
    .sort((a, b) => b.length - a.length);
}
