/* The phrases that several parts of an explanation share. */

import { summarizeError } from '../../model/tasks/error-text.ts';

/** ` (the reason)`, or nothing if there is no reason. */
export const formatReason = (reason: string | null | undefined): string =>
  reason ? ` (${summarizeError(reason)})` : '';

/** `a, b and c` */
export const formatList = (texts: readonly string[]): string =>
  texts.length < 2 ? texts.join() : `${texts.slice(0, -1).join(', ')} and ${texts.at(-1)}`;

/** `the secret A`, `the secrets A and B` */
export const formatSecrets = (secrets: readonly string[]): string =>
  `the secret${secrets.length === 1 ? '' : 's'} ${formatList(secrets)}`;
