/*
 * The bundler exports the names of a shared chunk through getters, in case a variable changes later.
 * Each use of a name from another chunk then looks it up in a dictionary and calls its getter, which
 * V8 does not inline. A log entry took hundreds of those calls. So this file turns the getters of
 * functions, classes and constants into plain properties. That gains less than a tenth of a task's CPU
 * time, but keeps an application's bundle of the client 9 % smaller (copies.test.ts has the limit).
 */
import type { Plugin } from 'rolldown';

/** These getters follow the chunk's code, so every constant has its value by then. */
const GETTER =
  /^Object\.defineProperty\(exports, "([\w$]+)", \{\n\tenumerable: true,\n\tget: function\(\) \{\n\t\treturn ([\w$]+);\n\t\}\n\}\);$/gm;
/** Only a chunk's own declarations are not indented. The bundler writes a class as a variable. */
const CONSTANT = /^(?:const|(?:async )?function\*?|var(?= [\w$]+ = class\b)) ([\w$]+)/gm;

function toPlainExports(code: string): string {
  const constants = new Set(Array.from(code.matchAll(CONSTANT), ([, name]) => name));
  return code.replace(GETTER, (getter, exported: string, local: string) =>
    constants.has(local) ? `exports.${exported} = ${local};` : getter,
  );
}

export const plainExports: Plugin = {
  name: 'plain-exports',
  // Only this hook sees the chunks in their final layout.
  generateBundle(_, files) {
    for (const file of Object.values(files)) {
      if (file.type === 'chunk') file.code = toPlainExports(file.code);
    }
  },
};
