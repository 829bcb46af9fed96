/** Builds the context that a handler gets as its second argument. */
import { EMPTY_MAP } from '../../../model/options/types.ts';
import { NO_HEADERS } from '../../../model/task.ts';
import { must } from '../../../model/util/invariant.ts';
import type { HandlerContext } from '../../../protocol/handlers.ts';
import { listVolumePaths } from '../../resources/attempt-resources.ts';
import type { Steps } from '../../steps/steps.ts';
import { type ResultReader, safeString } from '../executor.ts';
import { collectResults, requireKept, streamResults } from '../results.ts';
import { hasExactValues } from '../value-rule.ts';
import { ATTEMPT } from './current-attempt.ts';
import { DROPS_RESULT, NEXT_SETTLED, ON_SUSPENDED, type Suspendable } from './middleware.ts';
import type { HandlerRun } from './run.ts';

export interface OfRun {
  [ATTEMPT]: HandlerRun;
}

/** A context before its getters and its hidden properties have been added. */
type UnfinishedContext = Omit<HandlerContext, 'signal' | 'epoch'> & Partial<OfRun & Suspendable>;

/**
 * PERF: all contexts share these getters. V8 keeps the getter of an object literal in its old
 * generation, so a getter per context would keep each attempt and its input alive until the next
 * full garbage collection.
 */
const SIGNAL_PROPERTY = {
  enumerable: true,
  configurable: true,
  get(this: OfRun): AbortSignal {
    return this[ATTEMPT].readAttempt().getSignal();
  },
};
const EPOCH_PROPERTY = {
  enumerable: true,
  configurable: true,
  get(this: OfRun): number {
    return this[ATTEMPT].readAttempt().epoch;
  },
};

const noResults: HandlerContext['results'] = () => collectResults(undefined);

/** The plain values are the same in all attempts of the run (kept-runs.ts). */
export function createContext(run: HandlerRun): HandlerContext {
  const { assignment, resources, hooks, decode } = run.attempt;
  const { name } = assignment.run as { readonly name: string };
  const getSteps = (): Steps => run.callAttempt().getSteps();
  const read = hooks.readResults && toResultReader(run);

  const context: UnfinishedContext = {
    taskId: assignment.taskId,
    handler: name,
    queue: assignment.queue ?? name,
    group: assignment.group ?? '',
    priority: assignment.priority ?? 0,
    labels: assignment.labels ?? EMPTY_MAP,
    submittedAt: assignment.submittedAt ?? 0,
    scheduledAt: assignment.scheduledAt ?? null,
    headers: assignment.headers ?? NO_HEADERS,
    attempt: assignment.attempt,
    maxAttempts: assignment.maxAttempts,
    devices: resources.devices,
    secrets: resources.secrets,
    volumes: resources.volumes ? Object.fromEntries(listVolumePaths(resources.volumes)) : {},
    arrayIndex: assignment.arrayIndex ?? null,
    arraySize: assignment.arraySize ?? null,
    workflowId: assignment.workflowId ?? null,
    workflowMember: assignment.member ?? null,
    parameters: assignment.parameters ?? EMPTY_MAP,
    dependencyTraces: assignment.dependencyTraces ?? null,
    results: read === undefined ? noResults : () => getSteps().collectDependencies(read) as never,
    streamResults: (name) =>
      name === undefined ? streamResults(read, decode) : (getSteps().streamChildren(name) as never),
    step: (name, body, options) => run.callAttempt().step(name, body, options as never) as never,
    sleep: (name, duration) => getSteps().calls.sleep(name, duration) as never,
    waitForSignal: (name, options) => getSteps().calls.waitForSignal(name, options) as never,
    runChildren: (name, children, options) =>
      getSteps().calls.runChildren(name, children, options as never) as never,
    getFailedChildren: (name) => getSteps().calls.getFailedChildren(name) as never,
    continueAsNew: (input) => getSteps().continueAsNew(input),
    nonCancellable: (body) => getSteps().nonCancellable(body) as never,
    getCheckpoint: (name) => getSteps().getCheckpoint(name) as never,
    setCheckpoint: (name, value, options) => getSteps().setCheckpoint(name, value, options),
    emit: (chunk) => getSteps().emit(chunk),
    progress: (value, message) => run.callAttempt().progress(value, message),
    log: (text) => {
      const attempt = run.callAttempt();
      if (attempt.admitOutput())
        attempt.hooks.output.write('stdout', Buffer.from(`${safeString(text)}\n`));
    },
  };

  // PERF: computed keys in the literal would be added by slow calls into V8's runtime.
  context[ATTEMPT] = run;
  context[NEXT_SETTLED] = (listener, settled) => run.onNextSettled(listener, settled);
  context[DROPS_RESULT] = !hasExactValues(assignment);
  context[ON_SUSPENDED] = (listener, follower) => run.addMiddleware(listener, follower);

  Object.defineProperty(context, 'epoch', EPOCH_PROPERTY);
  return Object.defineProperty(context, 'signal', SIGNAL_PROPERTY) as never;
}

/** `inTurn` gives each page a fixed place among the answers of steps, so that replays agree. */
const toResultReader =
  (run: HandlerRun): ResultReader =>
  (cursor) => {
    const attempt = run.callAttempt();
    const read = must(attempt.hooks.readResults, 'a task keeps its dependencies');
    return attempt.getSteps().inTurn(read(cursor).then(requireKept));
  };
