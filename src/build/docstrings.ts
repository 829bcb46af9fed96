/** Copies the descriptions of schemas and options into the declarations, so that editors show them. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { object } from '../model/options/types.js';

/** A JSON Schema, as far as it is read here. */
interface Described {
  readonly description?: string;
  readonly anyOf?: readonly Described[];
  readonly items?: Described;
  readonly properties?: { readonly [name: string]: Described };
}

/** The objects that a value of this schema can be, or can have as items. */
const objectsOf = (schema: Described | undefined): Described[] =>
  schema?.properties
    ? [schema]
    : (schema?.anyOf ?? (schema?.items ? [schema.items] : [])).flatMap(objectsOf);

/**
 * Matches the docstrings that an earlier build has added. They are on the same line as their
 * member, where the compiler never puts a docstring.
 */
const ADDED = /^( +)\/\*\* .* \*\/ (?=\w)/gm;

/**
 * Adds docstrings to the text of a declaration file. This relies on the compiler writing one member
 * on each line, and indenting each level by four spaces.
 */
function annotate(declarations: string, schemaOf: (name: string) => Described | undefined): string {
  /** For each level of indentation: the current object's schema, then the rest of its union. */
  const levels: Described[][] = [];
  const lines = declarations.replace(ADDED, '$1').split('\n');

  return lines
    .map((line, index) => {
      const level = line.search(/\S|$/) / 4;
      const name = /^(?:export (?:declare const|type) | +(?:readonly )?)(\w+)/.exec(line)?.[1];
      if (/^ *\}>, Type\.TObject<\{$/.test(line)) levels[level]?.shift();
      if (name === undefined) return line;

      const schema = level === 0 ? schemaOf(name) : levels[level - 1]?.[0]?.properties?.[name];
      levels[level] = objectsOf(schema);
      return level === 0 || !schema?.description || lines[index - 1]?.endsWith('*/')
        ? line
        : line.replace(/\S/, (first) => `/** ${schema.description} */ ${first}`);
    })
    .join('\n');
}

export async function addDocstrings(root: string): Promise<void> {
  for (const folder of ['dist/src/protocol/schemas', 'dist/src/model/options'])
    for (const file of readdirSync(join(root, folder)).filter((name) => name.endsWith('.d.ts'))) {
      const path = join(root, folder, file);
      const exported = await import(pathToFileURL(path.replace(/\.d\.ts$/, '.js')).href);
      const schemaOf = (name: string): Described | undefined =>
        name.endsWith('_ROWS')
          ? object(exported[name]).schema
          : name.endsWith('Fields')
            ? { properties: exported[name] }
            : exported[name];
      writeFileSync(path, annotate(readFileSync(path, 'utf8'), schemaOf));
    }
}
