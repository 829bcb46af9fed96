import { summarizeError } from '../../model/tasks/error-text.ts';
import type { WorkflowTask } from '../schemas/workflows.ts';

const MAX_INPUT_CHARS = 200;

/** The line of an array's element, or its values of a matrix. Empty if it has neither. */
export const formatElementInput = ({ matrix = {}, input }: WorkflowTask): string =>
  input ??
  Object.entries(matrix)
    .map(([name, value]) => `${name}=${value}`)
    .join(' ');

/** What tells a member from its siblings, for a list. Empty if that is unknown. */
export function formatMemberInput(task: WorkflowTask): string {
  const text = formatElementInput(task) || (task.inputPreview ?? '');
  return text.length > MAX_INPUT_CHARS ? `${text.slice(0, MAX_INPUT_CHARS).toWellFormed()}…` : text;
}

/** A note for the state of a member, such as a refund that is skipped now, but has paid before. */
export const formatEarlierRun = ({ beforeRetry }: WorkflowTask): string =>
  beforeRetry === undefined ? '' : ` (${beforeRetry} before the retry)`;

/** The error of a member on one line. Empty unless the member has failed by itself. */
export const formatOwnError = ({ state, causedBy, error, diagnosis }: WorkflowTask): string =>
  state === 'failed' && causedBy === null ? summarizeError(diagnosis ?? error ?? '') : '';
