/** People paste the commands that messages suggest, so each is built with the tag `shell`. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'acorn';
import { ancestor } from 'acorn-walk';
import { transformSync } from 'esbuild';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';

/** `quorate`, its subcommands, and then flags, placeholders such as NODE, and a value (`\0`). */
const COMMAND_WITH_VALUE =
  /(?<![\w/:-])quorate( [a-z-]+){0,2}( --[a-z-]+( [a-z]+(?= --))?| [A-Z]+)* ['"]?\0/;

/** In these files, texts that begin with `quorate` are signed, or are the names of locks. */
const NO_COMMANDS = /(instance-proof|recovery-signature|device-claims)\.ts$/;

function listUnquoted(source: string): string[] {
  const { code } = transformSync(source, { loader: 'ts' });
  const found: string[] = [];
  ancestor(parse(code, { ecmaVersion: 'latest', sourceType: 'module' }), {
    TemplateLiteral({ quasis, start, end }, _, ancestors) {
      const isTagged = ancestors.at(-2)?.type === 'TaggedTemplateExpression';
      const text = quasis.map(({ value }) => value.raw).join('\0');
      if (!isTagged && COMMAND_WITH_VALUE.test(text)) found.push(code.slice(start, end));
    },
  });
  return found;
}

t.test('the check finds a value in a command, but not in the words around it', async (t) => {
  const count = (template: string) => listUnquoted(`f(${template.replaceAll('#', '$')})`).length;

  t.equal(count('`see quorate logs #{id}`'), 1);
  t.equal(count('`quorate tasks --undo outstanding --queue #{name}`'), 1);
  t.equal(count('shell`see quorate logs #{id}`'), 0);
  t.equal(count('`run quorate resume. It has #{count} tasks`'), 0);
});

t.test('every suggested command quotes its words', async (t) => {
  const root = join(packageRoot(), 'src');
  const unquoted = readdirSync(root, { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts') && !NO_COMMANDS.test(path))
    .flatMap((path) => {
      const source = readFileSync(join(root, path), 'utf8');
      return source.includes('quorate ')
        ? listUnquoted(source).map((text) => `${path}: ${text}`)
        : [];
    });

  t.same(unquoted, [], 'build these with the tag shell of src/model/text/shell.ts');
});
