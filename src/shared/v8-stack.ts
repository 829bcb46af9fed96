import type { StackFrame } from '../model/task.ts';
import { isWorkerSource } from './package.ts';

/** Captures `f (a.js:1:2)` in a line such as `    at async f (a.js:1:2)`. */
const FRAME = /^ {4}at (?:async )?(.*?)(?: \{)?$/gm;
/**
 * Files that are not the user's code. The alternatives match, in order: the runtime's own modules
 * and evaluated code, installed packages, and the bundles in a checkout of
 * Quorate itself.
 */
const NOT_USER_FILE =
  /^(?:node:|internal[\\/]|ext:|bun:|wasm:|eval at )|[\\/]node_modules[\\/]|\/dist\/(?:bin|lib)\/(?:quorate|handler-thread|[a-z-]+-[A-Z0-9]{8})\.c?js$/;

/**
 * The frames in a stack of V8, innermost first. Other lines are ignored, and so is the brace with
 * which Node.js opens the properties of an error after its last frame.
 */
export const parseStack = (stack: string): StackFrame[] =>
  Array.from(stack.matchAll(FRAME), ([, call = '']) => parseFrame(call));

/** Reads `name (file:line:column)` or `file:line:column`. A path may contain parentheses. */
function parseFrame(call: string): StackFrame {
  const nameEnd = call.indexOf(' (');
  const hasName = nameEnd >= 0 && call.endsWith(')');
  const location = hasName ? call.slice(nameEnd + ' ('.length, -1) : call;
  const position = /:(\d{1,9})(?::(\d{1,9}))?$/.exec(location);
  const file = location.slice(0, position?.index);
  const [, line, column] = position ?? [];

  return {
    functionName: hasName ? call.slice(0, nameEnd) : '',
    file,
    line: line === undefined ? null : Number(line),
    column: column === undefined ? null : Number(column),
    isUser: position !== null && !NOT_USER_FILE.test(file) && !isWorkerSource(file),
  };
}
