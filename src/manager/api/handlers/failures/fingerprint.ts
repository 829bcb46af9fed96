/**
 * Decides which failures are the same error.
 *
 * A fingerprint is a hash of what the task runs, where the user's code failed, and the chain of
 * errors. Whatever differs between two occurrences, such as ids and line numbers, is removed first.
 */
import { createHash } from 'node:crypto';
import type { RetryCause } from '../../../../cluster/queries/tasks/retrying.ts';
import type { FailureView, TaskSnapshot } from '../../../../cluster/queries/views.ts';
import {
  type AttemptResult,
  NO_RESULT,
  type SerializedError,
  type Task,
} from '../../../../model/task.ts';
import {
  formatErrorChain,
  omitStacks,
  summarizeError,
} from '../../../../model/tasks/error-text.ts';
import { getCause } from '../../../../model/workflow.ts';
import { isBytes } from '../../../../shared/payload.ts';
import { inputOf } from '../../../../shared/payload-queries.ts';
import { findStatus, normalizeMessage } from './message.ts';
import { diagnose, type Frame, findUserFrame, getLastLines } from './program-output.ts';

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
  // The last attempt explains the failure only if the task ended together with that attempt.
  const outcome = last?.finishedAt === finishedAt ? last.outcome : null;

  if (outcome === 'lost' || outcome === 'timedOut') {
    // Ignore `task.result`, which may be from an earlier attempt.
    const message = last?.reason ?? outcome;
    return toFailure(run, message, last?.errors ?? [], [{ name: outcome, message, code: null }]);
  }

  const result = task.result ?? NO_RESULT;
  const message = result.error ?? 'failed';
  const chain = result.errors.length > 0 ? result.errors : [{ name: '', message, code: null }];
  const failure = toFailure(run, message, result.errors, chain);
  return run.type === 'handler' ? failure : withProgramOutput(failure, result);
}

/** `errors` are what the worker has reported, and `chain` is what identifies the failure. */
function toFailure(
  run: FailedTask['run'],
  error: string,
  errors: Failure['errors'],
  chain: readonly SerializedError[],
): Failure {
  return {
    what: getSubject(run),
    chain: chain.map(toLink),
    members: errors.flatMap(({ members = [] }) => members.map(toLink)),
    frame: findUserFrame(errors.flatMap(({ frames = [] }) => frames)),
    errors,
    text: formatErrorChain({ error, errors }),
    summary: summarizeError(error),
    output: '',
  };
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

/** Adds a program's last lines to its failure, and the cause that those lines reveal, if any. */
function withProgramOutput(failure: Failure, result: AttemptResult<unknown>): Failure {
  const { exitCode, signal, errors } = result;
  const output = getLastLines(result.output).slice(-MAX_OUTPUT_LINES).join('\n');
  // The worker's own codes, such as outOfMemory, say more than the output.
  const hasWorkerCode = errors[0]?.code != null;
  const hasExited = exitCode !== null || signal !== null;
  if (hasWorkerCode || !hasExited) return { ...failure, output };

  const exit = { name: '', message: failure.text, code: signal ?? exitCode, status: null };
  const wasKilled = signal !== null || KILLED_EXIT_CODES.includes(exitCode ?? 0);
  const found = diagnose(result, wasKilled);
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

/** SIGABRT, SIGKILL, SIGSEGV and SIGTERM, which shells and engines report as 128 + the signal. */
const KILLED_EXIT_CODES = [134, 137, 139, 143];

/**
 * Twelve hexadecimal digits that depend only on this task, so that they are the same on every
 * manager and for every filter.
 */
export function getFingerprint(task: FailedTask, failure = describeFailure(task)): string {
  const { what, chain, members, frame } = failure;
  const values = listDataStrings(task);

  const identify = (link: Link, causes: readonly Link[]): string => {
    const { name, message, code, status } = link;
    // If a stack frame tells the errors apart, less of the message is needed.
    const ignoresMessage = frame !== null && [link, ...causes].some(isSpecific);
    // With an error code, use only the first line: the rest is an excerpt of the data, or a diff.
    const text = typeof code === 'string' ? (message.split('\n', 1)[0] as string) : message;
    const blanksNames = frame !== null;
    const words = ignoresMessage ? '' : normalizeMessage(text, values, blanksNames);
    const withoutPlurals = words.replace(/s\b/g, '');
    return JSON.stringify([name, code, status, findPort(message), withoutPlurals]);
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

const MIN_EPHEMERAL_PORT = 32_768;

/** The port of a failed connect, which tells a database from a cache. Ignores ephemeral ports. */
function findPort(message: string): number | null {
  const port = Number(/\bconnect E[A-Z]+ \S{1,255}:(\d+)/.exec(message)?.[1]);
  // Without a match, the port is NaN, and the result is null.
  return port < MIN_EPHEMERAL_PORT ? port : null;
}

/** What V8 and bundlers append to a function's name, as in `save [as store]` and `save$1`. */
const FUNCTION_SUFFIX = / \[as .*|\$\d+$/;
const EXTENSION = /\.\w+$/;
/** Matches in `index-BxT4k9aQ`. Without a capital or a digit, the match is an ordinary word. */
const BUNDLE_HASH = /[.-][\w-]{8}$/;
/** Matches in `main.3fa9c1` and in `app-v2`. */
const HEX_HASH_OR_VERSION = /(?:^|[.-])(?:[\da-f]{6,}|v?\d+)(?=$|[.-])/g;

/**
 * Identifies a stack frame without the parts that change with a deploy: the line, the folder, the
 * hash of a bundle, and a minified function name.
 */
function identifyFrame({ functionName, file, column }: Frame): string {
  const qualifiedName = functionName.slice(0, 200).replace(FUNCTION_SUFFIX, '');
  const name = /[\w$]*$/.exec(qualifiedName)?.[0] ?? '';
  const isMinified = name.length <= 2 || (column ?? 0) >= 1000;

  const path = file.split('?', 1)[0] as string;
  const fileName = path.split(/[\\/]/).at(-1) as string;
  const stem = fileName
    .replace(EXTENSION, '')
    .replace(BUNDLE_HASH, (hash) => (/[A-Z\d]/.test(hash) ? '' : hash))
    .replace(HEX_HASH_OR_VERSION, '');
  return `${stem} ${isMinified ? '' : name}`;
}

const MAX_VISITED_VALUES = 100;

/**
 * Strings in the task's data to blank out of error messages, longest first. Lower-case phrases are
 * left out, because they may be the text of the error itself.
 */
function listDataStrings({ id, run, labels, group, nodeId }: FailedTask): string[] {
  if (run.type === 'workflow') return [];

  const found: unknown[] = [id, group, nodeId, getRunData(run), labels];
  // Breadth first: the loop also visits what it appends.
  for (const value of found) {
    if (typeof value !== 'object' || value === null) continue;
    const children = Array.isArray(value) ? value : Object.values(value);
    found.push(...children.slice(0, MAX_VISITED_VALUES - found.length));
  }

  const isPhrase = (text: string): boolean => / \p{Ll}/u.test(text);
  return found
    .filter((value) => typeof value === 'string')
    .filter((text) => text.length >= 3 && text.length <= 100 && !isPhrase(text))
    .sort((a, b) => b.length - a.length);
}

/** The input of a handler, or the command of a program or container. */
function getRunData(run: Exclude<FailedTask['run'], { type: 'workflow' }>): unknown {
  if (run.type === 'handler') return isBytes(run.payload) ? null : inputOf(run);
  return run.type === 'exec' ? run.argv : run.command;
}
