/**
 * The types of handlers, for the workers that run them and the clients that call them. A handler is
 * a function of the user's that a worker runs as a task. This file has the context that a handler
 * gets, the types of its input and result, and the check of its input against a schema.
 */

import type { TaskState, TimeOption } from '../model/task.ts';
import type { TemporalTime } from '../model/temporal.ts';
import type { Duration } from '../model/text/durations.ts';
import { shareAcrossCopies } from '../model/util/instanceof.ts';
import type { TaskRequest } from './schemas/task-requests.ts';

/** How a dependency has ended. */
export interface DependencyResult<Value = unknown> {
  /** The id of the task. */
  readonly id: string;
  /** The state of the task. It is an unfinished state if the task is being retried. */
  readonly state: TaskState;
  /** What its handler returned, as JSON in which a `Date` stays a `Date`; null unless it succeeded. */
  readonly value: Value;
  /** The exit code of its program or container, or null if there is none. */
  readonly exitCode: number | null;
  /** The last 64 KiB of its output. */
  readonly output: string;
  /** Why it failed or was cancelled, or null. */
  readonly error: string | null;
}

/** The argument of a step's body. */
export interface StepContext {
  /**
   * A key for systems that drop repeated requests. The key is the same each time the body runs,
   * until the task starts afresh. To submit a task only once from a step, give that task the id
   * `toTaskId(idempotencyKey)`.
   */
  readonly idempotencyKey: string;
  /** 1 for the first try of this step. A try whose worker was lost does not count. */
  readonly attempt: number;
  /**
   * The handler's `signal`, except that a cancel does not abort it if the step is `irreversible` or
   * inside `nonCancellable`.
   */
  readonly signal: AbortSignal;
  /**
   * Adds a chunk to the task's stream, which `client.stream(id)` reads. A chunk is any JSON value
   * of at most 1 MiB. The call returns at once, and all chunks are stored before the step's value.
   * If the step runs again, the chunks of the new try replace those of this try, unless a
   * checkpoint has kept them. Calls after the
   * end of the try are ignored.
   * @throws NonRetryableError with the code `invalidChunk` if the chunk is not JSON, is too large
   * or contains a secret; `checkpointsTooLarge` if the task's history has reached its limit of 16
   * MiB.
   */
  readonly emit: (chunk: unknown) => void;
}

/**
 * The second argument of an `undo`, which runs as a step with an `idempotencyKey` of its own.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface UndoContext extends StepContext {
  /** The `idempotencyKey` of the step that is undone. It can find an effect whose value is unknown. */
  readonly stepIdempotencyKey: string;
}

/** How a step is retried and undone. The defaults for its retries are the options of its task. */
export interface StepOptions<Value = unknown> {
  /**
   * Reverses the step, if the task fails for good, is cancelled or misses its deadline after the step
   * has begun. The undos of a task run one at a time, and the last comes first. Each gets 20 tries
   * within an hour, unless it throws a NonRetryableError. It must not call steps or waits.
   *
   * `value` is the step's value. It is `undefined` if the step has failed or was interrupted, in
   * which case the step may or may not have had its effect. It is `null` if the step has returned
   * nothing.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly undo?: (value: Value | undefined, context: UndoContext) => unknown;
  /**
   * Makes the step a point of no return, also known as a pivot. Once the step has succeeded, nothing
   * that the task has begun so far will be undone. A cancel or a deadline does not abort the step's
   * `signal`. If the step fails or has not begun, the task is undone as usual.
   *
   * The step waits for the task's other steps, and does not start if the handler has
   * thrown by then, or has returned after the failure of any step. It cannot see a step that is
   * still queued behind a limiter. Beside running children, it fails the task with `invalidStep`.
   * Once it has begun, it holds back only children and the steps that have an `undo` or this option.
   *
   * A step that fails may still have had its effect. So if other steps have an `undo`, this step
   * needs one too. That `undo` runs first, and can throw to prevent the others, or can be empty. It
   * also runs before the next irreversible step. If it then takes over five seconds, that next step
   * throws a `SuspendedError` to release its locks, and begins when the task continues.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly irreversible?: boolean;
  /**
   * Says that a deploy has inserted this step before steps that tasks have finished. Without this
   * option, the step could be a finished step with a new name, so those tasks wait for a deploy with
   * the alert `stepMismatch`. Remove the option when the older tasks have ended, because it would
   * also let the step run again after a rename.
   */
  readonly added?: boolean;
  /**
   * How many tries may fail or time out before the handler gets the error. With 1, a try that was
   * interrupted is not repeated either, and the step throws an error with the code
   * `stepInterrupted`.
   */
  readonly maxAttempts?: number;
  /** The waits between its tries: `delay`, `maxDelay` and `jitter`, as for a task. */
  readonly backoff?: NonNullable<TaskRequest['backoff']>;
}

