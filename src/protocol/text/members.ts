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

/** The error of a member on one line. Empty unless the member has failed by itself. */
export const formatOwnError = ({ state, causedBy, error }: WorkflowTask): string =>
  state === 'failed' && causedBy === null ? summarizeError(error ?? '') : '';
