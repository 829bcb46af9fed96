import { summarizeError } from '../../model/tasks/error-text.ts';
import type { WorkflowTask } from '../schemas/workflows.ts';

const MAX_INPUT_CHARS = 200;

/** What tells a member from its siblings, such as its values of a matrix. Empty if that is unknown. */
export function formatMemberInput({ matrix, input, inputPreview = '' }: WorkflowTask): string {
  if (matrix === undefined) return input?.slice(0, MAX_INPUT_CHARS) ?? inputPreview;
  return Object.entries(matrix)
    .map(([name, value]) => `${name}=${value}`)
    .join(' ');
}

/** A note for the state of a member, such as a refund that is skipped now, but has paid before. */
export const formatEarlierRun = ({ beforeRetry }: WorkflowTask): string =>
  beforeRetry === undefined ? '' : ` (${beforeRetry} before the retry)`;

/** The error of a member on one line. Empty unless the member has failed by itself. */
export const formatOwnError = ({ state, causedBy, error }: WorkflowTask): string =>
  state === 'failed' && causedBy === null ? summarizeError(error ?? '') : '';
