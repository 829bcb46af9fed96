/** Random requests: values that fit a schema, often at its limits, and damaged copies of them. */
import { RawNumber } from '../../../../src/model/util/json-numbers.ts';
import { fraction, type Random } from '../../../../src/shared/random.ts';

/** No schema has a field of this name, and no map of a worker accepts it. */
export const UNKNOWN_FIELD = 'unknown field';

/** Nested empty arrays. A `RawNumber` is written into JSON verbatim, so it can hold any text. */
export const nested = (levels: number): RawNumber =>
  new RawNumber(`${'['.repeat(levels)}${']'.repeat(levels)}`);

/** Values that tend to break parsers and validators. */
export const HOSTILE: readonly unknown[] = [
  ...[
    ...['null', 'true', '0', '-0', '-1', '0.5', '1e999', '-1e999', '1e308', '1e-999', '4294967296'],
    ...['9007199254740991', '9007199254740993', '""', '"\\u0000"', '"\\ud800"', '"\\t\\n"'],
    ...['"__proto__"', '"constructor"', '[]', '[null]', '[1e999]', '{}', '{"toString":1}'],
    ...['{"toJSON":1}', '{"length":1e9}', '{"__proto__":{"id":1}}', '{"value":1e999}'],
    `${'{"a":'.repeat(4180)}1${'}'.repeat(4180)}`,
  ].map((text) => new RawNumber(text)),
  ...[65, 200, 999, 4180, 50_000].map(nested),
  'x'.repeat(300_000),
];

/** The ids are few, so that calls find what earlier ones made. None names a manager. */
const TEXTS = [
  'a',
  'b',
  'constructor',
  'toString',
  '1h',
  '0 0 * * *',
  'UTC',
  '/a',
  'a=b',
  'SIGINT',
];
const ODD_TEXTS = ['', '__proto__', '\u0000', '\ud800', '\t\n', '127.0.0.1:1', 'A'];

export interface Schema {
  readonly type?: string;
  readonly anyOf?: readonly Schema[];
  readonly enum?: readonly unknown[];
  readonly const?: unknown;
  readonly properties?: { readonly [name: string]: Schema };
  readonly patternProperties?: { readonly [pattern: string]: Schema };
  readonly required?: readonly string[];
  readonly items?: Schema;
  readonly minItems?: number;
  readonly maxLength?: number;
  readonly pattern?: string;
  readonly minimum?: number;
  readonly maximum?: number;
}

type Container = Record<string, unknown>;
const isContainer = (value: unknown): value is Container =>
  typeof value === 'object' && value !== null && !(value instanceof RawNumber);

/** All objects and arrays in a value. */
const listContainers = (value: unknown): Container[] =>
  isContainer(value) ? [value, ...Object.values(value).flatMap(listContainers)] : [];

/** Adds an unknown field to each object in a value, and returns the value. */
export function addUnknownFields<Value>(value: Value, field: unknown): Value {
  for (const container of listContainers(value))
    if (!Array.isArray(container)) container[UNKNOWN_FIELD] = field;
  return value;
}

export class Values {
  readonly #random: Random;

  constructor(random: Random) {
    this.#random = random;
  }

  chance(probability: number): boolean {
    return fraction(this.#random) < probability;
  }

  pick<Item>(items: readonly Item[]): Item {
    return items[Math.floor(fraction(this.#random) * items.length)] as Item;
  }

  /**
   * Returns a value that usually fits the schema. It omits `wait`, which would delay the response.
   */
  sample(schema: Schema): unknown {
    if (schema.anyOf !== undefined) return this.sample(this.pick(schema.anyOf));
    if (schema.enum !== undefined) return this.pick(schema.enum);
    if (schema.const !== undefined) return schema.const;

    switch (schema.type) {
      case 'object':
        return this.#sampleObject(schema);
      case 'array':
        return Array.from({ length: Math.max(schema.minItems ?? 0, this.pick([0, 1, 2])) }, () =>
          this.sample(schema.items ?? {}),
        );
      case 'string':
        return this.#sampleText(schema);
      case 'integer':
      case 'number': {
        const { minimum = -1e308, maximum = 1e308 } = schema;
        return this.pick([minimum, maximum, Math.max(minimum, 1), Math.max(minimum, 1)]);
      }
      case 'boolean':
        return this.chance(0.5);
      case 'null':
        return null;
      default:
        return this.pick(HOSTILE);
    }
  }

  /** Replaces, removes or adds one field somewhere in `value`. */
  damage(value: object): void {
    const container = this.pick(listContainers(value));
    const keys = Object.keys(container);
    if (keys.length > 0 && this.chance(0.7))
      container[this.pick(keys)] = this.chance(0.1) ? undefined : this.pick(HOSTILE);
    else container[UNKNOWN_FIELD] = this.pick(HOSTILE);
  }

  #sampleObject({ properties = {}, patternProperties = {}, required = [] }: Schema): object {
    const fields = Object.entries(properties).filter(
      ([name]) => name !== 'wait' && (required.includes(name) || this.chance(0.2)),
    );
    for (const [pattern, field] of Object.entries(patternProperties))
      fields.push([this.#sampleText({ pattern }), field]);
    return Object.fromEntries(fields.map(([name, field]) => [name, this.sample(field)]));
  }

  #sampleText({ pattern = '', maxLength = 128 }: Schema): string {
    const texts = this.chance(0.85) ? TEXTS : [...ODD_TEXTS, 'a'.repeat(maxLength)];
    return this.pick(texts.filter((text) => new RegExp(pattern).test(text))) ?? 'a';
  }
}
