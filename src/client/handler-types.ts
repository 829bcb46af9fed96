/* The types of requests. A client that knows the handlers accepts only their names and inputs. */

import type { TimeOption } from '../model/task.ts';
import type { TemporalTime } from '../model/temporal.ts';
import type { Handlers, InputOf, NameOf } from '../protocol/handlers.ts';
import type { ScheduleBody, ScheduledTask } from '../protocol/schemas/schedules.ts';
import type { Manifest, ServiceDefinition } from '../protocol/schemas/services.ts';
import type { TaskRequest } from '../protocol/schemas/task-requests.ts';
import type { WorkflowDefinition } from '../protocol/schemas/workflows.ts';

type InputField<Input> = undefined extends Input
  ? { readonly input?: Input }
  : { readonly input: Input };

/** A handler with its input, or with the inputs of an array. The last form is that of the API. */
type HandlerWork<Name, Input> =
  | ({ readonly name: Name; readonly run?: never } & InputField<Input>)
  | (undefined extends Input ? never : ArrayWork<Name, Input>)
  | RunField<{ readonly type: 'handler'; readonly name: Name } & InputField<Input>>;
type ArrayWork<Name, Input> = {
  readonly name: Name;
  readonly run?: never;
  readonly input?: never;
  readonly array: { readonly inputs: readonly Input[] };
};
type RunField<Run> = { readonly run: Run; readonly name?: never; readonly input?: never };

/** The fields that say what a task does: one of these handlers, a program or a container. */
export type WorkOf<HandlerMap extends Handlers> =
  | RunField<readonly string[] | Exclude<TaskRequest['run'], { type: 'handler' }>>
  | {
      [Name in NameOf<HandlerMap>]: HandlerWork<Name, InputOf<HandlerMap, Name>>;
    }[NameOf<HandlerMap>];
export type AnyWork =
  | { readonly name: string; readonly input?: unknown; readonly run?: never }
  | RunField<readonly string[] | TaskRequest['run']>;

/** Allows a Date, a Temporal.ZonedDateTime or a Temporal.Instant for each point in time. */
export type WithDates<Options> = {
  [Name in keyof Options]: Name extends TimeOption | 'at' | 'since' | 'until' | 'expiresAt'
    ? Options[Name] | Date | TemporalTime
    : Options[Name];
};

/** The options of a task, without what it runs. */
export type TaskOptions = WithDates<Omit<TaskRequest, 'run'>>;
export type RequestOf<Work> = TaskOptions & Work;
/**
 * A task as you write it: `{ name, input }` for a handler, or `{ run: ['echo', 'hi'] }` for a
 * program, with its options beside those fields.
 */
export type TypedTaskRequest<HandlerMap extends Handlers> = RequestOf<WorkOf<HandlerMap>>;
/** A task with an id, so that a repeated submit is the same task. By default, as the API takes it. */
export type TaskWithId<Work = Pick<TaskRequest, 'run'>> = RequestOf<Work> & { readonly id: string };
/** A workflow without its id. The ids of its tasks are their names. */
export type WorkflowOf<Work> = Omit<WorkflowDefinition, 'tasks'> & {
  readonly tasks: readonly TaskWithId<Work>[];
};
export type ScheduleOf<Work> = WithDates<Omit<ScheduleBody, 'id' | 'task' | 'workflow'>> & {
  readonly task?: Omit<ScheduledTask, 'run'> & Work;
  readonly workflow?: WorkflowOf<Work>;
};

/** Allows `run` in place of `command`, as in a file. Also applies to the parts of a service. */
export type WithRun<Fields> = Fields extends object
  ? {
      [Name in keyof Fields as Exclude<Name, 'command'>]: Name extends
        | 'beforeRollout'
        | 'healthCheck'
        ? WithRun<Fields[Name]>
        : Fields[Name];
    } & (Pick<Fields, keyof Fields & 'command'> | { readonly run: readonly string[] })
  : Fields;
export type ManifestOf<Work> = Omit<Manifest, 'services' | 'schedules'> & {
  /** @beta This is a preview, which is less proven than the rest of Quorate. */
  readonly services?: Readonly<Record<string, WithRun<ServiceDefinition>>>;
  readonly schedules?: Readonly<Record<string, ScheduleOf<Work>>>;
};

/** An input that can be undefined can be left out. */
export type HandlerArgs<Input, Options> = undefined extends Input
  ? [input?: Input, options?: Options]
  : [input: Input, options?: Options];

/** A filter whose `handler` is one of these names. */
export type ByHandler<Filter, Name extends string> = WithDates<Omit<Filter, 'handler'>> & {
  readonly handler?: Name;
};
