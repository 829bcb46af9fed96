/**
 * Reads the text that a task stores as `result.error`, and an attempt as `reason`. Workers write it
 * in worker/executors/errors.ts: the stack of the thrown error, then those of its causes.
 */

export const CAUSE_PREFIX = 'caused by: ';
/** Begins a member of an AggregateError. */
export const MEMBER_PREFIX = 'including: ';
/** Begins the line after a stack that has the HTTP status of its error. */
export const STATUS_PREFIX = '    status: ';
const FRAME_PREFIX = '    at ';
const AWAITED = 'async ';

export interface StackFrame {
  /** The line of the stack without its `at`. */
  readonly text: string;
  /** Empty for an anonymous function. */
  readonly functionName: string;
  /** The path or URL without line and column. Empty for built-in code. */
  readonly file: string;
  /** False for Node.js, packages in node_modules, and Quorate. */
  readonly isUser: boolean;
}

export interface ParsedError {
  readonly relation: 'thrown' | 'cause' | 'member';
  /** Everything but the frames, such as `TypeError: fetch failed`. May have several lines. */
  readonly message: string;
  readonly status: number | null;
  /** Innermost first. */
  readonly frames: readonly StackFrame[];
}

/** Returns the thrown error, then its members and causes. Any other text is one error without frames. */
export function parseErrorText(text: string): [ParsedError, ...ParsedError[]] {
  const [thrown = '', ...others] = text.split(BEFORE_RELATED);
  return [
    parseError('thrown', thrown),
    ...others.map((part) =>
      part.startsWith(CAUSE_PREFIX)
        ? parseError('cause', part.slice(CAUSE_PREFIX.length))
        : parseError('member', part.slice(MEMBER_PREFIX.length)),
    ),
  ];
}
const BEFORE_RELATED = new RegExp(`\\n(?=${CAUSE_PREFIX}|${MEMBER_PREFIX})`);
const STATUS_LINE = new RegExp(`^${STATUS_PREFIX}(\\d{3})$`);

function parseError(relation: ParsedError['relation'], text: string): ParsedError {
  const lines: string[] = [];
  const frames: StackFrame[] = [];
  let status: number | null = null;
  for (const line of text.split(/\r?\n/))
    if (line.startsWith(FRAME_PREFIX)) frames.push(parseFrame(line.slice(FRAME_PREFIX.length)));
    else if (STATUS_LINE.test(line)) status = Number(line.slice(STATUS_PREFIX.length));
    else lines.push(line);
  return { relation, message: lines.join('\n').trim(), status, frames };
}

/** The last two are Quorate itself when it runs from a checkout. */
const NOT_USER_FILE =
  /^(?:node:|internal[\\/]|ext:|bun:|wasm:|eval at )|[\\/]node_modules[\\/]|\/dist\/src\/worker\/|\/dist\/(?:bin|lib)\/(?:quorate|handler-thread|[a-z-]+-[A-Z0-9]{8})\.c?js$/;

/** Reads V8's `name (file:line:column)` or `file:line:column`. A path may contain parentheses. */
function parseFrame(line: string): StackFrame {
  // Node.js opens the properties of an error on the line of its last frame.
  const text = line.endsWith(' {') ? line.slice(0, -2) : line;
  const call = text.startsWith(AWAITED) ? text.slice(AWAITED.length) : text;
  const open = call.endsWith(')') ? call.indexOf(' (') : -1;
  const location = open < 0 ? call : call.slice(open + 2, -1);
  const position = /:\d{1,9}(?::\d{1,9})?$/.exec(location);
  const file = position === null ? '' : location.slice(0, position.index);
  const functionName = open < 0 ? '' : call.slice(0, open);
  return { text, functionName, file, isUser: file !== '' && !NOT_USER_FILE.test(file) };
}

const MAX_SUMMARY_CHARS = 500;

/** The error and its root cause on one line, without stacks: the form for sentences and lists. */
export function summarizeError(text: string): string {
  const [thrown, ...others] = parseErrorText(text);
  const root = others.at(-1);
  const own = formatMessage(thrown);
  const cause = root === undefined ? '' : formatMessage(root);
  const isRepeated = own.includes(cause.replace(/^\w+: /, ''));
  const summary = isRepeated ? own : `${own.replace(/[:.]$/, '')}, caused by ${cause}`;
  return summary.length > MAX_SUMMARY_CHARS
    ? `${summary.slice(0, MAX_SUMMARY_CHARS - 1)}…`
    : summary;
}

const formatMessage = (error: ParsedError): string => withStatus(error).replace(/\s+/g, ' ');

/** The message, followed by the HTTP status unless it names that already. */
export const withStatus = ({ message, status }: ParsedError): string =>
  status === null || message.includes(String(status)) ? message : `${message} (status ${status})`;
