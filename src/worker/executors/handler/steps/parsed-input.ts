import { isDeepStrictEqual } from 'node:util';
import { deserialize, serialize } from 'node:v8';

/**
 * A task's input after its schema has parsed it. A schema can depend on the time or generate a
 * default, so later runs reuse this result instead of parsing the input again. `clone` is absent if
 * the schema did not change the input.
 */
export interface ParsedInput {
  /** A structured clone in base64. */
  readonly clone?: string;
}

/**
 * Copies a parsed input before the handler can change it. Returns null if no equal copy can be
 * stored, for example of an instance of a class. The schema must then parse the input in each run.
 */
export function captureInput(raw: unknown, parsed: unknown): ParsedInput | null {
  try {
    if (isDeepStrictEqual(raw, parsed)) return {};
    const bytes = serialize(parsed);
    return isDeepStrictEqual(deserialize(bytes), parsed)
      ? { clone: bytes.toString('base64') }
      : null;
  } catch {
    return null;
  }
}

export const restoreInput = (raw: unknown, { clone }: ParsedInput): unknown =>
  clone === undefined ? raw : deserialize(Buffer.from(clone, 'base64'));
