/**
 * When a handler calls `runChildren`, its children become the members of a new workflow. Workers
 * cannot submit tasks themselves, so the children get the rights of the parent's submitter.
 */

import { createHash } from 'node:crypto';
import { toTemplate } from '../../../../cluster/commands/workflows/check-submit.ts';
import { getStepKey } from '../../../../cluster/queries/steps/history.ts';
import type { NodeEntry, TaskEntry } from '../../../../cluster/state/state.ts';
import { findOutOfScope, scopeOf } from '../../../../model/access/scope.ts';
import type { TaskTemplate } from '../../../../model/task.ts';
import { withOptions } from '../../../../model/tasks/spec.ts';
import { MAX_WORKFLOW_BYTES, NO_LINKS } from '../../../../model/workflow.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { ChildRequest } from '../../../../protocol/schemas/workers.ts';
import { ANONYMOUS, type Caller } from '../../../shared/roles.ts';
import type { SubmitDeps } from '../../../tasks/spec.ts';
import { toWorkflowSpec } from '../workflows/spec.ts';

/** The workflow of the children, as the parent's submitter would have submitted it. */
export async function toChildren(
  deps: SubmitDeps,
  node: NodeEntry,
  parent: TaskEntry,
  callName: string,
  children: readonly ChildRequest[],
): Promise<TaskTemplate> {
  if (children.length === 0) throw new QuorateError('invalidRequest', 'there are no children');

  // Unlike the workflow's id, this key stays the same after a restore. It is hashed so that keys
  // stay short in deep trees of children.
  const stepKey = createHash('sha256')
    .update(JSON.stringify([getStepKey(deps.replica.state, parent), callName]))
    .digest('hex')
    .slice(0, 32);

  const { submittedBy: name, tokenId: token, submitterScope, priority } = parent.options;
  const queues = submitterScope ?? undefined;
  const submitter: Caller = { ...ANONYMOUS, role: 'submit', name, token, queues };
  // The built-in priority is left out, so that the default of the child's queue applies.
  const inherited = priority !== 0 && { priority };
  const tasks = children.map((child, index) => ({ ...inherited, ...child, id: String(index) }));
  const limits = { id: deps.ids.next(), maxBytes: MAX_WORKFLOW_BYTES };
  const { spec } = await toWorkflowSpec(deps, { tasks }, limits, submitter);

  // Check the worker's scope too. Otherwise a worker that is limited to some queues could reach
  // every queue through a task whose submitter has no such limit.
  const outside = findOutOfScope(scopeOf(node), spec);
  if (outside !== null)
    throw new QuorateError(
      'permissionDenied',
      `the join token of node ${node.id} does not cover ${outside}`,
    );

  const links = { ...NO_LINKS, ...spec.own.links, owner: parent.id, stepKey };
  return toTemplate(withOptions(spec, { links }));
}
