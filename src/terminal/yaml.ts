/** Reads YAML, and keeps the line of each value for error messages. */
import {
  type Document,
  isAlias,
  isCollection,
  isMap,
  isScalar,
  isSeq,
  LineCounter,
  type Node,
  parseDocument,
  visit,
} from 'yaml';

/**
 * Other modules get these names here instead of from `yaml`, because in the bundle, a dynamic
 * import of a CommonJS package has no named exports.
 */
export { isAlias, isMap, isScalar, isSeq, type Node } from 'yaml';

/** Far more than any valid file has, and far less than overflows the stack. */
const MAX_DEPTH = 200;
const TOO_DEEP = `it nests deeper than ${MAX_DEPTH} levels: flatten it`;
const UNQUOTED_VARIABLE = 'not YAML: within [ ] or { }, put a word with ${NAME} in quotes';
/** Stops a small file from expanding to gigabytes. */
const MAX_ALIAS_COUNT = 100_000;
const NON_JSON_TAG = /:(binary|set|omap)$/;

/** Makes the error for a fault in a line, counted from 1. `reason` never quotes a value. */
export type YamlErrorFactory = (line: number, reason: string) => Error;

/** A value in a map or list, and the offset at which its entry begins. */
export interface YamlEntry {
  readonly node: unknown;
  readonly offset: number;
}

/** A parsed YAML or JSON file. All its errors come from the factory. */
export class YamlFile {
  readonly document: Document.Parsed;
  readonly #lines = new LineCounter();
  /** What each alias stands for. */
  readonly #targets = new Map<unknown, Node>();
  readonly #createError: YamlErrorFactory;

  /** Throws unless the text is well-formed, and each alias stands for a finite value. */
  constructor(text: string, createError: YamlErrorFactory) {
    this.#createError = createError;
    const options = { merge: true, intAsBigInt: true, prettyErrors: false };
    this.document = this.#guard(() =>
      parseDocument(text, { ...options, lineCounter: this.#lines }),
    );

    this.#checkSyntax(text);
    this.#resolveAliases();
  }

  #checkSyntax(text: string): void {
    const [problem] = [...this.document.errors, ...this.document.warnings];
    if (problem === undefined) return;

    const [offset] = problem.pos;
    if (text.startsWith('${', offset - 1)) throw this.errorAt(offset, UNQUOTED_VARIABLE);
    if (problem.code === 'RESOURCE_EXHAUSTION') throw this.errorAt(offset, TOO_DEEP);
    throw this.errorAt(offset, `not YAML: ${problem.message}`);
  }

  /** Finds the anchor (`&name`) of each alias (`*name`), and limits the depth of the document. */
  #resolveAliases(): void {
    const anchors = new Map<string, Node>();
    this.#checkNodes((node, _, ancestors) => {
      // A map has two ancestors for each level: itself and the pair.
      if (ancestors.length > MAX_DEPTH && ancestors.filter(isCollection).length > MAX_DEPTH)
        return TOO_DEEP;
      if (!isAlias(node)) {
        if (node.anchor !== undefined) anchors.set(node.anchor, node);
        return null;
      }

      const target = anchors.get(node.source);
      if (target === undefined)
        return 'there is no anchor with this name; put a value that begins with * in quotes';
      this.#targets.set(node, target);
      return ancestors.includes(target) ? 'this alias is inside of the value that it names' : null;
    });
  }

  lineAt(offset = 0): number {
    return this.#lines.linePos(offset).line;
  }

  /** The entry of a map or list, or null. Follows aliases and merges. */
  findEntry(parent: unknown, key: string | number): YamlEntry | null {
    const resolve = (node: unknown): unknown => this.#targets.get(node) ?? node;
    const toEntry = (start: unknown, node: unknown): YamlEntry => ({
      node: resolve(node),
      offset: (start as Node | null)?.range?.[0] ?? 0,
    });

    const node = resolve(parent);
    if (isSeq(node)) {
      const item = typeof key === 'number' ? node.items[key] : undefined;
      return item === undefined ? null : toEntry(item, item);
    }

    if (!isMap(node)) return null;
    const own = node.items.find((pair) => isScalar(pair.key) && String(pair.key.value) === key);
    if (own !== undefined) return toEntry(own.key, own.value);

    // `<<: *defaults` merges the entries of another map, or of a list of maps, into this map.
    const mergePair = node.items.find((pair) => isScalar(pair.key) && pair.key.source === '<<');
    const merged = resolve(mergePair?.value);
    const sources = isSeq(merged) ? merged.items : [merged];
    for (const source of sources) {
      const entry = this.findEntry(source, key);
      if (entry !== null) return entry;
    }
    return null;
  }

  errorAt(offset: number | undefined, reason: string): Error {
    return this.#createError(this.lineAt(offset), reason);
  }

  /** The content. An integer that a double would change is a bigint. Throws if it is not JSON. */
  toJson(): unknown {
    this.#checkNodes((node, position) => {
      if (position === 'key' && isCollection(node)) return 'a key must be a text';
      if (NON_JSON_TAG.test(node.tag ?? ''))
        return 'JSON has no value of this type: remove its tag';
      const isInfiniteOrNaN =
        isScalar(node) && typeof node.value === 'number' && !Number.isFinite(node.value);
      return isInfiniteOrNaN ? 'JSON has no such number: put it in quotes if it is a text' : null;
    });

    const reviver = (_: unknown, value: unknown): unknown =>
      typeof value === 'bigint' && Number.isSafeInteger(Number(value)) ? Number(value) : value;
    return this.#guard(() => this.document.toJS({ reviver, maxAliasCount: MAX_ALIAS_COUNT }));
  }

  /** Throws at the first node for which `check` returns a reason. */
  #checkNodes(
    check: (node: Node, position: unknown, ancestors: readonly unknown[]) => string | null,
  ): void {
    visit(this.document, {
      Node: (position, node, ancestors) => {
        const reason = check(node, position, ancestors);
        if (reason !== null) throw this.errorAt(node.range?.[0], reason);
      },
    });
  }

  /**
   * Reports at line 1 the errors that the library throws without a position: too many aliases, an
   * invalid merge, or a stack overflow.
   */
  #guard<Result>(run: () => Result): Result {
    try {
      return run();
    } catch (error) {
      throw this.#createError(1, error instanceof RangeError ? TOO_DEEP : (error as Error).message);
    }
  }
}
