import { isDeepStrictEqual } from 'node:util';
import { deserialize, serialize } from 'node:v8';

/**
 * What a schema has made of an input. A schema can depend on the time or make up a default, so a
 * task that continues does not ask it again. `clone` is absent if the input was not changed.
 */
export interface ParsedInput {
  /** A structured clone in base64. */
  readonly clone?: string;
}

/**
 * Copies a parsed input before the handler can change it. Returns null if no equal copy can be
 * stored, as of an instance of a class: the schema must then build it in each run.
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