/** The options of `setCheckpoint`. */
export interface CheckpointOptions {
  /**
   * Says what a retry does with the chunks that this step or handler has emitted so far. With true,
   * those chunks stay, because the retry continues after them. With false, the retry withdraws
   * them. If you emit both before and after a checkpoint without this option, the task fails with
   * `invalidStep`.
   */
  readonly keepChunks?: boolean;
}

/** A class of errors. Stored errors refer to it by its name. */
export type ErrorClass = abstract new (...args: never[]) => Error;

/** A child for `runChildren`: a handler, its input, and the options of a task. */
export type ChildTask = { readonly name: string; readonly input?: unknown } & {
  [Name in keyof ChildOptions]:
    | ChildOptions[Name]
    | (Name extends TimeOption ? DateLike | TemporalTime : never);
};
type ChildOptions = Omit<TaskRequest, 'id' | 'run' | 'dependsOn' | 'array' | 'failFast'>;

/**
 * The options of `runChildren`.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface ChildrenOptions<Value = unknown> {
  /**
   * Like the `undo` of a step. It runs when all children have ended, and gets every child that has
   * started, except for those that have undone their own steps or still owe that.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly undo?: (started: StartedChild<Value>[], context: UndoContext) => unknown;
}

/**
 * A child whose work the `undo` of `runChildren` must reverse.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface StartedChild<Value = unknown> {
  /** Its position in the list that `runChildren` got. */
  readonly index: number;
  /** The id of its task. */
  readonly id: string;
  /** What its handler has returned, or `undefined` if the child has failed or was cancelled. */
  readonly value: Value | undefined;
}

/** A child that has failed or was cancelled. */
export interface FailedChild {
  /** Its position in the list that `runChildren` got. */
  readonly index: number;
  /** The id of its task. */
  readonly id: string;
  /**
   * A copy of its error, with about 2 KiB of the fields that are plain data, but without a stack.
   */
  readonly error: Error & { readonly [field: string]: unknown };
}

