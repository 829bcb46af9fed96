/**
 * Reads YAML, and keeps the line of each value for error messages.
 *
 * The library only parses. This file finds duplicate keys and follows aliases and merges itself,
 * because the library needs quadratic time for those, and turns the key `3.10` into `3.1`.
 */
import {
  type Document,
  isAlias,
  isCollection,
  isMap,
  isScalar,
  isSeq,
  Lexer,
  LineCounter,
  type Node,
  type Pair,
  parseDocument,
  type Scalar,
  visit,
  type YAMLMap,
} from 'yaml';
import { getFreeHeapBytes } from '../shared/heap-size.ts';

/**
 * Other modules get these names here instead of from `yaml`, because in the bundle, a dynamic
 * import of a CommonJS package has no named exports.
 */
export { isMap, isScalar, isSeq, type Node } from 'yaml';

/** Far more than any valid file has, and far less than overflows the stack. */
const MAX_DEPTH = 200;
const TOO_DEEP = `it nests deeper than ${MAX_DEPTH} levels: flatten it`;
const UNQUOTED_VARIABLE = 'not YAML: within [ ] or { }, put a word with ${NAME} in quotes';
const SECOND_DOCUMENT = 'a second YAML document begins here: remove the ---, or split the file';
const NO_ANCHOR = 'there is no anchor with this name; put a value that begins with * in quotes';
const NON_JSON_TAG = /:(binary|set|omap|pairs)$/;

/**
 * Stops a small file from expanding to gigabytes. Each value and each merged entry counts as
 * VALUE_SIZE, and a text adds its length.
 */
const MAX_EXPANDED_SIZE = 64 << 20;
const VALUE_SIZE = 32;
const TOO_EXPANDED = 'its aliases expand to too many values: repeat less, or split the file';

/** The most heap that the parser was seen to need for a token, and for a character in quotes. */
const HEAP_BYTES_PER_TOKEN = 400;
const HEAP_BYTES_PER_QUOTED_CHAR = 34;

/** Makes the error for a fault in a line, counted from 1. `reason` never quotes a value. */
export type YamlErrorFactory = (line: number, reason: string) => Error;

/** A value in a map or list, and the offset at which its entry begins. */
export interface YamlEntry {
  readonly node: unknown;
  readonly offset: number;
  /** The value of a map's key as a text, such as `3.1` for the key `3.10` without quotes. */
  readonly parsedKey?: string;
}

/** A parsed YAML or JSON file. All its errors come from the factory. */
export class YamlFile {
  readonly document: Document.Parsed;
  readonly #lines = new LineCounter();
  /** What each alias stands for. */
  readonly #targets = new Map<unknown, Node>();
  /** The entries of each map by their keys as typed, including the merged entries. */
  readonly #entries = new Map<YAMLMap, ReadonlyMap<string, Pair>>();
  readonly #createError: YamlErrorFactory;
  #expandedSize = 0;

  /** Throws unless the text is well-formed, and each alias stands for a finite value. */
  constructor(written: string, createError: YamlErrorFactory) {
    // In YAML, a lone CR ends a line. The library would let a comment swallow the rest of the file.
    const text = written.replace(/\r(?!\n)/g, '\n');
    this.#createError = createError;
    if (!fitsIntoHeap(text))
      throw createError(
        1,
        'the file is too large for the memory of this command: split it, or raise --max-old-space-size in NODE_OPTIONS',
      );

    const options = { merge: true, intAsBigInt: true, prettyErrors: false, uniqueKeys: false };
    this.document = this.#guard(() =>
      parseDocument(text, { ...options, lineCounter: this.#lines }),
    );

    this.#checkSyntax(text);
    this.#resolveAliases();
    visit(this.document, { Map: (_, map) => void this.#getEntries(map) });
  }

  #checkSyntax(text: string): void {
    const [problem] = [...this.document.errors, ...this.document.warnings];
    if (problem === undefined) return;

    const [offset] = problem.pos;
    if (text.startsWith('${', offset - 1)) throw this.errorAt(offset, UNQUOTED_VARIABLE);
    if (problem.code === 'MULTIPLE_DOCS') throw this.errorAt(offset, SECOND_DOCUMENT);
    if (problem.code === 'RESOURCE_EXHAUSTION') throw this.errorAt(offset, TOO_DEEP);
    throw this.errorAt(offset, `not YAML: ${problem.message}`);
  }

  /** Finds the anchor (`&name`) of each alias (`*name`), and limits the depth of the document. */
  #resolveAliases(): void {
    const anchors = new Map<string, Node>();
    visit(this.document, {
      Node: (_, node, ancestors) => {
        // A map has two ancestors for each level: itself and the pair.
        if (ancestors.length > MAX_DEPTH && ancestors.filter(isCollection).length > MAX_DEPTH)
          throw this.#errorAtNode(node, TOO_DEEP);
        if (!isAlias(node)) {
          if (node.anchor !== undefined) anchors.set(node.anchor, node);
          return;
        }

        const target = anchors.get(node.source);
        if (target === undefined) throw this.#errorAtNode(node, NO_ANCHOR);
        if (ancestors.includes(target))
          throw this.#errorAtNode(node, 'this alias is inside of the value that it names');
        this.#targets.set(node, target);
      },
    });
  }

  /** Throws for a key that appears twice or is not a text, and for an invalid merge. */
  #getEntries(map: YAMLMap): ReadonlyMap<string, Pair> {
    const known = this.#entries.get(map);
    if (known !== undefined) return known;

    const entries = new Map<string, Pair>();
    const ownKeys = new Set<string>();
    for (const pair of map.items) {
      const key = this.resolve(pair.key);
      if (!isScalar(key)) throw this.#errorAtNode(pair.key, 'a key must be a text');

      if (isMergeKey(key)) {
        this.#merge(pair, entries);
        continue;
      }

      const name = key.source ?? '';
      if (ownKeys.has(name))
        throw this.#errorAtNode(pair.key, 'not YAML: this key appears twice in its map');
      ownKeys.add(name);
      entries.set(name, pair);
    }

    this.#entries.set(map, entries);
    return entries;
  }

