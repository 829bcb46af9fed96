import type { StepResult } from './event.js';

/** PERF: shared objects. */
export const OK: StepResult = Object.freeze({ code: 'ok' });
export const BUSY: StepResult = Object.freeze({ code: 'busy' });
export const HALTED: StepResult = Object.freeze({ code: 'halted' });
export const ignored = (reason: string): StepResult => ({ code: 'ignored', reason });
