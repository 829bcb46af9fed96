import type { MembershipErrorReason, StepResult, TransferErrorReason } from './event.ts';

/** PERF: these results are shared objects, so that returning them allocates nothing. */
export const OK: StepResult = Object.freeze({ code: 'ok' });
export const BUSY: StepResult = Object.freeze({ code: 'busy' });
export const HALTED: StepResult = Object.freeze({ code: 'halted' });
export const ignored = (reason: string): StepResult => ({ code: 'ignored', reason });
export const reject = (
  reason: MembershipErrorReason | TransferErrorReason,
  text: string,
): StepResult => ({ code: 'rejected', reason, text });
