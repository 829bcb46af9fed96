/**
 * JavaScript ignores surplus arguments, so `cluster.pause('mail')` would pause the whole cluster,
 * and `deleteTask(id, { dryRun: true })` would delete the task. The calls that change something
 * therefore refuse an argument that they would not read. client.ts lists those calls.
 */
import { QuorateError } from '../protocol/errors.ts';
import { describeType } from './check-options.ts';

type Call = (...args: unknown[]) => Promise<unknown>;

/** The number of parameters of each method, which the compiler compares with its signature. */
type ParameterCounts<Api> = {
  readonly [Name in keyof Api]?: Api[Name] extends (...args: infer Args) => Promise<unknown>
    ? Required<Args>['length']
    : never;
};

/** What the caller has probably meant, for the calls that have a narrower sibling. */
const ADVICE: Readonly<Record<string, string>> = {
  'cluster.pause': 'To pause one queue, call queues.pause(name)',
  'cluster.resume': 'To resume one queue, call queues.resume(name)',
  'queues.pause': 'To pause one group, call queues.pauseGroup(name, group)',
  'queues.reset': 'To change the limits of one group, call queues.updateGroup',
};

/** Makes these methods of a class reject surplus arguments. `prefix` is for the error message. */
export function limitArguments<Api>(
  prefix: string,
  { prototype }: { readonly prototype: Api },
  counts: ParameterCounts<NoInfer<Api>>,
): void {
  const methods = prototype as Record<string, Call>;
  for (const [name, count] of Object.entries(counts) as [string, number][]) {
    const method = methods[name] as Call;
    // Libraries such as `async` pass a callback to any function that is not declared as async.
    methods[name] = async function (...given) {
      const args = omitMapArguments(given);
      const surplus = args.slice(count).find((value) => value != null && typeof value !== 'number');
      if (surplus === undefined) return method.apply(this, args);

      // The message does not quote the argument, because the argument could be a secret.
      const advice = ADVICE[prefix + name] ?? 'Remove that argument';
      const detail = `${prefix}${name}: got a surplus argument (${describeType(surplus)}), which would be ignored. Nothing was done. ${advice}`;
      throw new QuorateError('invalidRequest', detail);
    };
  }
}

/**
 * `ids.map(call)` passes an index and the array after each id, and `forEach` of a Set passes the id
 * again and the Set. Arguments that were bound to the call come before the id.
 */
function omitMapArguments(args: unknown[]): unknown[] {
  const [item, key, collection] = args.slice(-3);
  const isFromArray = Array.isArray(collection) && collection[key as number] === item;
  const isFromSet = collection instanceof Set && key === item;
  return isFromArray || isFromSet ? args.slice(0, -2) : args;
}
