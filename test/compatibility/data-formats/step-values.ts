/**
 * Every kind of value that steps and checkpoints can store, beyond those in exact-values.ts. Released
 * builds have stored these under their names, so no entry may change. A new entry needs a new table.
 */
import { inspect } from 'node:util';

/** `read` selects what a handler can use of a copy. Without it, the copy must equal the original. */
export interface StepValue {
  readonly value: unknown;
  read?(value: never): unknown;
}

export const describe = (value: unknown): string =>
  inspect(value, { depth: null, maxArrayLength: null, maxStringLength: null });

const AT = new Date('2027-01-05T12:34:56.789Z');

class Customer {
  name = 'Ann';
  since = AT;
  get initial(): string {
    return this.name.charAt(0);
  }
  greet(): string {
    return `Hello ${this.name}`;
  }
}

/** Like a document of Mongoose, whose `toJSON` leaves out `id`, and turns dates and bytes into JSON. */
class Document {
  _id = 'a1';
  at = AT;
  photo = Buffer.of(0, 255);
  get id(): string {
    return this._id;
  }
  toJSON(): object {
    return { _id: this._id, at: this.at.toJSON(), photo: this.photo.toJSON() };
  }
}

/** Like a date of dayjs, which has three different conversions. */
class Moment {
  toJSON(): string {
    return AT.toJSON();
  }
  toString(): string {
    return 'Tuesday';
  }
  valueOf(): number {
    return AT.getTime();
  }
}

class ObjectId {
  toHexString(): string {
    return '0123456789abcdef01234567';
  }
  getTimestamp(): Date {
    return AT;
  }
  toString(): string {
    return this.toHexString();
  }
  toJSON(): string {
    return this.toHexString();
  }
}

class Registry extends Map<string, number> {
  total(): number {
    return this.size;
  }
}

/** The handlers list this class in `errors`. */
export class Declined extends Error {
  retryAt = AT;
  limits = { cards: ['visa'], amount: 2n ** 64n, ratio: Number.POSITIVE_INFINITY };
}

/** The handlers do not list this class. */
class Unlisted extends Error {
  customer = new Customer();
}

class ApiError extends Error {
  toJSON(): object {
    return { status: 402 };
  }
}

const MARK = Symbol.for('shop.error');

const readError = (error: Error): unknown => ({
  class: error.constructor.name,
  name: error.name,
  message: error.message,
  fields: { ...error },
  cause: error.cause instanceof Error ? readError(error.cause) : error.cause,
  errors: error instanceof AggregateError ? error.errors.map(readError) : null,
});

const failure = (value: Error): StepValue => ({ value, read: readError });
const temporal = (value: object): StepValue => ({
  value,
  read: (time: object) => [time.constructor.name, String(time)],
});

const BUILT_IN_VALUES: Readonly<Record<string, unknown>> = {
  json: { text: 'ü\u{1F600}\ud83d\0', numbers: [0.1, 1e21, 5e-324, 2 ** 53], empty: [null, {}] },
  compressed: Array.from({ length: 200 }, (_, index) => ({ index, at: new Date(index) })),
  manyBytes: Buffer.alloc(5000, 'bytes'),
  infinities: [Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY],
  bigint: -(2n ** 80n),
  invalidDate: new Date(Number.NaN),
  holes: [undefined, { ['__proto__']: AT }],
  integers: [
    Uint8Array.of(0, 255),
    Uint8ClampedArray.of(0, 255),
    Uint16Array.of(1, 65_535),
    Uint32Array.of(1, 2 ** 32 - 1),
    Int8Array.of(-128, 127),
    Int32Array.of(-(2 ** 31), 1),
    BigInt64Array.of(-(2n ** 63n), 1n),
    BigUint64Array.of(2n ** 64n - 1n, 1n),
  ],
  floats: [Float16Array.of(0.5, -2), Float32Array.of(0.1, Number.NaN)],
  view: new DataView(Uint8Array.of(1, 2, 3).buffer),
  rawJson: [JSON.rawJSON('0.10000000000000000001')],
};

// The stacks of the errors below would store paths of the machine that writes the fixture.
const { stackTraceLimit } = Error;
Error.stackTraceLimit = 0;

