import { devNull } from 'node:os';
import { didYouMean } from '../../../protocol/did-you-mean.ts';
import { readTextFile } from '../../../shared/text-file.ts';
import { invalidConfig } from '../../../terminal/exit.ts';
import type { Node } from '../../../terminal/yaml.ts';

/** The value of a setting in a file. */
export interface FileSetting {
  /** As on a command line. A repeated flag has several texts. */
  readonly texts: readonly string[];
  readonly line: number;
}

/**
 * Reads the settings in a YAML file. Only names in `known` are allowed. A list stands for a
 * repeated flag, and a map for a repeated flag with NAME=VALUE. Returns null if there is no such
 * file. Throws a UsageError with the file and line, but without the value, which could be a secret.
 */
export async function readSettings(
  path: string,
  known: readonly string[],
): Promise<ReadonlyMap<string, FileSetting> | null> {
  const text = read(path);
  if (text === null) return null;
  if (text.trim() === '') return new Map();

  // The parser is loaded only if there is a file.
  const { isMap, isScalar, isSeq, YamlFile } = await import('../../../terminal/yaml.ts');
  const file = new YamlFile(text, (line, reason) => invalidConfig(`${path}:${line}: ${reason}`));
  const { document } = file;
  const fail = (offset: number | undefined, reason: string): never => {
    throw file.errorAt(offset, reason);
  };

  const root = document.contents;
  const settings = new Map<string, FileSetting>();
  if (root === null || (isScalar(root) && root.value === null)) return settings;
  if (!isMap(root))
    return fail(root.range?.[0], 'expected one setting on each line, such as name: m1');

  for (const { key, value } of root.items) {
    const offset = (key as Node).range?.[0];
    const name = isScalar(key) ? String(key.value) : '';
    if (!known.includes(name))
      fail(
        offset,
        `there is no setting ${JSON.stringify(name.slice(0, 40))}${didYouMean(name, known)}`,
      );

    const toText = (node: unknown): string => {
      const scalar = file.resolve(node);
      if (!isScalar(scalar))
        return fail(offset, `${name}: expected a value, a list of values, or a map of them`);
      if (scalar.value === null || scalar.value === '')
        fail(offset, `${name} has no value: give it one, or leave the line out`);
      // The original text, because YAML would change 0640 and 1e3.
      return scalar.type === 'PLAIN' ? (scalar.source as string) : String(scalar.value);
    };

    const toTexts = (node: unknown): string[] => {
      if (isSeq(node)) return node.items.map(toText);
      if (isMap(node)) return node.items.map((pair) => `${toText(pair.key)}=${toText(pair.value)}`);
      return [toText(node)];
    };

    const texts = toTexts(file.resolve(value));
    settings.set(name, { texts, line: file.lineAt(offset) });
  }
  return settings;
}

function read(path: string): string | null {
  // On Windows, the null device cannot be read like a file.
  if (path === devNull) return '';
  try {
    return readTextFile(path);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw invalidConfig(
      `${path}: cannot be read (${(error as Error).message}); --config FILE names another one`,
    );
  }
}
