/** Decides which failures are the same error. docs/reference/task-errors.md describes the rule. */
import { createHash } from 'node:crypto';
import type { RetryCause } from '../../../../cluster/queries/retrying.js';
import type { FailureView, TaskSnapshot } from '../../../../cluster/queries/views.js';
import { formatErrorChain, omitStacks, summarizeError } from '../../../../model/error-text.js';
import {
  type AttemptResult,
  NO_RESULT,
  type SerializedError,
  type Task,
} from '../../../../model/model.js';
import { getCause } from '../../../../model/workflow.js';
import { inputOf, isBytes } from '../../../../shared/payload.js';
import { findStatus, normalizeMessage } from './message.js';
import { diagnose, type Frame, findUserFrame, getLastLines } from './program-output.js';

export type FailedTask = Pick<
  TaskSnapshot,
  'id' | 'run' | 'labels' | 'group' | 'nodeId' | 'result' | 'attempts' | 'finishedAt'
>;

/**
 * Whether the task itself has failed. Only such tasks are in error groups, because a workflow or a
 * dependent merely repeats the failure of another task.
 */
export const isRootFailure = (task: Task): boolean =>
  task.status.state === 'failed' && task.options.kind !== 'workflow' && getCause(task) === null;

/**
 * Shows a retrying task as if its latest failure had been final. Returns the task unchanged if
 * `cause` is null.
 */
export function withRetryCause(task: FailureView, cause: RetryCause | null): FailureView {
  if (cause === null) return task;
  const { step, error, errors, failedAt, nodeId } = cause;
  return {
    ...task,
    nodeId,
    finishedAt: failedAt,
    attempts: step === null ? task.attempts : [],
    result: { ...NO_RESULT, error: step === null ? error : `step ${step}: ${error}`, errors },
  };
}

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
  /** The error in three forms: as the worker reported it, as text with stacks, and on one line. */
  readonly errors: readonly SerializedError[];
  readonly text: string;
  readonly summary: string;
  /** The last lines that a program wrote. */
  readonly output: string;
}

const MAX_OUTPUT_LINES = 20;

export function describeFailure(task: FailedTask): Failure {
  const { run, attempts, finishedAt } = task;
  const last = attempts.at(-1);
  const outcome = last?.finishedAt === finishedAt ? last.outcome : null;
  const wasStopped = outcome === 'lost' || outcome === 'timedOut';

  // Ignore `task.result` after a lost or timed-out attempt: it may be from an earlier attempt.
  const result = wasStopped
    ? { ...NO_RESULT, error: last?.reason ?? outcome, errors: last?.errors ?? [] }
    : (task.result ?? NO_RESULT);
  const { errors } = result;
  const error = result.error ?? 'failed';

  const failure: Failure = {
    what: getSubject(run),
    chain:
      wasStopped || errors.length === 0
        ? [toLink({ name: wasStopped ? outcome : '', message: error, code: null })]
        : errors.map(toLink),
    members: errors.flatMap(({ members = [] }) => members.map(toLink)),
    frame: findUserFrame(errors.flatMap(({ frames = [] }) => frames)),
    errors,
    text: formatErrorChain({ error, errors }),
    summary: summarizeError(error),
    output: '',
  };

  if (wasStopped) return failure;
  return run.type === 'handler' ? failure : withProgramOutput(failure, result);
}

/** Names what the task runs. An image's tag and digest change with each release, so are omitted. */
function getSubject(run: FailedTask['run']): string {
  if (run.type === 'workflow') return run.type;
  if (run.type === 'handler') return run.name;
  const path = run.type === 'container' ? run.image : (run.argv[0] ?? '');
  const name = path.slice(path.lastIndexOf('/') + 1);
  return run.type === 'container' ? (name.split(/[:@]/, 1)[0] as string) : name;
}

function toLink({ name, message: whole, code, status }: SerializedError): Link {
  const message = omitStacks(whole).trim();
  return { name, message, code, status: status ?? findStatus(message) };
}

function withProgramOutput(failure: Failure, result: AttemptResult<unknown>): Failure {
  const { exitCode, signal, errors } = result;
  const output = getLastLines(result.output).slice(-MAX_OUTPUT_LINES).join('\n');
  // The worker's own codes, such as outOfMemory, say more than the output.
  if (errors[0]?.code != null || (exitCode === null && signal === null))
    return { ...failure, output };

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
    // With an error code, use only the first line: the rest is an excerpt of the data, or a diff.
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

/**
 * Whether the name, code or status identifies the error, so that its message can be ignored. That
 * includes errors of parsers, whose messages quote the input.
 */
const isSpecific = ({ name, code, status }: Link): boolean =>
  (code !== null && code !== 'ERR_ASSERTION') ||
  status !== null ||
  /^SyntaxError$|JSONDecodeError$/.test(name);

/** The port of a failed connect, which tells a database from a cache. Ignores ephemeral ports. */
function findPort(message: string): number | null {
  const port = Number(/\bconnect E[A-Z]+ \S{1,255}:(\d+)/.exec(message)?.[1]);
  return port < 32_768 ? port : null;
}

/**
 * Identifies a stack frame without the parts that change with a deploy: the line, the folder, the
 * hash of a bundle, and a minified function name.
 */
function identifyFrame({ functionName, file, column }: Frame): string {
  const name = /[\w$]*$/.exec(functionName.slice(0, 200).replace(/ \[as .*|\$\d+$/, ''))?.[0] ?? '';
  const isMinified = name.length <= 2 || (column ?? 0) >= 1000;
  const base = (file.split('?', 1)[0] as string).split(/[\\/]/).at(-1) as string;
  const stem = base
    .replace(/\.\w+$/, '')
    .replace(/[.-][\w-]{8}$/, (hash) => (/[A-Z\d]/.test(hash) ? '' : hash))
    .replace(/(?:^|[.-])(?:[\da-f]{6,}|v?\d+)(?=$|[.-])/g, '');
  return `${stem} ${isMinified ? '' : name}`;
}

const MAX_VISITED_VALUES = 100;

/**
 * Strings in the task's data to blank out of error messages, longest first. Lower-case phrases are
 * left out, because they may be the text of the error itself.
 */
function getValues({ id, run, labels, group, nodeId }: FailedTask): string[] {
  if (run.type === 'workflow') return [];
  const input = run.type === 'handler' && !isBytes(run.payload) ? inputOf(run) : null;
  const data = run.type === 'handler' ? input : run.type === 'exec' ? run.argv : run.command;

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
