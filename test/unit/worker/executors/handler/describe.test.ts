import { type } from 'arktype';
import * as v from 'valibot';
import { z } from 'zod';
import { InvalidInputError } from '../../../../../src/protocol/handlers.ts';
import { errorToOutcome, PostponeError } from '../../../../../src/worker/executors/errors.ts';
import {
  describeHandlers,
  fingerprint,
} from '../../../../../src/worker/executors/handler/describe.ts';
import t from '../../../../support/exact-tap.ts';

t.test('schemas that accept different inputs have different fingerprints', async (t) => {
  const schemas = [
    (format: string) => z.object({ list: z.array(z.enum([format])) }),
    (format: string) => z.string().max(format.length),
    (format: string) => v.object({ list: v.array(v.picklist([format])) }),
    (format: string) => type({ format: type.enumerated(format) }),
  ];

  for (const create of schemas) {
    t.equal(fingerprint(create('png')), fingerprint(create('png')));
    t.not(fingerprint(create('png')), fingerprint(create('webp')));
  }
});

t.test('an invalid concurrency or delay is rejected', async (t) => {
  for (const concurrency of [0, 1.5, Number.NaN])
    t.throws(() => describeHandlers({ mail: { concurrency, run() {} } }), /handler 'mail'/);

  for (const delay of ['soon', Number.NaN])
    t.throws(() => new PostponeError(delay), { code: 'invalidRequest' });
  t.same(errorToOutcome(new PostponeError(-5)).postpone, { delay: 0, queue: false });
});

t.test('an input error from inside a handler is no rejection, because code has run', async (t) => {
  t.notOk(errorToOutcome(new InvalidInputError('of another task')).rejected);
});
