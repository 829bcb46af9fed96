import type { StackFrame } from '../model/task.ts';
import { isWorkerSource } from './package.ts';

/** Captures `f (a.js:1:2)` in a line such as `    at async f (a.js:1:2)`. */
const FRAME = /^ {4}at (?:async )?(.*?)(?: \{)?$/gm;
/** Files that are not the user's code. */
const NOT_USER_FILES = [
  // The runtime's own modules, and evaluated code.
  /^(?:node:|internal[\\/]|ext:|bun:|wasm:|eval at )/,
  /[\\/]node_modules[\\/]/,
  // Our threads have no files, so the build names them, as in `quorate/handler-thread.js`.
  /^quorate\/[\w-]+\.js$/,
  // Our command and chunks (build/chunk-names.ts), if they are not in node_modules.
  /[\\/]dist[\\/]bin[\\/]quorate\.js$/,
  /[\\/]dist[\\/]lib[\\/][\w-]+\.\d+\.\d+\.\d+\.cjs$/,
];

const isUserFile = (file: string): boolean =>
  !isWorkerSource(file) && !NOT_USER_FILES.some((pattern) => pattern.test(file));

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
    isUser: position !== null && isUserFile(file),
  };
}
