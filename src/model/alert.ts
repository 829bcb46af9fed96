import { ALERT_KINDS, type AlertCode } from './alert-kinds.js';

export type { AlertCode };

/** A problem that needs a person. `code` and `subject` together identify it. */
export interface Alert {
  /** The kind of problem, such as `serviceDegraded`. */
  readonly code: AlertCode;
  /** The name or id of what is affected. Null for the whole cluster, or for several things. */
  readonly subject: string | null;
  /** `bad` if something is broken, and `warn` if it only deserves a look. */
  readonly level: 'bad' | 'warn';
  /** What happened and what to do, for people. Its words and numbers can change. */
  readonly text: string;
  /** The page of the dashboard with details: its address without the first slash. */
  readonly about: string | null;
}

export const createAlert = (
  code: AlertCode,
  subject: string | null,
  text: string,
  about: string | null = null,
): Alert => ({ code, subject, level: ALERT_KINDS[code].level, text, about });

export const isSameAlert = (a: Alert, b: Alert): boolean =>
  a.code === b.code && a.subject === b.subject;

/** Sorts the worse level first. */
export const compareAlerts = (a: Alert, b: Alert): number =>
  Number(b.level === 'bad') - Number(a.level === 'bad');
