/* Shows users what has changed in a definition, as in `replicas: 2 -> 3`. */

import { stringifyJson } from '../util/json-numbers.ts';

/** A field of a definition that has changed. null stands for an absent value. */
interface Difference {
  readonly field: string;
  readonly before: unknown;
  readonly after: unknown;
}

const WORD = /^[\w./:@()-]+$/;
const LITERAL = /^(true|false|null|-?[\d.]+)$/;

/** As in YAML, a word is shown without quotes unless it looks like a number, boolean or null. */
export function formatValue(value: unknown): string {
  if (value === null) return '(none)';
  const isWord = typeof value === 'string' && WORD.test(value) && !LITERAL.test(value);
  return isWord ? value : stringifyJson(value);
}

export const formatDifference = ({ field, before, after }: Difference): string =>
  `${field}: ${formatValue(before)} -> ${formatValue(after)}`;

/** `sha256:` and twelve digits. */
const SHORT_DIGEST_CHARS = 19;

/**
 * What a version of a service runs, with the digest of its image. If `imageDigest` is null, the
 * text says that there is no digest. If it is absent, the text does not mention a digest.
 */
export function formatRelease(version: { runs: string; imageDigest?: string | null }): string {
  const { runs, imageDigest } = version;
  if (imageDigest === undefined) return runs;

  const shortDigest = imageDigest?.slice(0, SHORT_DIGEST_CHARS) ?? 'no digest';
  return `${runs} (${shortDigest})`;
}
