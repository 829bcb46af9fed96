const MAX_REASON_CHARS = 1024;

/** A reason such as a stack trace is cut, because a refusal would leave the task running. */
export function toCancelReason(reason = ''): string {
  if (reason.length <= MAX_REASON_CHARS) return reason;
  const beginning = reason.slice(0, MAX_REASON_CHARS - 1).replace(/\p{Surrogate}$/u, '');
  return `${beginning}…`;
}
