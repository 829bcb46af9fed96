import type { Condition } from '../model/task.ts';
import { QuorateError } from '../protocol/errors.ts';
import type { Handlers, InputOf, NameOf, ResultOf } from '../protocol/handlers.ts';
import type { TaskRequest } from '../protocol/schemas/task-requests.ts';
import type { TaskView } from '../protocol/schemas/tasks.ts';
import type { SubmittedWorkflow, WorkflowView } from '../protocol/schemas/workflows.ts';
import { copyValue } from './copy-value.ts';
import { TaskFailedError } from './errors.ts';
import type { AnyWork, HandlerArgs, TaskOptions, WorkflowOf, WorkOf } from './handler-types.ts';
import { expandTask } from './short-forms.ts';
import type { WaitOptions } from './tasks/wait.ts';

/** A task of the same or an earlier workflow, or the id of any earlier task, workflow or array. */
type Target = TaskHandle<unknown> | Pick<Workflow, 'id' | 'get'> | string;
/**
 * Something that must end before a task starts: a task's handle, a workflow or an id. `on` says how
 * the dependency must end (default `succeeded`). With `results: false`, the dependency's result is
 * not passed to the task.
 */
export type WorkflowDependency =
  Target | { readonly task: Target; readonly on?: Condition; readonly results?: boolean };

/**
 * The options of a task in a workflow. `id` is the task's name within the workflow, and defaults to
 * HANDLER-NUMBER.
 */
export type WorkflowTaskOptions = Omit<TaskOptions, 'dependsOn'> & {
  readonly dependsOn?: readonly WorkflowDependency[];
};

/** The options of `client.workflow()`. */
export interface WorkflowOptions {
  /** No task of the workflow starts before these have ended. */
  readonly dependsOn?: readonly WorkflowDependency[];
  /** @beta The files that all its programs and containers get, from `packFiles`. */
  readonly archive?: string;
  /** The labels of the workflow itself, by which lists can find it. */
  readonly labels?: { readonly [name: string]: string };
  /** Values that all its tasks get: programs as variables, and handlers in `context.parameters`. */
  readonly parameters?: { readonly [name: string]: string };
  /**
   * Only one workflow with this key runs at a time. With `replace` or `coalesce`, the newest
   * workflow runs next.
   */
  readonly unique?: NonNullable<TaskRequest['unique']>;
  /**
   * When the first task fails, the other tasks are cancelled, except for the tasks that are meant
   * to run after a failure.
   */
  readonly failFast?: boolean;
}

/** What a workflow needs of its client. */
export interface WorkflowClient {
  readonly workflows: {
    submit(workflow: never): Promise<SubmittedWorkflow>;
    get(id: string): Promise<WorkflowView>;
  };
  waitFor(id: string, options?: WaitOptions): Promise<TaskView>;
  cancel(id: string, options?: { reason?: string; force?: boolean }): Promise<unknown>;
  retry(id: string, options?: { readonly afterRollback?: boolean }): Promise<unknown>;
}

/** A task that was added to a workflow. */
export class TaskHandle<Result = unknown> {
  /** Its name within the workflow. */
  readonly name: string;
  readonly #client: WorkflowClient;
  readonly #workflow: { readonly id: string };

  /** Use `Workflow.add`, which returns a handle. */
  constructor(client: WorkflowClient, workflow: { readonly id: string }, name: string) {
    this.#client = client;
    this.#workflow = workflow;
    this.name = name;
  }

  /** The id of its workflow. */
  get workflowId(): string {
    return this.#workflow.id;
  }

  /** `WORKFLOW:NAME` */
  get id(): string {
    return `${this.workflowId}:${this.name}`;
  }

  /**
   * Waits for the task, and resolves with the value that its handler returned. Submit the workflow
   * first.
   * @throws TaskFailedError if the task did not succeed. If another task was the root cause,
   * `task.causedBy` names it. Also throws any error of `waitFor`.
   */
  async result(options?: WaitOptions): Promise<Result> {
    const task = await this.#client.waitFor(this.id, options);
    if (task.state !== 'succeeded') throw new TaskFailedError(task);
    return (task.result?.value ?? null) as Result;
  }
}

/** Builds a graph of tasks, submits it as a whole, and follows it (docs/guides/workflows.md). */
export class Workflow<
  HandlerMap extends Handlers = Handlers,
  Work extends AnyWork = WorkOf<HandlerMap>,
