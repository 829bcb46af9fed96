import { ALERT_KINDS, type AlertCode } from './alert-kinds.ts';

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

/** An alert as the managers know it. The API shows only the fields of `Alert`. */
export interface DetailedAlert extends Alert {
  readonly facts?: AlertFacts;
}

/** What notifications need to know about an alert, apart from its code and its subject. */
export interface AlertFacts {
  /** The subject has stopped working altogether, like a service without any healthy instance. */
  readonly isDown?: true;
  /** The queue of the task or workflow that is the alert's subject. */
  readonly queue?: string;
  /** The dead node that has caused the problem. */
  readonly lostNode?: string;
  /** For a stalled queue, the queues of the attempts that hang. */
  readonly blockingQueues?: readonly string[];
}

export const withoutFacts = ({ facts: _, ...alert }: DetailedAlert): Alert => alert;

/** Whether a channel gets this alert unless the channel excludes the alert's code. */
export function isSentByDefault({ code, level }: Alert): boolean {
  // An alert can have another level than is usual for its code. If a code that is usually `bad` is
  // only a warning this time, the case is harmless, and is not sent.
  const kind = ALERT_KINDS[code];
  const predictsOutage = kind.level === 'warn' && kind.isSent;
  return level === 'bad' || predictsOutage;
}

export const createAlert = (
  code: AlertCode,
  subject: string | null,
  text: string,
  about: string | null = null,
): Alert => ({ code, subject, level: ALERT_KINDS[code].level, text, about });

/** Where the package and the repository explain this code, and say what to do. */
export const getRunbookPath = (code: AlertCode): string =>
  `docs/operations/alerts.md#${code.toLowerCase()}`;

export const isSameAlert = (a: Alert, b: Alert): boolean =>
  a.code === b.code && a.subject === b.subject;

/** Sorts the worse level first. */
export const compareAlerts = (a: Alert, b: Alert): number =>
  Number(b.level === 'bad') - Number(a.level === 'bad');