/** The second argument of a handler: a read-only object, which can be spread. */
export interface HandlerContext {
  /** The id of the task. It is the same in all attempts, so it can serve as an idempotency key. */
  readonly taskId: string;
  /** The name of the handler. */
  readonly handler: string;
  /** The name of the task's queue. */
  readonly queue: string;
  /** The `group` that the task was submitted with, or an empty string. */
  readonly group: string;
  /** The task's `priority` when this attempt was assigned. */
  readonly priority: number;
  /** The `labels` of the task. */
  readonly labels: { readonly [name: string]: string };
  /** When the task was submitted, in milliseconds since 1970. A retry does not change it. */
  readonly submittedAt: number;
  /**
   * The due time of a schedule's run, in milliseconds since 1970. The members of a scheduled workflow
   * and the copies of a run have it too. Null for a run that was started by hand, and for other tasks.
   */
  readonly scheduledAt: number | null;
  /** The `headers` that the task was submitted with. */
  readonly headers: { readonly [name: string]: string };
  /**
   * The fencing token of this attempt: a number that grows with each assignment in the cluster.
   * Pass it to systems that must reject writes from older attempts. A long handler wakes faster if
   * it reads `epoch` only inside its steps.
   */
  readonly epoch: number;
  /** 1 for the first try. */
  readonly attempt: number;
  /** How many attempts may fail or time out before the task has failed. */
  readonly maxAttempts: number;
  /**
   * Aborted when the attempt must stop, with a StoppedError as the reason. The task keeps its slots
   * and its unique key until the handler returns. If the handler is still running after
   * `stopTimeout`, the task is shown as stuck. A long handler wakes faster if it leaves this signal
   * alone, and uses the `signal` that each step gets.
   */
  readonly signal: AbortSignal;
  /** The ids of the task's devices, by kind. No other attempt uses them until this attempt ends. */
  readonly devices: { readonly [kind: string]: readonly string[] };
  /** The secrets of the task, by name. */
  readonly secrets: { readonly [name: string]: string };
  /** The directories of the task's volumes, by name. */
  readonly volumes: { readonly [name: string]: string };
  /** The task's index, if the task is an element of an array. Otherwise null. */
  readonly arrayIndex: number | null;
  /** The number of elements in the task's array, or null if the task is not in an array. */
  readonly arraySize: number | null;
  /** The id of the workflow that the task, or the task's array, belongs to. Otherwise null. */
  readonly workflowId: string | null;
  /** The name of the task, or of its array, within that workflow. Null outside a workflow. */
  readonly workflowMember: string | null;
  /** The parameters of the task's workflow, and the task's values from the matrix of its array. */
  readonly parameters: { readonly [name: string]: string };
  /**
   * The traces of the task's dependencies, which you can link to a span. Null unless the task has
   * dependencies and a `traceparent` header.
   */
  readonly dependencyTraces: DependencyTraces | null;
  /**
   * Fetches the results of the task's dependencies, in the order of `dependsOn`. If a dependency is
   * a workflow or array, you get the results of its tasks. The call waits while the cluster has no
   * leader, and rejects if the attempt is stopped. It rejects with the code `resultPurged` if a
   * result had been purged before this task was submitted. If the results that the handler collects
   * exceed 32 MiB, the task fails with `resultsTooLarge`.
   */
  readonly results: <Value = unknown>() => Promise<DependencyResult<Value>[]>;
  /**
   * Like `results`, but for use with `for await`. Only one page is in memory at a time, so the size
   * has no limit. With the name of a `runChildren` that has returned, you get the results of those
   * children. A child that has not succeeded has the state `failed`, and `getFailedChildren` has its
   * error.
   */
  readonly streamResults: <Value = unknown>(
    name?: string,
  ) => AsyncIterable<DependencyResult<Value>>;
  /**
   * Runs `body` as a durable step and stores its value. Later attempts get the stored value without
   * running `body` again.
   *
   * The body runs at least once. If it throws, it is retried, and the handler gets a copy of the
   * error only when no tries are left. Each step, sleep and call of `runChildren` needs a unique
   * name. Throws a SuspendedError if the task is suspended before the step ends.
   */
  readonly step: <Value>(
    name: string,
    body: (context: StepContext) => Value,
    options?: StepOptions<NoInfer<AsUndone<AsStored<Awaited<Value>>>>>,
  ) => Promise<AsStored<Awaited<Value>>>;
  /**
   * Waits for a duration such as `'3d'`, or a number of milliseconds. A waiting task does not
   * occupy a slot, unless one of its steps is running.
   */
  readonly sleep: (name: string, duration: Duration) => Promise<void>;
  /**
   * Waits for the oldest unused signal with this name, and returns the signal's value. After
   * `timeout`, it throws an error with the code `signalTimeout`.
   *
   * If an earlier wait for the same name is still open, the task fails with `duplicateWait`, unless
   * both waits begin together or you mark this wait as `concurrent`.
   */
  readonly waitForSignal: <Value = unknown>(
    name: string,
    options?: { readonly timeout?: Duration; readonly concurrent?: boolean },
  ) => Promise<Value>;
  /**
   * Starts child tasks, waits until all of them have ended, and returns their values in order.
   * Throws an error with the code `childFailed` if a child was cancelled, or if a child failed that
   * does not have `allowFailure`. If the results that the handler collects exceed 32 MiB, the task
   * fails with `resultsTooLarge`. With `results: false`, the call returns nothing and its `undo` gets
   * no values, but you can read the results with `streamResults(name)`.
   */
  readonly runChildren: <Value = unknown, HasResults extends boolean = true>(
    name: string,
    children: readonly ChildTask[],
    options?: ChildrenOptions<Value> & { readonly results?: HasResults },
  ) => Promise<HasResults extends false ? undefined : Value[]>;
  /**
   * Returns the children that did not succeed, with their errors. This includes children with
   * `allowFailure`. Call it once, after `runChildren` with this name has returned or thrown. The
   * call counts as a step.
   */
  readonly getFailedChildren: (name: string) => Promise<FailedChild[]>;
  /**
   * Ends this call of the handler, discards the task's steps and checkpoints, and calls it again with
   * `input`. The task keeps its id and its unused signals. The call never resolves. After a cancel,
   * it throws a StoppedError. The discarded steps will not be undone.
   */
  readonly continueAsNew: (input: unknown) => Promise<never>;
  /**
   * Calls `body`, and protects the steps, waits and children inside it from a cancel, unless the
   * cancel is forced. Outside of `body`, they throw a StoppedError after a cancel. Use this for steps
   * that must not be separated. To reverse a step, give the step an `undo` instead.
   */
  readonly nonCancellable: <Value>(body: () => Value) => Promise<Awaited<Value>>;
  /**
   * Returns the value that `setCheckpoint` stored most recently, in any attempt, or undefined. When
   * a handler with steps is replayed, a call between its steps gets the same answer as the first
   * time, unless a loop has advanced the checkpoint.
   */
  readonly getCheckpoint: <Value = unknown>(name: string) => Value | undefined;
  /**
   * Stores a JSON value or bytes with the task. If a later attempt has already begun, the call
   * never resolves.
   */
  readonly setCheckpoint: (
    name: string,
    value: unknown,
    options?: CheckpointOptions,
  ) => Promise<void>;
  /**
   * Adds a chunk to the task's stream, which `client.stream(id)` reads. A chunk is any JSON value
   * of at most 1 MiB, and readers get it with `step: '(handler)'`. The call returns at once, and all
   * chunks are stored before the task's result. A new attempt withdraws the chunks of this attempt,
   * unless a checkpoint has kept them. Calls after the handler has ended are ignored.
   *
   * A handler with steps, waits or children must use the `emit` that the body of each step gets.
   * @throws NonRetryableError with the code `invalidChunk` if the chunk is not JSON, is too large
   * or contains a secret; `checkpointsTooLarge` if the task's history has reached its limit of 16
   * MiB; `invalidStep` if the handler has steps, waits or children.
   */
  readonly emit: (chunk: unknown) => void;
  /**
   * Reports the task's progress, with a short message. A number from 0 to 1 is stored as the
   * progress's `fraction`. Any other JSON value of at most 16 KiB is stored as its `data`. Throws a
   * NonRetryableError with the code `invalidProgress` if the value is larger, is not JSON, or
   * contains a secret.
   */
  readonly progress: (
    value: number | string | boolean | object | null,
    message?: string | null,
  ) => void;
  /**
   * Writes a line to the log of this attempt. `quorate logs -f ID` shows it at once, and the last
   * 64 KiB stay with the result.
   */
  readonly log: (text: string) => void;
}