/** What the steps return. */
export const RETURNED: Readonly<Record<string, StepValue>> = {
  ...Object.fromEntries(Object.entries(BUILT_IN_VALUES).map(([name, value]) => [name, { value }])),

  instant: temporal(Temporal.Instant.from('2027-01-05T12:34:56.123456789Z')),
  plainDate: temporal(Temporal.PlainDate.from('2027-01-05[u-ca=hebrew]')),
  plainDateTime: temporal(Temporal.PlainDateTime.from('2027-01-05T12:34:56.000000001')),
  plainMonthDay: temporal(Temporal.PlainMonthDay.from('02-29')),
  plainTime: temporal(Temporal.PlainTime.from('23:59:59.999999999')),
  plainYearMonth: temporal(Temporal.PlainYearMonth.from('2027-01')),
  // The clocks show this time twice.
  zonedDateTime: temporal(Temporal.ZonedDateTime.from('2020-10-25T02:30+01:00[Europe/Berlin]')),
  duration: {
    value: Temporal.Duration.from({ months: 1, milliseconds: 1500 }),
    read: (duration: Temporal.Duration) => [String(duration), duration.milliseconds],
  },

  customer: { value: new Customer(), read: (customer: Customer) => ({ ...customer }) },
  document: {
    value: new Document(),
    read: ({ id, _id, at, photo }: Document) => ({ id, _id, at, photo }),
  },
  moment: { value: new Moment(), read: (time: Moment) => [JSON.stringify(time), `${time}`, +time] },
  objectId: { value: new ObjectId(), read: (id: ObjectId) => [id.toHexString(), `${id}`] },
  registry: { value: new Registry([['a', 1]]), read: (map: Registry) => new Map(map) },
  job: { value: { id: 7, run() {} }, read: (job: { id: number }) => job.id },
  response: { value: new Response('ok'), read: (response: Response) => `${response}` },

  error: failure(new RangeError('too far', { cause: new Declined('no funds') })),
  errorWithJson: { value: new ApiError('pay first'), read: JSON.stringify },
};

/** What the steps throw. */
export const THROWN: Readonly<Record<string, StepValue>> = {
  declined: failure(new Declined('no funds', { cause: 'the bank says so' })),
  aggregate: failure(new AggregateError([new TypeError('a'), new Declined('b')], 'both')),
  suppressed: {
    value: new SuppressedError(new TypeError('a'), new URIError('b'), 'both'),
    read: ({ error, suppressed }: SuppressedError) => [error, suppressed].map(readError),
  },
  domException: {
    value: new DOMException('too late', 'TimeoutError'),
    read: (error: DOMException) => [error instanceof DOMException, error.name, error.code],
  },
  marked: {
    value: Object.assign(new Error('of a library'), {
      [MARK]: 2,
      _zod: { traits: new Set(['ZodError']) },
    }),
    read: (error: { [MARK]: number; _zod: object }) => [error[MARK], error._zod],
  },
  unlisted: { value: new Unlisted('who?'), read: (error: Error) => error.message },
  instance: {
    value: new Customer(),
    read: ({ name, since, initial }: Customer) => [name, since, initial],
  },
  text: { value: 'only a text' },
  object: { value: { status: 429, retryAt: AT } },
};

Error.stackTraceLimit = stackTraceLimit;

/** Uses of the parts that steps cannot store. Each must fail its task, and never get a wrong answer. */
export const MISUSES: Readonly<Record<string, (values: never) => unknown>> = {
  getter: ({ customer }: { customer: Customer }) => customer.initial,
  method: ({ customer }: { customer: Customer }) => customer.greet(),
  function: ({ job }: { job: { run: unknown } }) => job.run,
  subclass: ({ registry }: { registry: Registry }) => registry.total(),
  response: ({ response }: { response: Response }) => response.status,
  errorClass: ({ unlisted }: { unlisted: unknown }) => unlisted instanceof Unlisted,
  errorField: ({ unlisted }: { unlisted: Unlisted }) => unlisted.customer,
};

/** A checkpoint holds JSON or bytes. */
export const CHECKPOINTS: Readonly<Record<string, unknown>> = {
  json: BUILT_IN_VALUES['json'],
  null: null,
  id: 2n ** 64n + 1n,
  bytes: Buffer.of(0, 255),
  compressed: 'many words '.repeat(1000),
  manyBytes: BUILT_IN_VALUES['manyBytes'],
};

/** Python has no steps. `store` fails after it has set its checkpoints, and its retry compares them. */
export const PYTHON_HANDLERS = `import os
from quorate import handler

CHECKPOINTS = {
    "json": {"text": "ü\\U0001F600\\0", "empty": [None, {}], "flag": True},
    "numbers": [2**64 + 1, 1, 1.0, 0.1, 1e21, 5e-324],
    "none": None,
    "bytes": bytes([0, 255]),
    "compressed": "many words " * 1000,
}

@handler
def store(_, context):
    if context.get_checkpoint("json") is None:
        for name, value in CHECKPOINTS.items():
            context.set_checkpoint(name, value)
        # An exception would store the path of this file.
        os._exit(1)
    return {
        "expected": [repr(value) for value in CHECKPOINTS.values()],
        "found": [repr(context.get_checkpoint(name, "missing")) for name in CHECKPOINTS],
    }
`;
