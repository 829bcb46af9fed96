/**
 * Copies the descriptions of schemas and options into the declarations, so that editors show them.
 * It also marks the fields that are a preview, and removes the internal fields. The compiler's
 * `stripInternal` cannot remove those fields, because their types are inferred from the schemas.
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { object } from '../model/options/types.ts';
import { PREVIEW_NOTICE } from '../model/stability.ts';
import { packageRoot } from '../shared/package.ts';

/** A JSON Schema, as far as it is read here. */
interface Described {
  readonly description?: string;
  readonly 'x-preview'?: true;
  readonly 'x-internal'?: true;
  readonly anyOf?: readonly Described[];
  readonly items?: Described;
  readonly properties?: { readonly [name: string]: Described };
}

/** The objects that a value of this schema can be, or can have as items. */
function objectsOf(schema: Described | undefined): Described[] {
  if (schema?.properties) return [schema];
  if (schema?.anyOf) return schema.anyOf.flatMap(objectsOf);
  return schema?.items ? objectsOf(schema.items) : [];
}

/** Captures the name of an exported constant or type, or of a member. */
const DECLARED_NAME = /^(?:export (?:declare const|type) | +(?:readonly )?)(\w+)/;
/** The line on which one object of a union ends, and the next object begins. */
const NEXT_IN_UNION = /^ *\}>, Type\.TObject<\{$/;
const INDENT = 4;

/**
 * Matches a member that has been marked as internal, from its own one-line docstring if it has one,
 * to the semicolon on the member's level of indentation.
 */
const INTERNAL_MEMBER =
  /^(?: +\/\*\*.*\*\/\n)?( +)\/\*\* internal \*\/ (?:.*;|[\s\S]*?\n\1\S.*;)\n/gm;

function toDocstring(schema: Described = {}): string | undefined {
  if (schema['x-internal']) return 'internal';
  if (schema['x-preview']) return `${schema.description ?? ''} @beta ${PREVIEW_NOTICE}`.trim();
  return schema.description;
}

/**
 * Adds docstrings to the text of a declaration file. This relies on the compiler writing one member
 * on each line, and indenting each level by four spaces.
 */
function annotate(declarations: string, schemaOf: (name: string) => Described | undefined): string {
  /** For each level of indentation: the current object's schema, then the rest of its union. */
  const levels: Described[][] = [];
  const lines = declarations.split('\n');

  const annotated = lines.map((line, index) => {
    const level = line.search(/\S|$/) / INDENT;
    if (NEXT_IN_UNION.test(line)) levels[level]?.shift();
    const name = DECLARED_NAME.exec(line)?.[1];
    if (name === undefined) return line;

    if (level === 0) {
      levels[0] = objectsOf(schemaOf(name));
      return line;
    }

    const parent = levels[level - 1]?.[0];
    const schema = parent?.properties?.[name];
    levels[level] = objectsOf(schema);

    const docstring = toDocstring(schema);
    const hasDocstring = lines[index - 1]?.endsWith('*/') && !schema?.['x-internal'];
    if (hasDocstring || !docstring) return line;
    return line.replace(/\S/, (first) => `/** ${docstring} */ ${first}`);
  });
  return annotated.join('\n').replace(INTERNAL_MEMBER, '');
}

/** `compiled` is the folder in which the compiler has written the declarations of all sources. */
export async function addDocstrings(compiled: string): Promise<void> {
  const root = packageRoot();
  for (const folder of ['src/protocol/schemas', 'src/protocol/backups', 'src/model/options']) {
    for (const file of readdirSync(join(root, folder)).filter((name) => name.endsWith('.ts'))) {
      const path = join(compiled, folder, file.replace(/\.ts$/, '.d.ts'));
      const exported = await import(pathToFileURL(join(root, folder, file)).href);
      // By convention, `*_ROWS` is a table of options, and `*Fields` has the properties that
      // several schemas share. Any other export is taken as a schema.
      const schemaOf = (name: string): Described | undefined => {
        if (name.endsWith('_ROWS')) return object(exported[name]).schema;
        if (name.endsWith('Fields')) return { properties: exported[name] };
        return exported[name];
      };
      writeFileSync(path, annotate(readFileSync(path, 'utf8'), schemaOf));
    }
  }
}
