import type { QueryOf } from '../../protocol/http.js';
import type {
  SubmittedWorkflow,
  WorkflowGraph,
  WorkflowRequest,
  WorkflowTask,
  WorkflowView,
} from '../../protocol/schemas/workflows.js';
import type { AnyRun, WorkflowOf } from '../handler-types.js';
import { type GetTaskOptions, TaskClient } from './tasks.js';

/** The methods of `Client` for workflows and arrays. */
export abstract class WorkflowClient<Name extends string, Run extends AnyRun> extends TaskClient<
  Name,
  Run
> {
  /**
   * Submits a graph of tasks, whole or not at all. A repeated call is the same workflow. `waitFor`,
   * `cancel`, `retry`, `explain` and `deleteTask` take its id.
   *
   * @throws QuorateError invalidRequest (a cycle, too many tasks), dependencyNotFound, bodyTooLarge,
   * and what submit() throws.
   */
  submitWorkflow(workflow: WorkflowOf<Run> & { readonly id: string }): Promise<SubmittedWorkflow> {
    const body = workflow as unknown as WorkflowRequest;
    return this.request('submitWorkflow', { body });
  }

  /** The state and counts of a workflow or array. Rejects with `workflowNotFound`. */
  getWorkflow(id: string, options: GetTaskOptions = {}): Promise<WorkflowView> {
    return this.request(
      'getWorkflow',
      { params: { id }, query: { ...options } },
      this.limitsFor(options.wait),
    );
  }

  /** Iterates over workflows and arrays, newest first, the unfinished ones before the others. */
  async *workflows(filter: QueryOf<'listWorkflows'> = {}): AsyncIterable<WorkflowView> {
    for await (const page of this.pages('listWorkflows', { query: filter })) yield* page.workflows;
  }

  /** A workflow as at most 60 steps. Throws QuorateError workflowNotFound. */
  getWorkflowGraph(id: string): Promise<WorkflowGraph> {
    return this.request('getWorkflowGraph', { params: { id } });
  }

  /**
   * Iterates over the tasks of a workflow or array, each after its dependencies.
   *
   * @throws QuorateError workflowNotFound.
   */
  async *workflowTasks(
    id: string,
    filter: Pick<QueryOf<'listWorkflowTasks'>, 'state' | 'step'> = {},
  ): AsyncIterable<WorkflowTask> {
    const input = { params: { id }, query: { ...filter, limit: 1000 } };
    for await (const page of this.pages('listWorkflowTasks', input)) yield* page.tasks;
  }
}
