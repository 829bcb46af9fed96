/**
 * The core or its caller has broken a rule of the paper (figure 3) or of this package. Nobody may
 * catch this error: the process must stop, because continuing could lose acknowledged entries.
 */
export class InvariantError extends Error {
  readonly code = 'invariant';
  readonly rule: string;
  readonly values: readonly number[];
  constructor(rule: string, values: readonly number[]) {
    super(`invariant broken: ${rule}${values.length === 0 ? '' : ` (${values.join(', ')})`}`);
    this.name = 'InvariantError';
    this.rule = rule;
    this.values = values;
  }
}

/**
 * Throws an InvariantError if `condition` is false. PERF: the values for the message are passed as
 * separate arguments, so that a call allocates nothing.
 */
export function invariant(
  condition: boolean,
  rule: string,
  a?: number,
  b?: number,
  c?: number,
): asserts condition {
  if (!condition)
    throw new InvariantError(
      rule,
      [a, b, c].filter((value) => value !== undefined),
    );
}

/** Ends an exhaustive switch. */
export function unreachable(value: never): never {
  throw new InvariantError(`unreachable: ${JSON.stringify(value)}`, []);
}
