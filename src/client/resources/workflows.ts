import { fieldError } from '../../protocol/errors.ts';
import type { QueryOf } from '../../protocol/http.ts';
import type {
  SubmittedWorkflow,
  WorkflowGraph,
  WorkflowRequest,
  WorkflowTask,
  WorkflowView,
} from '../../protocol/schemas/workflows.ts';
import type { Caller } from '../caller.ts';
import type { AnyWork, TaskWithId, WithDates, WorkflowOf } from '../handler-types.ts';
import type { List } from '../list.ts';
import { expandDefinition } from '../short-forms.ts';
import { unwrapSubmit } from '../tasks/refused-repeat.ts';
import type { GetTaskOptions } from '../tasks/wait.ts';
import { toQuery } from '../transport/request.ts';

export type AnyWorkflow = Omit<WorkflowRequest, 'tasks'> & {
  readonly tasks: readonly TaskWithId[];
};
export type SendWorkflow = (workflow: AnyWorkflow) => Promise<SubmittedWorkflow>;
/** Wraps each submit, and may change the workflow before it calls `send`. */
type Intercept = (workflow: AnyWorkflow, send: SendWorkflow) => Promise<SubmittedWorkflow>;

/** `client.workflows`: graphs and arrays of tasks. */
export class WorkflowsApi<Work extends AnyWork = AnyWork> {
  readonly #caller: Caller;
  readonly #intercept: Intercept;

  constructor(caller: Caller, intercept: Intercept = (workflow, send) => send(workflow)) {
    this.#caller = caller;
    this.#intercept = intercept;
  }

  /**
   * Submits a graph of tasks. Either all tasks are stored or none, and repeating the call with the
   * same id will not create a second workflow. The client's middleware runs for each task. You can
   * pass the id of a workflow to the client's `waitFor`, `cancel`, `retry`, `explain` and
   * `deleteTask`.
   * @throws QuorateError invalidRequest (a cycle, too many tasks), dependencyNotFound,
   * bodyTooLarge, and what `client.submit` throws.
   */
  async submit(workflow: WorkflowOf<Work> & { readonly id?: string }): Promise<SubmittedWorkflow> {
    if (!Array.isArray(workflow.tasks ?? []))
      throw fieldError(['tasks'], 'must be an array, in which each task has an id', 'workflow');
    return this.#intercept(expandDefinition(workflow), (prepared) =>
      this.#send(prepared as unknown as WorkflowRequest),
    );
  }

  async #send(body: WorkflowRequest): Promise<SubmittedWorkflow> {
    const result = await this.#caller.execute('submitWorkflow', { body });
    return unwrapSubmit(`workflow ${body.id}`, result);
  }

  /** The state and counts of a workflow or array. Rejects with `workflowNotFound`. */
  get(id: string, options: GetTaskOptions = {}): Promise<WorkflowView> {
    return this.#caller.request(
      'getWorkflow',
      { params: { id }, query: { ...options } },
      this.#caller.limitsFor(options.wait),
    );
  }

  /** Lists the unfinished workflows and arrays, and then the finished ones, each newest first. */
  list(filter: WithDates<Omit<QueryOf<'listWorkflows'>, 'cursor'>> = {}): List<WorkflowView> {
    return this.#caller.list(
      'listWorkflows',
      { query: toQuery(filter) },
      (page) => page.workflows,
      ({ id }) => id,
    );
  }

  /**
   * Returns a summary of a workflow in at most 60 stages. Throws QuorateError workflowNotFound.
   * @internal
   */
  getGraph(id: string): Promise<WorkflowGraph> {
    return this.#caller.request('getWorkflowGraph', { params: { id } });
  }

  /**
   * The tasks of a workflow or array, each after its dependencies.
   *
   * @throws QuorateError workflowNotFound.
   */
  listTasks(
    id: string,
    filter: Pick<QueryOf<'listWorkflowTasks'>, 'state' | 'stage' | 'fromIndex'> = {},
  ): List<WorkflowTask> {
    return this.#caller.list(
      'listWorkflowTasks',
      { params: { id }, query: filter },
      (page) => page.tasks,
    );
  }
}