  /** `<<: *defaults` adds the entries of another map, or of a list of maps, that are still missing. */
  #merge({ key, value }: Pair, entries: Map<string, Pair>): void {
    const merged = this.resolve(value);
    for (const item of isSeq(merged) ? merged.items : [merged]) {
      const source = this.resolve(item);
      if (!isMap(source)) throw this.#errorAtNode(key, '<< takes a map, or a list of maps');

      const sourceEntries = this.#getEntries(source);
      this.#countExpansion(sourceEntries.size * VALUE_SIZE);
      for (const [name, pair] of sourceEntries) if (!entries.has(name)) entries.set(name, pair);
    }
  }

  #countExpansion(size: number): void {
    this.#expandedSize += size;
    if (this.#expandedSize > MAX_EXPANDED_SIZE) throw this.#createError(1, TOO_EXPANDED);
  }

  /** What an alias stands for. Any other node is returned as it is. */
  resolve(node: unknown): unknown {
    return this.#targets.get(node) ?? node;
  }

  lineAt(offset = 0): number {
    return this.#lines.linePos(offset).line;
  }

  /** The entry of a map or list, or null. Follows aliases and merges. */
  findEntry(parent: unknown, key: string | number): YamlEntry | null {
    const node = this.resolve(parent);
    if (isSeq(node)) {
      const item = typeof key === 'number' ? node.items[key] : undefined;
      return item === undefined ? null : { node: this.resolve(item), offset: getOffset(item) };
    }

    const pair = isMap(node) && typeof key === 'string' && this.#getEntries(node).get(key);
    if (!pair) return null;
    const parsedKey = String((this.resolve(pair.key) as Scalar).value);
    return { node: this.resolve(pair.value), offset: getOffset(pair.key), parsedKey };
  }

  /** The keys of a map in their written order, which an object loses for keys such as `42`. */
  listKeys(map: unknown): string[] {
    const node = this.resolve(map);
    return isMap(node) ? [...this.#getEntries(node).keys()] : [];
  }

  errorAt(offset: number | undefined, reason: string): Error {
    return this.#createError(this.lineAt(offset), reason);
  }

  #errorAtNode(node: unknown, reason: string): Error {
    return this.errorAt(getOffset(node), reason);
  }

  /** The content. An integer that a double would change is a bigint. Throws if it is not JSON. */
  toJson(): unknown {
    return this.#toValue(this.document.contents, 0);
  }

  #toValue(written: unknown, depth: number): unknown {
    const node = this.resolve(written) as Node | null;
    this.#countExpansion(VALUE_SIZE);
    // Aliases can nest a value deeper than the text does.
    if (depth > MAX_DEPTH) throw this.#errorAtNode(written, TOO_DEEP);
    if (NON_JSON_TAG.test(node?.tag ?? ''))
      throw this.#errorAtNode(node, 'JSON has no value of this type: remove its tag');

    if (isSeq(node)) return node.items.map((item) => this.#toValue(item, depth + 1));
    if (isScalar(node)) return this.#toScalarValue(node);
    if (!isMap(node)) return null;

    const entries = [...this.#getEntries(node)].map(([name, { value }]) => {
      this.#countExpansion(name.length);
      return [name, this.#toValue(value, depth + 1)];
    });
    return Object.fromEntries(entries);
  }

  #toScalarValue(node: Scalar): unknown {
    const { value, source = '' } = node;
    this.#countExpansion(source.length);
    if (typeof value === 'number' && !Number.isFinite(value))
      throw this.#errorAtNode(node, 'JSON has no such number: put it in quotes if it is a text');
    return typeof value === 'bigint' && Number.isSafeInteger(Number(value)) ? Number(value) : value;
  }

  /** Reports at line 1 what the library throws without a position, such as a stack overflow. */
  #guard<Result>(run: () => Result): Result {
    try {
      return run();
    } catch (error) {
      throw this.#createError(1, error instanceof RangeError ? TOO_DEEP : (error as Error).message);
    }
  }
}

const getOffset = (node: unknown): number => (node as Node | null)?.range?.[0] ?? 0;

/** The library gives a `<<` without quotes a symbol as its value. */
const isMergeKey = ({ value }: Scalar): boolean => typeof value === 'symbol';

/**
 * The parser needs about a hundred times the size of a file, and Node.js crashes if its heap runs
 * out. Counting the tokens takes no memory.
 */
function fitsIntoHeap(text: string): boolean {
  let freeBytes = getFreeHeapBytes();
  for (const token of new Lexer().lex(text)) {
    freeBytes -= HEAP_BYTES_PER_TOKEN;
    if (token.startsWith('"')) freeBytes -= token.length * HEAP_BYTES_PER_QUOTED_CHAR;
    if (freeBytes < 0) return false;
  }
  return true;
}
