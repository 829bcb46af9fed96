/*
 * Says where and why a module of handlers does not load, and what to do. Node.js only removes the
 * types from TypeScript, so much that a compiler accepts fails here, with the errors of JavaScript.
 */
import { fileURLToPath } from 'node:url';
import { runInNewContext } from 'node:vm';
import { packageName } from '../../../shared/package.ts';
import { safeString } from '../executor.ts';
import { usesTsx } from './register-tsx.ts';

const TYPESCRIPT_FILE = /\.([mc]?ts|[jt]sx)$/;
/** The codes with which Node.js refuses to find or to read a module. */
const LOADER_CODE = /^ERR_(MODULE_NOT_FOUND|PACKAGE_IMPORT|UNKNOWN_FILE_EXTENSION|UNSUPPORTED_)/;

export function explainLoadError(error: unknown, module: URL): string {
  if (!(error instanceof Error)) return safeString(error);

  // In the bundle, a handler thread has no file, and its URL may contain all of its code.
  const reason = safeString(error.message).replace(
    / imported from (data:\S+|.*\[worker eval\])/,
    '',
  );
  const place = findPlace(error);
  const text = place === null ? reason : `${place}: ${reason}`;

  const hint = findHint(error, module);
  return hint === null ? text : `${text.trimEnd().replace(/\.$/, '')}. ${hint}`;
}

/** The first line in the stack of a syntax error: `FILE:LINE`. */
const EXCERPT = /^((?:file:|\/|[A-Z]:\\).*):(\d+)\r?\n/;
/** The first frame of a stack, after those of built-in functions such as `JSON.parse`. */
const FIRST_FRAME =
  /^(?:(?! {4}at ).*\n| {4}at .*<anonymous>\)\n)* {4}at (?:.* \()?((?:file:|\/|[A-Z]:\\).*):(\d+):\d+/;

/** The `FILE:LINE` that the language has refused, such as a typo or a use of `__dirname`. */
function findPlace(error: Error): string | null {
  if (!(error instanceof ReferenceError || error instanceof SyntaxError)) return null;

  const stack = error.stack ?? '';
  const excerpt =
    error instanceof SyntaxError && (EXCERPT.exec(stack) ?? EXCERPT.exec(revealExcerpt(error)));
  const [, file, line] = excerpt || FIRST_FRAME.exec(stack) || [];
  if (file === undefined) return null;
  return `${file.startsWith('file:') ? fileURLToPath(file) : file}:${line}`;
}

/**
 * For an ES module, Node.js hides the excerpt until the error ends the process. But node:vm adds it
 * to the stack of each error that a script throws (`displayErrors`).
 */
function revealExcerpt(error: SyntaxError): string {
  try {
    runInNewContext('throw error', { error });
  } catch {
    // This is the same error again.
  }
  return error.stack ?? '';
}

function findHint(error: NodeJS.ErrnoException, module: URL): string | null {
  const { code } = error;
  const message = safeString(error.message);
  const isTypeScript = TYPESCRIPT_FILE.test(module.pathname);
  const hasUnknownExtension =
    code === 'ERR_UNKNOWN_FILE_EXTENSION' && message.endsWith(fileURLToPath(module));
  if (hasUnknownExtension && !isTypeScript)
    return 'A program with handlers in another language must be executable (chmod +x)';

  const isQuorate = [packageName(), 'quorate'].some((name) =>
    message.includes(`package '${name}'`),
  );
  if (code === 'ERR_MODULE_NOT_FOUND' && isQuorate)
    return `Quorate's package is called ${packageName()}. Install it in ${fileURLToPath(new URL('.', module))}, and import it under that name, or leave the import out: a plain object of functions will do, too`;

  const isFromLoader = error instanceof SyntaxError || LOADER_CODE.test(String(code));
  if (!isTypeScript || !isFromLoader || usesTsx()) return null;
  return "Node.js only removes the types from TypeScript. If your compiler accepts this code, install tsx, and set NODE_OPTIONS='--import tsx'";
}
