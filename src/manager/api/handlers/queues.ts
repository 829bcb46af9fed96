import { listQueueNames } from '../../../cluster/queries/queues.js';
import type { Command } from '../../../model/command.js';
import type { TaskId } from '../../../model/ids.js';
import type { DefaultableOption, QueuePatch } from '../../../model/queue.js';
import { MAX_DURATIONS, toMilliseconds } from '../../../protocol/durations.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { QueueOptions } from '../../../protocol/schemas/queues.js';
import type { TaskRequest } from '../../../protocol/schemas/tasks.js';
import type { Replica } from '../../replica/replica.js';
import { type ApiHandlers, type CallContext, implement } from '../api.js';
import { formatCursor, invalidCursor, parseCursor } from './cursors.js';
import type { HandlersOptions } from './options.js';
import { proposeOrThrow } from './outcomes.js';
import { DEFAULT_PAGE_SIZE, requireLeadership } from './reads.js';
import { toTaskSpec } from './submit.js';
import { validateTaskOptions } from './task-options.js';
import { inScope } from '../../../model/scope.js';
import { requireQueueInScope } from '../access/roles.js';

const CURSOR_PREFIX = 'q:';
const COMMAND_BYTES = 1024;

export function queueHandlers({ replica }: HandlersOptions) {
  const getView = (name: string) => requireLeadership(replica).describeQueue(name);
  const change = async (command: Command & { readonly name: string }, { caller }: CallContext) => {
    // Taken first, so that a committed change never fails for a lost leadership.
    const leadership = requireLeadership(replica);
    await proposeOrThrow(replica, command, caller, COMMAND_BYTES);
    return leadership.describeQueue(command.name);
  };
  const upsert =
    (merge: boolean): ApiHandlers['upsertQueue'] =>
    async ({ params: { id: name }, body }, context) =>
      change({ type: 'upsertQueue', name, settings: toPatch(replica, body), merge }, context);
  return implement({
    listQueues: async ({ query }, { caller }) => {
      await replica.read();
      const position = parseCursor(replica, query.cursor) ?? CURSOR_PREFIX;
      if (!position.startsWith(CURSOR_PREFIX)) throw invalidCursor(position);
      const after = position.slice(CURSOR_PREFIX.length);
      const names = listQueueNames(replica.state).filter(
        (name) => name > after && inScope(caller?.queues, name),
      );
      const page = names.slice(0, query.limit ?? DEFAULT_PAGE_SIZE);
      const next = page.length < names.length ? CURSOR_PREFIX + page.at(-1) : null;
      return {
        queues: page.map(getView),
        cursor: formatCursor(replica, next),
        revision: replica.state.revision,
      };
    },
    getQueue: async ({ params }, { caller }) => {
      requireQueueInScope(caller, params.id);
      await replica.read();
      return getView(params.id);
    },
    upsertQueue: upsert(false),
    updateQueue: upsert(true),
    resetQueue: ({ params }, context) => change({ type: 'resetQueue', name: params.id }, context),
  });
}

/** Converts durations, and checks what the schema cannot. Throws QuorateError invalidRequest. */
export function toPatch(replica: Replica, options: QueueOptions): QueuePatch {
  const { perGroup, retention, defaults } = options;
  return {
    ...parseLimits(options, ''),
    ...(perGroup && { perGroup: parseLimits(perGroup, 'perGroup.') }),
    ...(retention && {
      retention: mapGiven(retention, (name, value) =>
        parseDuration(`retention.${name}`, value, 0, MAX_DURATIONS.retention),
      ),
    }),
    ...(defaults && {
      defaults: mapGiven<DefaultableOption, unknown>(defaults, (name, value) =>
        parseDefault(replica, name, value),
      ),
    }),
  } as QueuePatch;
}

/** Maps the fields that are not null. */
const mapGiven = <Name extends string, Value>(
  fields: { readonly [Key in Name]?: Value | null },
  parse: (name: Name, value: Value) => unknown,
): object =>
  Object.fromEntries(
    Object.entries(fields).map(([name, value]) => [
      name,
      value === null ? null : parse(name as Name, value as Value),
    ]),
  );

function parseLimits(limits: Pick<QueueOptions, 'rateLimit'>, path: string): object {
  if (limits.rateLimit == null) return limits;
  const { max, burst = max } = limits.rateLimit;
  const per = parseDuration(
    `${path}rateLimit.per`,
    limits.rateLimit.per,
    1,
    MAX_DURATIONS['rateLimit.per'],
  );
  return { ...limits, rateLimit: { max, per, burst } };
}

function parseDuration(field: string, value: number | string, minMs: number, max: string): number {
  const ms = toMilliseconds(value);
  if (ms >= minMs && ms <= toMilliseconds(max)) return ms;
  throw new QuorateError(
    'invalidRequest',
    `${field} is ${JSON.stringify(value)}: give milliseconds, or a text like 90s, 10m or 1h30m, from ${minMs}ms to ${max}`,
  );
}

/** A default is checked and stored like the option of a task. */
function parseDefault(replica: Replica, name: DefaultableOption, value: unknown): unknown {
  const request: TaskRequest = { run: { type: 'handler', name: '' }, [name]: value };
  const error = validateTaskOptions(request);
  if (error !== null) throw new QuorateError('invalidRequest', `defaults.${error}`);
  return toTaskSpec(replica, request, '' as TaskId, null)[name];
}
