import type { StackFrame } from '../model/model.js';

const FRAME = /^ {4}at (?:async )?(.*?)(?: \{)?$/gm;
/** Files that are not the user's code. The last two patterns match a checkout of Quorate itself. */
const NOT_USER_FILE =
  /^(?:node:|internal[\\/]|ext:|bun:|wasm:|eval at )|[\\/]node_modules[\\/]|\/dist\/src\/worker\/|\/dist\/(?:bin|lib)\/(?:quorate|handler-thread|[a-z-]+-[A-Z0-9]{8})\.c?js$/;

/**
 * The frames in a stack of V8, innermost first. Other lines are ignored, and so is the brace with
 * which Node.js opens the properties of an error after its last frame.
 */
export const parseStack = (stack: string): StackFrame[] =>
  Array.from(stack.matchAll(FRAME), ([, call = '']) => parseFrame(call));

/** Reads `name (file:line:column)` or `file:line:column`. A path may contain parentheses. */
function parseFrame(call: string): StackFrame {
  const open = call.endsWith(')') ? call.indexOf(' (') : -1;
  const location = open < 0 ? call : call.slice(open + 2, -1);
  const position = /:(\d{1,9})(?::(\d{1,9}))?$/.exec(location);
  const file = location.slice(0, position?.index);
  const [, line, column] = position ?? [];

  return {
    functionName: open < 0 ? '' : call.slice(0, open),
    file,
    line: line === undefined ? null : Number(line),
    column: column === undefined ? null : Number(column),
    isUser: position !== null && !NOT_USER_FILE.test(file),
  };
}
