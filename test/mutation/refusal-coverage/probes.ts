/** What the instrumented commands call (instrument.ts), and what they have recorded. */

/** Every value that an operand has had, as `ID=true` or `ID=false`. */
export const seen = new Set<string>();
/** For each command that a test has asserted to be refused: its refusals and operand values. */
export const refusedCommands: Set<string>[] = [];
let current: Set<string> | null = null;

/** Runs `apply`, whose refusals count as tested. The caller asserts what they have done. */
export function recordRefusal<T>(apply: () => T): T {
  current = new Set();
  refusedCommands.push(current);
  try {
    return apply();
  } finally {
    current = null;
  }
}

/** A rejection, the verdict on a report, a reason, or the epoch 0 of an assignment. */
function isRefusal(value: unknown): boolean {
  if (typeof value === 'string') return value !== 'accepted';
  if (typeof value !== 'object' || value === null) return value === 0;
  if ('epochs' in value) return (value.epochs as number[]).includes(0);
  return 'verdict' in value || ('code' in value && !('revision' in value));
}

export function refusal<T>(id: string, value: T): T {
  if (isRefusal(value)) current?.add(id);
  return value;
}

export function operand<T>(id: string, value: T): T {
  const mark = `${id}=${Boolean(value)}`;
  seen.add(mark);
  current?.add(mark);
  return value;
}