/** A schema of any library that implements https://standardschema.dev, such as zod or valibot. */
export interface StandardSchema<Input = unknown, Output = Input> {
  /** The property that the standard defines. Quorate calls its `validate`. */
  readonly '~standard': {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => StandardResult<Output> | Promise<StandardResult<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}
type StandardResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | {
      readonly issues: readonly {
        readonly message: string;
        readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
      }[];
    };

// biome-ignore lint/suspicious/noExplicitAny: a schema of any input and output
export type AnySchema = StandardSchema<any, any>;
type TypesOf<Schema extends AnySchema> = NonNullable<Schema['~standard']['types']>;
/** The type of an input after the schema has parsed it. */
export type OutputOf<Schema> = Schema extends AnySchema
  ? TypesOf<Schema>['output']
  : Parameters<Handler>[0];

/** A handler without a schema must check its input itself, because any client can send any JSON. */
// biome-ignore lint/suspicious/noExplicitAny: the type of the input is the handler's own
export type Handler = (input: any, context: HandlerContext) => unknown;
/** A handler with options: a schema with which the worker checks its input, or a limit. */
export interface CheckedHandler<Schema extends AnySchema = AnySchema> {
  /**
   * A schema that checks and parses the input before `run` is called. If the schema rejects the
   * input, the attempt fails with an InvalidInputError.
   */
  readonly input?: Schema;
  /** The most attempts of this handler that one worker runs at once. Default: its slots. */
  readonly concurrency?: number;
  /**
   * Your own error classes. A handler gets a copy of a step's error, and `instanceof` works on that
   * copy for these classes and for the built-in classes. With any other class of the error,
   * `instanceof` fails the task.
   */
  readonly errors?: readonly ErrorClass[];
  /** The handler. It gets the parsed input; what it returns is stored as JSON, at most 1 MiB. */
  readonly run: (input: OutputOf<Schema>, context: HandlerContext) => unknown;
}
/** The handlers of a worker, by the name that tasks give in `run.name`. */
export type Handlers = { readonly [name: string]: Handler | CheckedHandler };

export type NameOf<HandlerMap extends Handlers> = Extract<keyof HandlerMap, string>;
/** The type of the input that a client sends to this handler. */
export type InputOf<HandlerMap extends Handlers, Name extends keyof HandlerMap> = BytesOrJson<
  HandlerInput<HandlerMap[Name]>
>;
type BytesOrJson<Value> =
  (Value extends Uint8Array ? Uint8Array : WithJsonParts<Value>) | UncheckedUnion<Value>;
/** No value has this type. Its name appears in the compiler's message. */
interface InputMustBeJson {
  readonly 'use a string, number, array or plain object': never;
}

/** The types that JSON would change or lose. */
type NotJson = bigint | Unserializable | Opaque | ArrayBufferView | { toJSON(): unknown };

/** Makes it a compile error to pass a Date or a Map in an input, at any depth. */
type OnlyJson<Value> = WithJsonParts<Value> | UncheckedUnion<Value>;

/** `Item[] extends Value` tells an array from a tuple. */
type WithJsonParts<Value> = unknown extends Value
  ? Value
  : Value extends string | number | boolean | null | Nothing
    ? Value
    : Value extends NotJson
      ? InputMustBeJson
      : Value extends readonly (infer Item)[]
        ? Item[] extends Value
          ? readonly OnlyJson<Item>[]
          : { [At in keyof Value]: OnlyJson<Value[At]> }
        : { [Key in keyof Value]: OnlyJson<Value[Key]> };

/**
 * A value of a union such as `string | Uint8Array` may well be JSON, so only the check at run time
 * can refuse it. The messages of the `ai` package have such types. `Date | null` does not count as
 * such a union, because it would fail whenever it has a value.
 */
type UncheckedUnion<Value, Present = Exclude<Value, null | Nothing>> = [Present] extends [NotJson]
  ? never
  : OnlyIfUnion<Present>;
type OnlyIfUnion<Member, Union = Member> = Member extends unknown
  ? [Union] extends [Member]
    ? never
    : Union
  : never;

/** The input of a handler's schema if it has a schema, and otherwise its first parameter. */
type HandlerInput<Entry> = Entry extends { readonly input: infer Schema extends AnySchema }
  ? TypesOf<Schema>['input']
  : Entry extends (input: infer Input, context: HandlerContext) => unknown
    ? Input
    : Entry extends { readonly run: infer Run }
      ? HandlerInput<Run>
      : never;

/** The type of the result that a client gets from this handler. */
export type ResultOf<HandlerMap extends Handlers, Name extends keyof HandlerMap> = HandlerResult<
  HandlerMap[Name]
>;
type HandlerResult<Entry> = Entry extends { readonly run: (...args: never[]) => infer Result }
  ? AsReceived<Awaited<Result>>
  : Entry extends (...args: never[]) => infer Result
    ? AsReceived<Awaited<Result>>
    : never;

/**
 * The type in which a returned value reaches its reader. Bytes arrive as a Buffer.
 * `0 extends 1 & Value` is true only for `any`, which stays as it is.
 */
type AsReceived<Value> = 0 extends 1 & Value
  ? Value
  : Value extends Uint8Array
    ? Buffer
    : AsJson<Value>;

// biome-ignore lint/suspicious/noConfusingVoidType: a handler that returns nothing has this type
type Nothing = undefined | void;
/** JSON would write these types as `{}`, so a result that contains one makes the task fail. */
type Opaque = ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | RegExp | ArrayBuffer;
type Unserializable = ((...args: never[]) => unknown) | symbol;

/**
 * The type of a value after a JSON round trip: a Date is a string, and undefined is null. The cases
 * are, in order: `any`, `unknown`, primitives, what JSON cannot write, objects with `toJSON`,
 * objects that become `{}`, typed arrays, arrays, and other objects, which lose their functions and
 * symbols.
 */
export type AsJson<Value> = 0 extends 1 & Value
  ? Value
  : unknown extends Value
    ? unknown
    : Value extends string | number | boolean | bigint | null
      ? Value
      : Value extends Nothing | Unserializable
        ? null
        : Value extends { toJSON(): infer Written }
          ? AsJson<Written>
          : Value extends Opaque
            ? Record<string, never>
            : Value extends ArrayBufferView & ArrayLike<infer Item>
              ? Item[]
              : Value extends readonly unknown[]
                ? ArrayAsJson<Value>
                : Value extends object
                  ? {
                      [Key in keyof Value as Value[Key] extends Unserializable ? never : Key]:
                        | AsJson<Exclude<Value[Key], undefined>>
                        | Extract<Value[Key], undefined>;
                    }
                  : never;

/**
 * The compiler expands a mapped array type at once, which never ends for a recursive type such as
 * `type Json = string | Json[]`. It expands `Item[]` only on demand, so only tuples are mapped.
 */
type ArrayAsJson<List extends readonly unknown[]> =
  IsTuple<List> extends true
    ? { [At in keyof List]: AsJson<List[At]> }
    : List extends unknown[]
      ? AsJson<List[number]>[]
      : readonly AsJson<List[number]>[];
/** A tuple has a first element, a last element or a fixed length. */
type IsTuple<List extends readonly unknown[]> = '0' extends keyof List
  ? true
  : List extends readonly [] | readonly [...unknown[], unknown]
    ? true
    : false;

/** A date, by its shape, because the house rules keep its class out of this folder. */
interface DateLike {
  getTime(): number;
  setUTCMilliseconds(ms: number): number;
}
/** A value of Temporal, by its tag, because an application's compiler may not know Temporal. */
interface TemporalLike {
  readonly [Symbol.toStringTag]: `Temporal.${string}`;
}
/** The classes whose instances a step can return as they are. */
type BuiltIn = DateLike | TemporalLike | URL | RegExp | Error | ArrayBuffer | ArrayBufferView;

/** What a step keeps of an instance such as an ObjectId, whose `toJSON` returns no object. */
interface StoredScalar<Written> {
  toJSON(): Written;
  toString(): string;
}

/**
 * The type in which a handler gets the value of a step. Built-in values stay as they are. Any other
 * object keeps its fields, or those of its `toJSON`, and loses its methods.
 */
type AsStored<Value> = 0 extends 1 & Value
  ? Value
  : unknown extends Value
    ? unknown
    : Value extends string | number | boolean | bigint | null | Nothing | BuiltIn
      ? Value
      : Value extends Unserializable
        ? never
        : Value extends ReadonlyMap<infer Key, infer Item>
          ? Map<AsStored<Key>, AsStored<Item>>
          : Value extends ReadonlySet<infer Item>
            ? Set<AsStored<Item>>
            : Value extends { toJSON(): infer Written }
              ? WrittenAsStored<Written>
              : Value extends readonly unknown[]
                ? ArrayAsStored<Value>
                : {
                    [Key in keyof Value as Value[Key] extends Unserializable
                      ? never
                      : Key]: AsStored<Value[Key]>;
                  };
type WrittenAsStored<Written> = 0 extends 1 & Written
  ? Written
  : [Written] extends [string | number | boolean | null]
    ? StoredScalar<Written>
    : AsStored<Written>;
/** See ArrayAsJson. */
type ArrayAsStored<List extends readonly unknown[]> =
  IsTuple<List> extends true
    ? { [At in keyof List]: AsStored<List[At]> }
    : List extends unknown[]
      ? AsStored<List[number]>[]
      : readonly AsStored<List[number]>[];
/** An `undo` gets null for an empty value, because `undefined` means that the step has failed. */
type AsUndone<Value> = Value extends Nothing ? null : Value;

/** A handler's schema rejected an input. The task fails unless another worker accepts it. */
export class InvalidInputError extends Error {
  /** A stable code, which is also the `code` of the TaskFailedError. */
  readonly code = 'invalidInput';
  /** The same input would be rejected again, so the attempt is not repeated. */
  readonly nonRetryable = true;
  /** `message` names the handler, and the fields that are not valid. */
  constructor(message: string) {
    super(message);
    this.name = 'InvalidInputError';
    // The stack would only show where the schema was called.
    this.stack = `${this.name}: ${message}`;
  }
}
shareAcrossCopies(InvalidInputError, 'InvalidInputError');

/**
 * Parses the input with the schema, and calls `next` with the result. Returns a promise if the
 * schema is asynchronous. If the input is invalid, this throws or rejects with an
 * InvalidInputError. That error is added to `schemaErrors`, so that the caller can tell it from an
 * error of the same class that `next` throws.
 */
export function withInput(
  name: string,
  schema: AnySchema,
  input: unknown,
  next: (checked: unknown) => unknown,
  schemaErrors?: WeakSet<object>,
): unknown {
  const result = schema['~standard'].validate(input);
  return 'then' in result
    ? result.then((resolved) => next(unwrapResult(name, resolved, schemaErrors)))
    : next(unwrapResult(name, result, schemaErrors));
}

const MAX_SHOWN_ISSUES = 5;

function unwrapResult(
  name: string,
  result: StandardResult<unknown>,
  schemaErrors?: WeakSet<object>,
): unknown {
  if (result.issues === undefined) return result.value;

  const { issues } = result;
  const shown = issues.slice(0, MAX_SHOWN_ISSUES).map(({ message, path = [] }) => {
    const keys = path.map((part) => String(typeof part === 'object' ? part.key : part));
    return keys.length === 0 ? message : `${keys.join('.')}: ${message}`;
  });
  const more =
    issues.length > MAX_SHOWN_ISSUES ? `, and ${issues.length - MAX_SHOWN_ISSUES} more` : '';

  const error = new InvalidInputError(
    `the input of '${name}' is not valid: ${shown.join('; ')}${more}`,
  );
  schemaErrors?.add(error);
  throw error;
}

/** The traces of the tasks that a task depends on. */
export interface DependencyTraces {
  /** The number of dependencies. A workflow or array counts as one. */
  readonly count: number;
  /** The `traceparent` headers (W3C Trace Context) of the first 32, unless they were purged. */
  readonly traceparents: readonly string[];
}
