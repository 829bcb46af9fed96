/**
 * Renders docs/reference/sdk-reference.md from the declaration files that applications compile
 * against. Classes, functions and options get a whole entry, and a type that a call returns gets one
 * line. All other types are left to the reader's editor, but they need their docstrings too.
 */
import { writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import type { Node } from 'typescript/ast';
import {
  API,
  type Checker,
  type Project,
  SymbolFlags,
  type Symbol as TsSymbol,
  type Type,
} from 'typescript/sync';
import { writeDeclarations } from '../../src/build/declarations.ts';
import { createOpenApi } from '../../src/protocol/openapi.ts';
import { packageRoot } from '../support/package-root.ts';

const ROOT = packageRoot();
const SCHEMAS = createOpenApi('').components.schemas;
const ENTRIES = ['client', 'worker', 'agent', 'opentelemetry', 'testing'];
const INTRODUCTION = [
  '# SDK reference',
  'Every class, function and option of the package, from its type declarations. The types that calls return are listed under [Results](#results), and your editor shows all other types. The methods that administer a cluster, such as those of `client.tokens`, only have a summary here, so read their details, results and errors in your editor. [handlers.md](../guides/handlers.md), [sdk.md](../guides/sdk.md) and [testing.md](../guides/testing.md) explain how to use them. `quorate-cluster` exports everything of `quorate-cluster/client` and `quorate-cluster/worker`. `quorate-cluster/raft` has [its own page](../../raft/README.md).',
  "`ResponseOf<'pause'>` and `QueryOf<'pause'>` are the response and the query of that operation in [openapi.json](../openapi.json). A `Duration` is milliseconds, a text such as `'90s'` or a `Temporal.Duration`, and a `TemporalTime` is a `Temporal.ZonedDateTime` or `Temporal.Instant`. `WithDates` allows a `Date` or a `TemporalTime` for each point in time. [tasks.md](../guides/tasks.md) explains the options of a task, [queues.md](../guides/queues.md) those of a queue, and [schedules.md](../guides/schedules.md) those of a schedule.",
];

const RESULTS_INTRODUCTION =
  'These are the fields of the objects that calls return. Your editor shows the type of each field, and so does the schema with the same name in [openapi.json](../openapi.json), if there is one.';

/** The types that describe what a caller passes in, or what a handler is given. */
const OPTIONS_NAME = /(Options|Filter|Definition|Policy|Context|Update)$/;
/** These types have other names, but a user calls their methods or sets their fields. */
const OTHER_ENTRIES = ['Agent', 'CheckedHandler', 'List', 'Manifest', 'WorkerEvents'];

/**
 * The methods of these classes do what a command does, and the guides explain those commands. So
 * the page shows only the first sentence of each method's docstring, and not its result.
 */
const ADMINISTRATION =
  /^(Applications|Backups|Ca|Channels|Cluster|Managers|Nodes|Secrets|Services|Tokens|Volumes)Api$/;
const getFirstSentence = (text: string): string => text.replace(/(?<=\.) .*/, '');

/** The options of the preview's methods among them are left to the reader's editor too. */
const ADMINISTRATION_OPTIONS = /^(Deployment|Exec|Rollout|VolumeTask)Options$/;

function hasEntry(symbol: TsSymbol): boolean {
  if (ADMINISTRATION_OPTIONS.test(symbol.name)) return false;
  return isValue(symbol) || OPTIONS_NAME.test(symbol.name) || OTHER_ENTRIES.includes(symbol.name);
}

interface Module {
  /** Such as `client`. */
  readonly entry: string;
  readonly symbols: TsSymbol[];
}

/** Passes the exports of each module to `read`. `directory` is for temporary files. */
export async function readPublishedTypes<Result>(
  directory: string,
  read: (checker: Checker, modules: Module[]) => Result,
): Promise<Result> {
  await writeDeclarations(
    ENTRIES.map((entry) => `src/${entry}/index.ts`),
    directory,
  );
  const files = ENTRIES.map((entry) => join(directory, `src/${entry}/index.d.ts`));
  const config = join(directory, 'tsconfig.json');
  writeFileSync(config, JSON.stringify({ files, compilerOptions: { module: 'nodenext' } }));

  const api = new API({ cwd: ROOT });
  try {
    const { program, checker } = api
      .createSnapshot({ openProjects: [config] })
      .getConfiguredProject(config) as Project;

    const modules = files.map((file, index) => {
      const module = checker.getSymbolAtLocation(program.getSourceFile(file) as Node) as TsSymbol;
      const symbols = checker
        .getExportsOfModule(module)
        .map((each) => (each.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(each) : each))
        .sort((a, b) => Number(isValue(b)) - Number(isValue(a)) || (a.name < b.name ? -1 : 1));
      return { entry: ENTRIES[index] as string, symbols };
    });
    return read(checker, modules);
  } finally {
    api.close();
  }
}

/** `directory` is for temporary files. `undocumented` has what lacks a docstring, as FILE: CODE. */
export function renderSdkReference(
  directory: string,
): Promise<{ page: string; undocumented: string[] }> {
  return readPublishedTypes(directory, (checker, modules) => {
    const seen = new Set<TsSymbol>();
    const undocumented = new Set<string>();
    const describe = (node: Node): string => {
      const comment = commentOf(node);
      if (comment === '')
        undocumented.add(
          `${relative(directory, node.getSourceFile().fileName)}: ${toCode(node.getText()).slice(0, 80)}`,
        );
      return comment;
    };

    const everydayBlocks: string[] = [];
    const sections = modules.flatMap(({ entry, symbols }) => {
      const own = symbols.filter((symbol) => !seen.has(symbol));
      for (const symbol of own) seen.add(symbol);

      const entries = own.flatMap((symbol) => {
        const blocks = renderExport(checker, symbol, describe);
        if (!hasEntry(symbol)) return [];
        if (!ADMINISTRATION.test(symbol.name)) everydayBlocks.push(...blocks);
        return blocks;
      });
      return [`## quorate-cluster/${entry}`, ...entries];
    });

    const results = renderResults(checker, [...seen], everydayBlocks.join('\n'));
    const blocks = [...INTRODUCTION, ...sections, '## Results', RESULTS_INTRODUCTION, results];
    return { page: blocks.join('\n\n'), undocumented: [...undocumented] };
  });
}

const isValue = ({ flags }: TsSymbol): boolean => (flags & SymbolFlags.Value) !== 0;
export const declarationsOf = (symbol: TsSymbol): Node[] =>
  symbol.declarations.flatMap((handle) => handle.resolve() ?? []);
/** Leaves out what an error inherits from the standard library. */
export const isOurs = (node: Node): boolean => !node.getSourceFile().fileName.includes('/lib/lib.');

const MIN_BASE_FIELDS = 10;

/** One line for each type that has no entry, and that a signature in `entries` returns. */
function renderResults(checker: Checker, symbols: readonly TsSymbol[], entries: string): string {
  const isReturned = ({ name }: TsSymbol): boolean =>
    new RegExp(`\\): (\\w+<)*${name}\\b`).test(entries);
  const listFields = (symbol: TsSymbol): string[] => {
    const type = checker.getDeclaredTypeOfSymbol(symbol);
    const variants = type.isUnionType() ? type.getTypes() : [type];
    const fields = variants.flatMap((variant) => checker.getPropertiesOfType(variant));
    return [...new Set(fields.map(({ name }) => `\`${name}\``))].sort();
  };

  const lines = new Map<string, string[]>();
  for (const symbol of symbols)
    if (!hasEntry(symbol) && isReturned(symbol)) lines.set(symbol.name, listFields(symbol));

  // A type that only adds fields to a long type, as RetriedTask does to TaskView, refers to it.
  const findBase = (fields: readonly string[]) =>
    [...lines].find(
      ([, base]) =>
        base.length >= MIN_BASE_FIELDS &&
        base.length < fields.length &&
        base.every((each) => fields.includes(each)),
    );

  return [...lines]
    .filter(([, fields]) => fields.length > 0)
    .map(([name, fields]) => {
      const [baseName, baseFields = []] = findBase(fields) ?? [];
      const added = fields.filter((each) => !baseFields.includes(each));
      const prefix = baseName === undefined ? '' : `the fields of ${baseName}, and `;
      return `- **${name}**: ${prefix}${added.join(', ')}`;
    })
    .sort()
    .join('\n');
}

function renderExport(
  checker: Checker,
  symbol: TsSymbol,
  describe: (node: Node) => string,
): string[] {
  const [declaration] = declarationsOf(symbol) as [Node];
  const text = declaration.getText();
  // The comment of a constant stands before its whole statement.
  const commented = symbol.flags & SymbolFlags.Variable ? declaration.parent.parent : declaration;
  const head = [`### ${symbol.name}`, describe(commented)].filter(Boolean);
  if (symbol.flags & (SymbolFlags.Function | SymbolFlags.Variable)) return [...head, toCode(text)];

  const type = checker.getDeclaredTypeOfSymbol(symbol);
  const hasFields = type.isObjectType() || type.isIntersectionType();
  const members = hasFields ? checker.getPropertiesOfType(type) : [];
  if (symbol.flags & SymbolFlags.TypeAlias)
    return [...head, ...renderAlias(checker, symbol, text, members)];

  const { members: own } = declaration as Node & { readonly members: readonly Node[] };
  const signature = text.slice(0, text.search(/ \{\n/));
  // The entry of the base type already has the inherited members.
  const extendsEntry = / extends (QuorateError|NonRetryableError|StepContext)$/.test(signature);
  const inherited = extendsEntry ? [] : members.flatMap(declarationsOf).filter(isOurs);
  const items = [...new Set([...own, ...inherited])]
    .filter((node) => !/^(#private|private |protected |constructor\(caller)/.test(node.getText()))
    .map((node) => {
      const comment = describe(node);
      const shown = ADMINISTRATION.test(symbol.name) ? getFirstSentence(comment) : comment;
      return `- ${[renderMember(checker, node), shown].filter(Boolean).join('<br>')}`;
    });
  // Only the client creates the subclasses of QuorateError.
  const isClientError = signature.endsWith(' extends QuorateError');
  const shown = items.filter((item) => !(isClientError && item.startsWith('- `constructor(')));

  // The declaration is shown only if it leads to members that this entry does not list.
  const hasBase = extendsEntry || signature.endsWith(' extends Error');
  return [...head, ...(hasBase ? [toCode(signature)] : []), shown.join('\n')];
}

/** If a member's type is computed from a constant, the member is shown with the result. */
function renderMember(checker: Checker, node: Node): string {
  const text = node.getText();
  const { type: annotation } = node as Node & { readonly type?: Node };
  const type = annotation && /\(typeof /.test(text) && checker.getTypeAtLocation(annotation);
  if (!type) return toCode(text);
  return toCode(
    text.replace(annotation.getText(), checker.typeToString(type, undefined, WHOLE_TYPE)),
  );
}

/** Matches the source of a type that is computed from a table or a schema, which a reader cannot see. */
const COMPUTED = /\btypeof\b|\b(BodyOf|QueryOf|ResponseOf)</;
/** The flags NoTruncation and UseSingleQuotesForStringLiteralType of TypeScript. */
const WHOLE_TYPE = 1 | (1 << 28);
/** The flag InTypeAlias, without which a type is printed as its own name. */
const INSIDE_ALIAS = 1 << 23;
const MAX_FIELD_TYPE_LENGTH = 160;
/** The guides, or the entry TaskFilter, have the values of these types' fields. */
const DESCRIBED_ELSEWHERE = [
  'BulkFilter',
  'FailureFilter',
  'Manifest',
  'PurgeFilter',
  'QueueOptions',
  'ServiceDefinition',
];
/** Matches a union of more strings than anybody reads, such as the codes of all alerts. */
const MANY_STRINGS = /\('\w+'( \| '\w+'){20,}\)/g;
const TASK_OPTIONS = new Set(
  Object.keys(
    (SCHEMAS as Record<string, { properties?: object }>)['TaskRequest']?.properties ?? {},
  ),
);

/** Shows the values of a union of strings, and the fields of an object, instead of how they are computed. */
function renderAlias(
  checker: Checker,
  symbol: TsSymbol,
  text: string,
  members: readonly TsSymbol[],
): string[] {
  const type = checker.getDeclaredTypeOfSymbol(symbol);
  const source: string[] = [];
  if (symbol.name in SCHEMAS)
    source.push(`The schema \`${symbol.name}\` of [openapi.json](../openapi.json).`);
  else if (!COMPUTED.test(text)) source.push(toCode(text));

  const choices = type.isUnionType() ? type.getTypes() : [];
  if (choices.length > 0 && choices.every((choice) => choice.isStringLiteralType())) {
    const values = choices.map(
      (choice) => `\`${checker.typeToString(choice, undefined, WHOLE_TYPE)}\``,
    );
    return [`One of ${values.sort().join(', ')}.`];
  }
  if (members.length === 0)
    return source.length > 0
      ? source
      : [toCode(checker.typeToString(type, undefined, WHOLE_TYPE | INSIDE_ALIAS))];

  if (DESCRIBED_ELSEWHERE.includes(symbol.name)) {
    const names = members.map(({ name }) => `\`${name}\``).sort();
    return [`Its fields are ${names.join(', ')}.`];
  }

  // The list of the fields says more than the way in which the type is put together.
  const blocks: string[] = [];
  const taskOptions = members.filter(({ name }) => TASK_OPTIONS.has(name));
  const isLikeTask = taskOptions.length > TASK_OPTIONS.size / 2;
  if (isLikeTask) {
    const names = taskOptions.map(({ name }) => `\`${name}\``).sort();
    blocks.push(`It has these [options of a task](task-options.md): ${names.join(', ')}.`);
  }

  const ownMembers = members.filter((member) => !isLikeTask || !taskOptions.includes(member));
  const fields = ownMembers.map((member) => {
    const own = checker.getTypeOfSymbol(member);
    const whole = own === undefined ? 'unknown' : checker.typeToString(own, undefined, WHOLE_TYPE);
    const plain = whole.replace(/ \| undefined\b/g, '').replaceAll('readonly ', '');
    const shown = shorten(own === undefined ? plain : (spellOutObject(checker, own) ?? plain));
    return `- ${toCode(`${member.name}${member.flags & SymbolFlags.Optional ? '?' : ''}: ${shown}`)}`;
  });
  return [...blocks, fields.sort().join('\n')].filter(Boolean);
}

/** The compiler prints an object with required and optional options as an intersection of two types. */
function spellOutObject(checker: Checker, type: Type): string | null {
  const variants = type.isUnionType() ? type.getTypes() : [type];
  const object = variants.find((variant) => variant.isIntersectionType());
  if (object === undefined) return null;

  // A required field is in both types, which the compiler prints as `(Duration) & Duration`.
  const print = (each: Type): string =>
    checker
      .typeToString(each, undefined, WHOLE_TYPE)
      .replace(/ \| undefined\b/, '')
      .replace(/^\((\w+)\) & \1$/, '$1');
  const fields = checker.getPropertiesOfType(object).map((field) => {
    const mark = field.flags & SymbolFlags.Optional ? '?' : '';
    return `${field.name}${mark}: ${print(checker.getTypeOfSymbol(field) as Type)}`;
  });
  const others = variants.filter((variant) => variant !== object).map(print);
  return [`{ ${fields.join('; ')} }`, ...others.filter((text) => text !== 'undefined')].join(' | ');
}

/** Replaces nested objects by `object`, the innermost first, until the type is short enough to read. */
function shorten(type: string): string {
  const shorter = type.replace(/\{[^{}]*\}/g, 'object');
  // `Values` and `Inputs` compute a type from rows of options, which task-options.md describes.
  const isReadable = type.length <= MAX_FIELD_TYPE_LENGTH && !/\b(Values|Inputs)</.test(type);
  if (!isReadable && shorter !== type) return shorten(shorter);
  return type
    .replace(MANY_STRINGS, 'string')
    .replace(/\b(Values|Inputs)<object>/g, 'object')
    .replaceAll('MapOf<', 'Record<string, ');
}

/** One line, without comments and modifiers. */
const toCode = (text: string): string =>
  `\`${text
    .replace(/\/\*\*.*?\*\//gs, '')
    .replace(/\b(export|declare|readonly(?= [\w$]+\??:)) |import\(.*?\)\./g, '')
    .replace(/\s+/g, ' ')
    .replace(/(\?: [^;?]*?) \| undefined(?=;| \}|$)/g, '$1')
    .replace(/;( \}|$)/g, '$1')}\``;

export const commentOf = (node: Node): string =>
  (
    /\/\*\*((?:(?!\*\/).)*)\*\/\s*$/s.exec(node.getFullText().replace(node.getText(), ''))?.[1] ??
    ''
  )
    .replace(/\s*\n\s*\*?/g, ' ')
    .replace('@throws', '**Throws**')
    .replace(/\s+/g, ' ')
    .replace(/^ ?(.*?) ?@beta .*/, '**Preview.** $1')
    .trim();
