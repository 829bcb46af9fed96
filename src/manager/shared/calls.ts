import { type Problem, QuorateError } from '../../protocol/errors.js';

/** The input of a route without parameters or a body. */
export const NO_INPUT = { params: {}, query: {}, body: null } as const;

/** Converts another manager's rejection into an error for this manager's caller. */
export const fromProblem = ({ code, detail, retryAfterMs }: Problem): QuorateError =>
  new QuorateError(code, detail, retryAfterMs ?? null);
