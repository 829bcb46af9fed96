/* What a message says, before it is put into the format of a receiver. */

import { type Alert, getRunbookPath } from '../../model/alert.ts';
import { ALERT_KINDS } from '../../model/alert-kinds.ts';
import { shell } from '../../model/text/shell.ts';
import type { ClusterTime, WallTime } from '../../model/time.ts';
import {
  getAnnounced,
  getLastingSubject,
  type News,
  OVERFLOW_KEY,
  type Report,
} from './problems.ts';

export interface Message {
  readonly clusterId: string;
  /** The name of the cluster, or its id if it has no name. */
  readonly cluster: string;
  /** The manager that speaks only for itself, or null if the message speaks for the cluster. */
  readonly manager: string | null;
  /** A test must not be taken for the state of the real problems. */
  readonly isTest: boolean;
  readonly items: readonly MessageItem[];
}

export interface MessageItem extends Pick<Alert, 'level' | 'text'> {
  /** What has changed since the last message, such as `new`, `worse` or `ended`. */
  readonly news: News;
  /** Identifies the problem for as long as it lasts. */
  readonly key: string;
  /** The code with which the problem was first announced. */
  readonly code: string;
  /** Such as `{ service: 'web' }`. It is empty if the problem has no single subject. */
  readonly labels: Readonly<Record<string, string>>;
  readonly since: WallTime;
  readonly endedAt: WallTime | null;
  /** The command to run next. */
  readonly command: string;
  /** The place in the documentation that says what to do. */
  readonly runbook: string;
  /** See `Problem.incident`. */
  readonly incident?: number | undefined;
}

export function toItem(report: Report, toDate: (at: ClusterTime) => WallTime): MessageItem {
  const { key, alert, since, phase, quietSince, incident } = report.problem;
  const kind = alert.facts?.queue === undefined ? ALERT_KINDS[alert.code].subject : 'queue';
  const subject = getLastingSubject(alert);
  // A problem that stands for many alerts has no subject in its key, and gets no label.
  const hasSubject = kind !== null && subject !== null && key.endsWith(` ${subject}`);
  const prefix = key.endsWith(OVERFLOW_KEY) ? 'There are too many problems to list, such as: ' : '';
  return {
    news: report.news,
    key,
    ...getAnnounced(report),
    text: prefix + alert.text,
    labels: hasSubject ? { [kind]: subject } : {},
    since: toDate(since),
    endedAt: phase === 'ended' && quietSince !== null ? toDate(quietSince) : null,
    command: getNextCommand(alert),
    runbook: getRunbookPath(alert.code),
    incident,
  };
}

/**
 * A chat may change quotes and backticks, so a subject that would need quotes is left out.
 */
export function getNextCommand({ code, subject }: Pick<Alert, 'code' | 'subject'>): string {
  const { next } = ALERT_KINDS[code];
  if (!next.includes('SUBJECT')) return shell`quorate ${next.split(' ')}`;
  const isPlain = subject !== null && /^\w[\w.:/-]*$/.test(subject);
  return isPlain ? shell`quorate ${next.replace('SUBJECT', subject).split(' ')}` : 'quorate status';
}

/** The test is sent as a problem that is already over, so that it opens no incident. */
export const createTestItem = (channel: string, at: WallTime): MessageItem => ({
  news: 'missed',
  key: 'test',
  code: 'test',
  level: 'warn',
  text: `This is a test of the channel ${channel}. Nothing is wrong.`,
  labels: {},
  since: at,
  endedAt: at,
  command: 'quorate channels',
  runbook: 'docs/operations/notifications.md',
});
