import { toTemplate } from '../../../../cluster/commands/links.js';
import type { NodeEntry, TaskEntry } from '../../../../cluster/state/state.js';
import { findCheckpoint, type Wait } from '../../../../model/steps/checkpoints.js';
import { taskId } from '../../../../model/ids.js';
import type { TaskTemplate } from '../../../../model/model.js';
import { findOutOfScope } from '../../../../model/scope.js';
import { withOptions } from '../../../../model/spec.js';
import { MAX_WORKFLOW_BYTES, NO_LINKS } from '../../../../model/workflow.js';
import { QuorateError } from '../../../../protocol/errors.js';
import type { ChildRequest, ReportsBody } from '../../../../protocol/schemas/workers.js';
import { findNextPlace } from '../../../../scheduler/begun-work.js';
import { ANONYMOUS, type Caller } from '../../access/roles.js';
import type { SubmitDeps } from '../submit.js';
import { toWorkflowSpec } from './workflow-spec.js';

type Item = ReportsBody['items'][number];
type Outcome = Exclude<Item, { readonly state: 'running' }>;
/** An item of a report whose children have become workflows. */
export type PreparedItem =
  | Exclude<Item, Outcome>
  | (Omit<Outcome, 'suspend'> & {
      readonly suspend?: readonly Wait<TaskTemplate>[];
      readonly place?: number;
    });

export const suspends = (item: Item): item is Outcome & Required<Pick<Outcome, 'suspend'>> =>
  item.state !== 'running' && item.suspend !== undefined;

/** Validates the children that attempts ask for. An attempt with an invalid one fails. */
export async function prepareSuspensions(
  deps: SubmitDeps,
  node: NodeEntry,
  items: readonly Item[],
): Promise<PreparedItem[]> {
  const prepared: PreparedItem[] = [];
  for (const item of items) {
    if (!suspends(item)) {
      prepared.push(item as PreparedItem);
      continue;
    }
    const { suspend: waits, ...outcome } = item;
    const parent = node.assigned.get(taskId(item.taskId));
    // Only a handler has waits. `apply` gives the verdict on an attempt that has ended.
    if (parent?.status.epoch !== item.epoch || parent.run.type !== 'handler') {
      prepared.push(outcome);
      continue;
    }
    try {
      const suspend: Wait<TaskTemplate>[] = [];
      for (const { kind, name, delay, children } of waits) {
        const isNew =
          kind === 'children' && findCheckpoint(parent.status.checkpoints, kind, name) < 0;
        const workflow = isNew && (await toChildren(deps, node, parent, children ?? []));
        const rest = workflow ? { children: workflow } : delay !== undefined && { delay };
        suspend.push({ kind, name, ...rest });
      }
      prepared.push({
        ...outcome,
        suspend,
        place: findNextPlace(parent, deps.replica.state.queuedSeq),
      });
    } catch (error) {
      if (!(error instanceof QuorateError) || error.code === 'overloaded') throw error;
      const [code, message] = ['childRefused', error.message];
      const failure = { error: `${code}: ${message}`, errors: [{ name: 'Error', message, code }] };
      const result = { ...outcome.result, ...failure, nonRetryable: true };
      prepared.push({ ...outcome, state: 'failed', result });
    }
  }
  return prepared;
}

/** The workflow of the children, as the parent's submitter would have submitted it. */
async function toChildren(
  deps: SubmitDeps,
  node: NodeEntry,
  parent: TaskEntry,
  children: readonly ChildRequest[],
): Promise<TaskTemplate> {
  if (children.length === 0) throw new QuorateError('invalidRequest', 'there are no children');
  const { submittedBy: name, tokenId: token, submitterScope, priority } = parent.options;
  const queues = submitterScope ?? undefined;
  const submitter: Caller = { ...ANONYMOUS, role: 'submit', name, token, queues };
  // The built-in priority is left out, so that the default of the child's queue applies.
  const inherited = priority !== 0 && { priority };
  const tasks = children.map((child, index) => ({ ...inherited, ...child, id: String(index) }));
  const limits = { id: deps.ids.next(), maxBytes: MAX_WORKFLOW_BYTES };
  const { spec } = await toWorkflowSpec(deps, { tasks }, limits, submitter);
  // Otherwise a limited worker could reach every queue through a task of an unlimited submitter.
  const outside = findOutOfScope(node.queues, spec);
  if (outside !== null)
    throw new QuorateError(
      'permissionDenied',
      `the join token of node ${node.id} does not cover ${outside}`,
    );
  const links = { ...NO_LINKS, ...spec.own.links, owner: parent.id };
  return toTemplate(withOptions(spec, { links }));
}
