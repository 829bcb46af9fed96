/*
 * Says where and why a module of handlers does not load, and what to do. Node.js only removes the
 * types from TypeScript, so much that a compiler accepts fails here, with the errors of JavaScript.
 */
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { runInNewContext } from 'node:vm';
import { packageName } from '../../../shared/package.ts';
import { isVisible, tryReadFile } from '../../../shared/try-read.ts';
import { safeString } from '../executor.ts';
import { usesTsx } from './register-tsx.ts';

interface LoadError {
  readonly code?: string;
  readonly message: string;
  /** The file that an import has not found. */
  readonly url?: string;
}

/** Where a syntax error is. */
interface Place {
  readonly file: string;
  readonly line: number;
  /** The source from the error to the end of its line. */
  readonly rest: string;
}

const TYPESCRIPT_FILE = /\.[mc]?tsx?$/;
const USE_TSX = "install tsx, and set NODE_OPTIONS='--import tsx'";

export function explainLoadError(error: unknown, module: URL): string {
  if (!(error instanceof Error)) return safeString(error);

  // In the bundle, a handler thread has no file, and its URL may contain all of its code.
  const reason = safeString(error.message).replace(
    / imported from (data:\S+|.*\[worker eval\])/,
    '',
  );
  const place = error instanceof SyntaxError ? findPlace(error) : null;
  const shown = place ?? findThrower(error);
  const text = shown === null ? reason : `${shown.file}:${shown.line}: ${reason}`;

  const failure = { ...error, message: reason };
  const hint = findHint(failure, module) ?? (usesTsx() ? null : findTypeScriptHint(failure, place));
  return hint === null ? text : `${text.trimEnd().replace(/\.$/, '')}. ${hint}`;
}

/** The beginning of a stack: `FILE:LINE`, some lines of the source, and a line with carets. */
const EXCERPT = /^((?:file:|\/|[A-Z]:\\).*):(\d+)\r?\n(?:(?:.*\r?\n)*?(.*)\r?\n([ \t]*)\^)?/;

function findPlace(error: SyntaxError): Place | null {
  const match = EXCERPT.exec(error.stack ?? '') ?? EXCERPT.exec(revealExcerpt(error));
  if (match === null) return null;

  const [, location = '', line, source = '', indent = ''] = match;
  return { file: toPath(location), line: Number(line), rest: source.slice(indent.length) };
}

/** The first frame of a stack, after those of built-in functions such as `JSON.parse`. */
const FIRST_FRAME =
  /^(?:(?! {4}at ).*\n| {4}at .*<anonymous>\)\n)* {4}at (?:.* \()?((?:file:|\/|[A-Z]:\\).*):(\d+):\d+/;

/** The line of a module that the language has refused while it ran, as one that reads `__dirname`. */
function findThrower(error: Error): Omit<Place, 'rest'> | null {
  if (!(error instanceof ReferenceError || error instanceof SyntaxError)) return null;

  const [, location, line] = FIRST_FRAME.exec(error.stack ?? '') ?? [];
  return location === undefined ? null : { file: toPath(location), line: Number(line) };
}

const toPath = (location: string): string =>
  location.startsWith('file:') ? fileURLToPath(location) : location;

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

/** Advice that does not depend on the module's language. */
function findHint({ code, message }: LoadError, module: URL): string | null {
  if (code === 'ERR_UNKNOWN_FILE_EXTENSION' && message.endsWith(fileURLToPath(module))) {
    const isSource = /\.([mc]?ts|[jt]sx)$/.test(module.pathname);
    if (!isSource)
      return 'A program with handlers in another language must be executable (chmod +x)';
  }

  const isQuorate = [packageName(), 'quorate'].some((name) =>
    message.includes(`package '${name}'`),
  );
  if (code === 'ERR_MODULE_NOT_FOUND' && isQuorate)
    return `Quorate's package is called ${packageName()}. Install it in ${fileURLToPath(new URL('.', module))}, and import it under that name, or leave the import out: a plain object of functions will do, too`;
  return null;
}

/** Advice for what tsx loads and Node.js does not. Null if tsx would fail too. */
function findTypeScriptHint(error: LoadError, place: Place | null): string | null {
  const { code, message } = error;
  const needsCompiler =
    code === 'ERR_UNSUPPORTED_TYPESCRIPT_SYNTAX' ||
    code === 'ERR_UNSUPPORTED_NODE_MODULES_TYPE_STRIPPING' ||
    (code === 'ERR_UNKNOWN_FILE_EXTENSION' && /\.[jt]sx$/.test(message));
  if (needsCompiler) return `Node.js cannot run this without a compiler: ${USE_TSX}`;

  if (place !== null) return TYPESCRIPT_FILE.test(place.file) ? adviseOnSyntax(error, place) : null;

  const importer = / imported from (.*)/.exec(message)?.[1] ?? '';
  return TYPESCRIPT_FILE.test(importer) ? adviseOnImport(error, importer) : null;
}

function adviseOnSyntax({ code, message }: LoadError, { rest }: Place): string | null {
  if (code === 'ERR_INVALID_TYPESCRIPT_SYNTAX') return null;
  if (/^(export\s+(default\s+)?)?@/.test(rest)) return `Node.js cannot run decorators: ${USE_TSX}`;
  if (/does not provide an export named|^Named export .* not found/.test(message))
    return `If that is a type, write \`import type\` or \`export type\`, or ${USE_TSX}`;
  if (/^Unexpected token 'export'|^Cannot use import statement/.test(message))
    return `Node.js reads this file as CommonJS: set "type": "module" in package.json, or ${USE_TSX}`;
  return null;
}

function adviseOnImport({ code, url }: LoadError, importer: string): string | null {
  if (code === 'ERR_UNSUPPORTED_DIR_IMPORT') return `Name a file in that directory, or ${USE_TSX}`;
  if (code !== 'ERR_MODULE_NOT_FOUND' && code !== 'ERR_PACKAGE_IMPORT_NOT_DEFINED') return null;

  if (url === undefined) {
    if (!mayHavePaths(dirname(importer))) return null;
    return `Node.js ignores tsconfig.json, so if this name relies on \`paths\` or \`baseUrl\`, ${USE_TSX}`;
  }

  const path = fileURLToPath(url);
  const candidates = [path.replace(/js(x?)$/, 'ts$1'), `${path}.ts`, `${path}.tsx`, `${path}.js`];
  const existing = candidates.find(isVisible);
  if (existing === undefined) return null;
  return `Node.js needs the real name of the file ${existing}: write its extension in the import, or ${USE_TSX}`;
}

/** Whether the nearest tsconfig.json gives names to files, or extends a file that may do so. */
function mayHavePaths(folder: string): boolean {
  const text = tryReadFile(join(folder, 'tsconfig.json'));
  if (text !== null) return /^(?!\s*\/\/).*"(paths|baseUrl|extends)"/m.test(text);
  return dirname(folder) !== folder && mayHavePaths(dirname(folder));
}