> {
  #id: string;
  readonly #client: WorkflowClient;
  readonly #options: WorkflowOptions;
  readonly #tasks: unknown[] = [];
  #isSubmitted = false;

  /** Use `client.workflow()`. */
  constructor(client: WorkflowClient, id: string, options: WorkflowOptions) {
    this.#client = client;
    this.#id = id;
    this.#options = copyValue(options);
  }

  /**
   * The id of the workflow. Its tasks have the ids `ID:NAME`. If the submit joins an existing
   * workflow, this becomes the id of the existing workflow.
   */
  get id(): string {
    return this.#id;
  }

  /**
   * Adds any task, such as `{ run: ['make', 'test'], dependsOn }`. Nothing is sent yet.
   *
   * @throws QuorateError invalidRequest after `submit()`.
   */
  add(task: WorkflowTaskOptions & Work): TaskHandle<unknown>;
  /** Adds an array, which runs a handler once for each index of `array`. */
  add<Name extends NameOf<HandlerMap>>(
    name: Name,
    input: InputOf<HandlerMap, Name>,
    options: WorkflowTaskOptions & { readonly array: NonNullable<TaskRequest['array']> },
  ): TaskHandle<unknown>;
  /** Adds a task that runs a handler: `add('resize', { path }, { dependsOn: [download] })`. */
  add<Name extends NameOf<HandlerMap>>(
    name: Name,
    ...args: HandlerArgs<InputOf<HandlerMap, Name>, WorkflowTaskOptions>
  ): TaskHandle<ResultOf<HandlerMap, Name>>;
  add(
    taskOrName: (WorkflowTaskOptions & Work) | string,
    input?: unknown,
    options: WorkflowTaskOptions = {},
  ): TaskHandle<unknown> {
    if (this.#isSubmitted)
      throw new QuorateError(
        'invalidRequest',
        `workflow ${this.id} was submitted, and cannot grow any more: to add tasks, submit another workflow that depends on it`,
      );

    const { dependsOn, ...given } =
      typeof taskOrName === 'string' ? { ...options, name: taskOrName, input } : taskOrName;
    const task = expandTask(given);
    const kind = task.run?.type === 'handler' ? task.run.name.replaceAll(':', '-') : task.run?.type;
    const id = task.id ?? `${kind}-${this.#tasks.length + 1}`;
    this.#tasks.push(copyValue({ ...task, id, ...this.#toDependsOn(dependsOn) }));
    return new TaskHandle(this.#client, this, id);
  }

  /**
   * Adds an array that runs a handler once for each input. The inputs must be JSON. An array
   * without inputs succeeds at once.
   * @throws QuorateError invalidRequest after `submit()`.
   */
  addEach<Name extends NameOf<HandlerMap>>(
    name: Name,
    inputs: readonly InputOf<HandlerMap, Name>[],
    options: Omit<WorkflowTaskOptions, 'array'> & {
      readonly array?: Omit<
        NonNullable<TaskRequest['array']>,
        'from' | 'to' | 'inputs' | 'payloads' | 'matrix'
      >;
    } = {},
  ): TaskHandle<unknown> {
    const array = { ...options.array, inputs };
    return this.add({ ...options, ...({ name } as AnyWork as Work), array });
  }

  /** The workflow without its id, as a schedule takes it: `schedules.upsert(id, { workflow })`. */
  get definition(): WorkflowOf<Work> {
    const { dependsOn, ...options } = this.#options;
    const tasks = [...this.#tasks];
    return { ...options, ...this.#toDependsOn(dependsOn), tasks } as WorkflowOf<Work>;
  }

  /**
   * Submits the workflow. Either all of its tasks are stored or none, and the call is safe to
   * repeat. Throws the same errors as `workflows.submit`.
   */
  async submit(): Promise<SubmittedWorkflow> {
    this.#isSubmitted = true;
    const view = await this.#client.workflows.submit({ ...this.definition, id: this.id } as never);
    this.#id = view.id;
    return view;
  }

  /** Returns the state of the workflow, and the counts of its tasks. */
  get(): Promise<WorkflowView> {
    return this.#client.workflows.get(this.id);
  }

  /**
   * Resolves when all tasks of the workflow have ended, whether or not they succeeded. Throws the
   * same errors as `waitFor`.
   */
  async wait(options?: Omit<WaitOptions, 'onProgress'>): Promise<WorkflowView> {
    await this.#client.waitFor(this.id, options);
    return this.get();
  }

  /**
   * Cancels the unfinished tasks of the workflow. Tasks with the condition `always` are only
   * cancelled with `force`.
   */
  async cancel(options?: { readonly reason?: string; readonly force?: boolean }): Promise<void> {
    await this.#client.cancel(this.id, options);
  }

  /**
   * Reruns the tasks that failed or were cancelled, and the tasks that follow them. Once a rollback or
   * cleanup has run after the failure, this needs `afterRollback`.
   */
  async retry(options?: { readonly afterRollback?: boolean }): Promise<void> {
    await this.#client.retry(this.id, options);
  }

  #toDependsOn(dependencies: readonly WorkflowDependency[] | undefined) {
    const dependsOn = dependencies?.map((dependency) => this.#toDependency(dependency));
    return dependsOn === undefined ? null : { dependsOn };
  }

  /** Replaces handles with ids. An invalid value is passed on, for the manager to reject. */
  #toDependency(dependency: WorkflowDependency) {
    const hasOptions =
      typeof dependency === 'object' && dependency !== null && 'task' in dependency;
    if (hasOptions) {
      const { task, ...options } = dependency;
      return { ...options, id: this.#toId(task) };
    }

    const isHandle = dependency instanceof TaskHandle || dependency instanceof Workflow;
    return isHandle ? this.#toId(dependency) : dependency;
  }

  /** A task of this workflow is referred to by its name, and anything else by its full id. */
  #toId(target: Target): string {
    if (target instanceof TaskHandle && target.workflowId === this.id) return target.name;
    return (target as { readonly id?: string })?.id ?? (target as string);
  }
}
