import { summarizeError } from '../../model/tasks/error-text.ts';
import type { WorkflowTask } from '../schemas/workflows.ts';

/** What tells a member from its siblings, such as its values of a matrix. Empty if that is unknown. */
export function formatMemberInput({ matrix, inputPreview = '' }: WorkflowTask): string {
  if (matrix === undefined) return inputPreview;
  return Object.entries(matrix)
    .map(([name, value]) => `${name}=${value}`)
    .join(' ');
}

/** The error of a member on one line. Empty unless the member has failed by itself. */
export const formatOwnError = ({ state, causedBy, error }: WorkflowTask): string =>
  state === 'failed' && causedBy === null ? summarizeError(error ?? '') : '';
