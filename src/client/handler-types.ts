/* The types of requests. A client that knows the handlers accepts only their names and inputs. */

import type { TimeOption } from '../model/model.js';
import type { Handlers, InputOf, NameOf } from '../protocol/handlers.js';
import type { ScheduleBody, ScheduledTask } from '../protocol/schemas/schedules.js';
import type { TaskRequest } from '../protocol/schemas/tasks.js';
import type { WorkflowDefinition } from '../protocol/schemas/workflows.js';

export type AnyRun = TaskRequest['run'];
type HandlerRun<Name, Input> = {
  readonly type: 'handler';
  readonly name: Name;
} & (undefined extends Input ? { readonly input?: Input } : { readonly input: Input });
/** What a task can run: a program, a container, or one of these handlers with its input type. */
export type RunOf<HandlerMap extends Handlers> =
  | Exclude<AnyRun, { type: 'handler' }>
  | {
      [Name in NameOf<HandlerMap>]: HandlerRun<Name, InputOf<HandlerMap, Name>>;
    }[NameOf<HandlerMap>];

/** Allows a Date for each point in time. */
export type WithDates<Options> = {
  [Name in keyof Options]: Name extends TimeOption | 'at' | 'since' | 'until'
    ? Options[Name] | Date
    : Options[Name];
};

/** A task of which `run` has this type. */
export type RequestOf<Run> = WithDates<Omit<TaskRequest, 'run'>> & { readonly run: Run };
/** What `QuorateClient<HandlerMap>` submits. */
export type TypedTaskRequest<HandlerMap extends Handlers> = RequestOf<RunOf<HandlerMap>>;
/** A task with an id, so that a repeated submit is the same task. */
export type TaskWithId<Run = AnyRun> = RequestOf<Run> & { readonly id: string };
/** A workflow without its id. The ids of its tasks are their names. */
export type WorkflowOf<Run> = Omit<WorkflowDefinition, 'tasks'> & {
  readonly tasks: readonly TaskWithId<Run>[];
};
export type ScheduleOf<Run> = WithDates<Omit<ScheduleBody, 'id' | 'task' | 'workflow'>> & {
  readonly task?: Omit<ScheduledTask, 'run'> & { readonly run: Run };
  readonly workflow?: WorkflowOf<Run>;
};

/** An input that can be undefined can be left out. */
export type HandlerArgs<Input, Options> = undefined extends Input
  ? [input?: Input, options?: Options]
  : [input: Input, options?: Options];

/** A filter whose `handler` is one of these names. */
export type ByHandler<Filter, Name extends string> = WithDates<Omit<Filter, 'handler'>> & {
  readonly handler?: Name;
};
