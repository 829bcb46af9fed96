import { readFileSync } from 'node:fs';
import { QuorateError } from '../../../protocol/errors.js';
import type { Manifest } from '../../../protocol/schemas/services.js';
import { UsageError } from '../exit.js';
import { isMap, isScalar, isSeq, type Node, YamlFile } from './yaml.js';

export interface ManifestFile {
  readonly manifest: Manifest;
  /** Adds the file and line to an error of the API that names a field. */
  locate(error: unknown): unknown;
}

/** Where YAML's numbers and booleans are meant as text: [sleep, 1.50], `DEBUG: true`. */
const TEXT_FIELDS = ['command', 'entrypoint', 'argv', 'env', 'labels'];

/** Reads YAML or JSON; `-` is stdin. The manager checks the content. Throws UsageError. */
export function readManifestFile(path: string): ManifestFile {
  const name = path === '-' ? 'stdin' : path;
  const file = new YamlFile(
    readText(path),
    (line, reason) =>
      new UsageError(`${name}:${line}: ${reason}; nothing was applied`, 'invalidRequest'),
  );
  const root = file.document.contents;
  if (!isMap(root)) throw file.errorAt(0, 'expected services, queues or schedules');
  for (const [, section] of listChildren(root))
    for (const [, definition] of listChildren(section)) keepText(definition);
  return {
    manifest: file.toJson() as Manifest,
    locate(error) {
      if (!(error instanceof QuorateError)) return error;
      const text = error.message.replace(/^body\.?:? ?/, '');
      if (text === error.message) return error;
      const offset = findOffset(root, text, 0);
      if (error.code === 'invalidRequest') return file.errorAt(offset, text);
      return new QuorateError(error.code, `${name}:${file.lineAt(offset)}: ${text}`);
    },
  };
}

function readText(path: string): string {
  try {
    return readFileSync(path === '-' ? 0 : path, 'utf8');
  } catch (error) {
    throw new UsageError(`${path} cannot be read: ${(error as Error).message}`);
  }
}

function listChildren(node: unknown): (readonly [key: string, value: unknown, offset: number])[] {
  const offsetOf = (each: unknown): number => (each as Node | null)?.range?.[0] ?? 0;
  if (isSeq(node)) return node.items.map((item, index) => [String(index), item, offsetOf(item)]);
  return isMap(node) ? node.items.map(({ key, value }) => [String(key), value, offsetOf(key)]) : [];
}

function keepText(node: unknown): void {
  for (const [key, value] of listChildren(node))
    if (TEXT_FIELDS.includes(key)) {
      for (const [, word] of listChildren(value))
        if (isScalar(word)) word.value = word.source ?? word.value;
    } else if (key !== 'input') keepText(value);
}

/** Follows the path at the beginning of `text` as far as the file has it. Keys may contain dots. */
function findOffset(node: unknown, text: string, offset: number): number {
  const rest = text.replace(/^[.[\]]+/, '');
  const [match] = listChildren(node)
    .filter(([key]) => rest.startsWith(key) && /^[.[\]: ]/.test(rest.slice(key.length)))
    .sort(([a], [b]) => b.length - a.length);
  return match === undefined ? offset : findOffset(match[1], rest.slice(match[0].length), match[2]);
}
