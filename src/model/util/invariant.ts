/** The state is corrupt, so the process must end. Nobody may catch this error. */
export class InvariantError extends Error {
  readonly code = 'invariant';
  constructor(rule: string, values: readonly unknown[]) {
    super(values.length === 0 ? rule : `${rule} (${values.map(String).join(', ')})`);
    this.name = 'InvariantError';
  }
}

/** Throws InvariantError if the condition is false. `values` are those that broke the `rule`. */
export function invariant(
  condition: boolean,
  rule: string,
  ...values: readonly unknown[]
): asserts condition {
  if (!condition) throw new InvariantError(rule, values);
}

/** Returns a value that the `rule` says must exist. Throws InvariantError if it does not. */
export function must<Value>(value: Value | null | undefined, rule: string): Value {
  invariant(value !== null && value !== undefined, rule);
  return value;
}

/** Ends an exhaustive switch. */
export function unreachable(value: never): never {
  throw new InvariantError('every variant has a branch', [JSON.stringify(value)]);
}
