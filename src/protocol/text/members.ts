import type { WorkflowTask } from '../schemas/workflows.ts';

/** What tells a member from its siblings, such as its values of a matrix. Empty if that is unknown. */
export function formatMemberInput({ matrix, inputPreview = '' }: WorkflowTask): string {
  if (matrix === undefined) return inputPreview;
  return Object.entries(matrix)
    .map(([name, value]) => `${name}=${value}`)
    .join(' ');
}
