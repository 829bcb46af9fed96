/** The settings of a queue, with one row for each setting (README.md). */
import { formatExactDuration } from '../text/durations.ts';
import {
  defaultsOf,
  having,
  type InputOf,
  mapRows,
  option,
  type Row,
  type Rows,
  storeOptions,
  type TimeFormatter,
  type Values,
  type ValueType,
} from './option.ts';
import { TASK_ROWS } from './task.ts';
import {
  boolean,
  duration,
  gracePeriod,
  id,
  integer,
  type MapOf,
  map,
  nullable,
  number,
  object,
  viewSchemaOf,
} from './types.ts';

/** Changes to some of these settings. null restores a default. */
export type Patch<Table extends Rows> = {
  -readonly [Name in keyof Table]?: InputOf<Table[Name]> | null;
};

/** The same rows, which also accept null. */
const toNullableRows = (rows: Rows): Rows => mapRows(rows, (row) => ({ ...row, ...nullable(row) }));

/**
 * A group of settings that a request can change field by field. Only the given fields are
 * converted. A null is passed on unchanged, because the command that merges the changes uses null
 * to restore a default. `unset` is the value of the section before any change.
 */
function section<Fields extends Rows, Stored extends object>(
  fields: Fields,
  unset: Stored,
  details: Pick<Row, 'description' | 'flag' | 'syntax'>,
): Row<Patch<Fields>, Stored, Stored, never> {
  const changes = toNullableRows(fields);
  return {
    ...(object(changes) as Pick<Row, 'schema' | 'check' | 'format'>),
    viewSchema: {
      type: 'object',
      required: Object.keys(unset),
      properties: mapRows(fields, viewSchemaOf),
    },
    toStored: (value, parseTime) => storeOptions({} as Stored, changes, value, parseTime),
    fields,
    default: unset,
    traits: [],
    ...details,
  };
}

const COUNT = integer(1, 1_000_000);

const RATE = object({
  max: option(COUNT, { description: 'How many tasks may start in each period' }),
  per: option(duration({ min: '1ms', max: '31d' }), { description: 'The length of the period' }),
  burst: option(nullable(COUNT), {
    default: null,
    description:
      'How many tasks may start at once, ahead of the steady rate. Without a burst, no period has more than max starts, and the starts are spread over the period or over one minute, whichever is shorter',
  }),
});

function formatRate({ max, per, burst }: Values<typeof RATE.fields>): string {
  const rate = `${max} per ${formatExactDuration(per)}`;
  return burst === null ? rate : `${rate}, burst ${burst}`;
}

/** The rows that both queues and groups have. `whose` is inserted into their descriptions. */
const limits = (whose: string) => ({
  concurrency: option(COUNT, {
    default: null,
    description: `How many attempts of ${whose} may run at the same time, in the whole cluster`,
  }),
  rateLimit: option(
    { ...RATE, format: formatRate },
    {
      default: null,
      description: `How many attempts of ${whose} may start in a period`,
      syntax: 'rate',
    },
  ),
});
const GROUP_ROWS = limits('each group');

/** `groupLimits` is limited, because each change of a queue's record rewrites all the entries. */
export const MAX_GROUP_LIMITS = 256;

type GroupLimits = Values<typeof GROUP_ROWS>;

function formatGroupLimits(groups: MapOf<GroupLimits>, formatTime: TimeFormatter): string {
  const { format } = object(GROUP_ROWS);
  return Object.entries(groups)
    .map(([name, groupLimits]) => `${JSON.stringify(name)}: ${format(groupLimits, formatTime)}`)
    .join('; ');
}

const GROUP_NAME_PATTERN = '^[\\s\\S]{1,128}$';
const GROUP_PATCH = section(GROUP_ROWS, defaultsOf(GROUP_ROWS), { description: 'One group' });
/** The limits of particular groups. Setting a group's entry to null removes that entry. */
const GROUP_LIMITS = {
  ...map(GROUP_NAME_PATTERN, nullable(GROUP_PATCH), MAX_GROUP_LIMITS),
  syntax: 'json',
  format: formatGroupLimits,
} as ValueType<MapOf<Patch<typeof GROUP_ROWS> | null>, MapOf<GroupLimits>>;

const retention = (outcome: string) =>
  option(gracePeriod('36500d'), {
    default: null,
    description: `How long ${outcome} tasks are kept`,
    defaultText:
      outcome === 'failed'
        ? "the managers' retention if they set one, or else no limit"
        : "the managers' retention",
  });
const RETENTION_ROWS = {
  succeeded: retention('succeeded'),
  failed: retention('failed'),
  cancelled: retention('cancelled'),
};

export const DEFAULTABLE_ROWS = having(TASK_ROWS, 'queueDefault');

export const QUEUE_ROWS = {
  ...limits('the queue'),
  limitedBy: option(id, {
    default: null,
    description:
      'Another queue whose concurrency, rate limit, pause and postponement also apply to this queue, as do the limits and pauses of its groups. All queues that name it share its limits',
    placeholder: 'queue',
    since: 11,
  }),
  perGroup: section(GROUP_ROWS, defaultsOf(GROUP_ROWS), {
    description: 'Limits that apply to each group separately. Tasks without a group are exempt',
    flag: 'group',
  }),
  groupLimits: option(GROUP_LIMITS, {
    default: {},
    description:
      'Limits for particular groups, which replace the limits for each group, such as {"acme":{"concurrency":9}}. null removes an entry',
  }),
  ordered: option(boolean, {
    default: false,
    description: 'A task starts only after all earlier tasks of its group have finished',
  }),
  haltOnFailure: option(boolean, {
    default: false,
    description:
      'When a task fails, its ordered group halts until you retry the task or resume the group after that task',
  }),
  maxPending: option(integer(1, 1e9), {
    default: null,
    description: 'Submits are rejected with queueFull while this many tasks are pending',
  }),
  weight: option(number(0.001, 1000), {
    default: 1,
    description:
      "The queue's share of the slots, or of a shared rate limit, relative to other queues that have tasks of the same priority",
  }),
  retention: section(RETENTION_ROWS, defaultsOf(RETENTION_ROWS), {
    description: 'How long finished tasks are kept, by outcome',
  }),
  defaults: section(DEFAULTABLE_ROWS, {} as Partial<Values<typeof DEFAULTABLE_ROWS>>, {
    description:
      'Default options for tasks that are submitted without those options, such as {"timeout":"30s"}',
    syntax: 'json',
  }),
};

/** All settings, as a request changes them. */
export const QUEUE_PATCH = section(QUEUE_ROWS, defaultsOf(QUEUE_ROWS), {
  description: 'The settings of a queue',
});
/** The rows of all settings, each of which also accepts null to restore its default. */
export const QUEUE_CHANGES = toNullableRows(QUEUE_ROWS);
