/** A violated guarantee. `checker` is its name and `at` is the virtual time. */
export class SimFailure extends Error {
  readonly checker: string;
  at = 0;

  constructor(checker: string, message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'SimFailure';
    this.checker = checker;
  }
}

export function fail(checker: string, message: string): never {
  throw new SimFailure(checker, message);
}

/** Returns a SimFailure unchanged. Wraps any other error, with `context` before its stack. */
export function toFailure(error: unknown, checker: string, context: string): SimFailure {
  if (error instanceof SimFailure) return error;
  const text = error instanceof Error ? error.stack : String(error);
  return new SimFailure(checker, `${context}: ${text}`, { cause: error });
}
