/** How the error of a child reaches its parent, which decides by that error what to undo. */

import { MAX_ERROR_DETAILS_CHARS } from '../../../../src/model/steps/history.ts';
import { errorToOutcome } from '../../../../src/worker/executors/errors.ts';
import { createOutcome } from '../../../../src/worker/executors/executor.ts';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.ts';
import type { StepsHost } from '../../../../src/worker/steps/calls.ts';
import {
  readFailedChildren,
  toFailuresStep,
  withDetails,
} from '../../../../src/worker/steps/failed-children.ts';
import t from '../../../support/exact-tap.ts';
import { assignment } from '../../../support/worker/helpers.ts';

const NO_SECRETS = new SecretMask({});

class SoldOutError extends Error {}

const report = (thrown: unknown) => withDetails(errorToOutcome(thrown), thrown, NO_SECRETS).result;
const getDetails = (thrown: unknown) => report(thrown).errors[0]?.details;

/** Reads the errors of children as their parent does. Each child is on a page of its own. */
async function readErrors(...children: object[]) {
  const port = {
    async readFailedChildren(_entryIndex: number, cursor: string | null) {
      const index = Number(cursor);
      const child = { id: `w:${index}`, state: 'failed', ...children[index] };
      return { results: [child], cursor: index + 1 < children.length ? `${index + 1}` : null };
    },
  };
  const host = {
    port,
    errorClasses: [SoldOutError],
    assignment: assignment(1),
  } as unknown as StepsHost;
  return (await readFailedChildren(host, 0)).map(({ error }) => error);
}

t.test("a parent gets the class, fields and cause of its child's error", async (t) => {
  const thrown = new SoldOutError('none left', { cause: new TypeError('no stock') });
  const [error] = await readErrors(report(Object.assign(thrown, { sku: 7 })));

  t.ok(error instanceof SoldOutError);
  t.match(error, { message: 'none left', sku: 7, cause: { name: 'TypeError' } });
  t.notOk('cause' in Object(error?.cause));
});

t.test('an error without details has only the code and status that were reported', async (t) => {
  const reported = { name: '', message: 'no', code: null };
  const [plain, withCode] = await readErrors(
    { errors: [reported] },
    { errors: [{ ...reported, name: 'HttpError', code: 'denied', status: 403 }] },
  );

  t.same(
    [plain?.name, 'code' in Object(plain), 'status' in Object(plain)],
    ['Error', false, false],
  );
  t.match(withCode, { name: 'HttpError', code: 'denied', status: 403 });
});

t.test('a child that has thrown nothing is described by its state', async (t) => {
  t.match(await readErrors({ state: 'cancelled', error: 'by hand' }, { error: 'lost' }, {}), [
    { message: 'by hand', code: 'cancelled' },
    { message: 'lost', code: undefined },
    { message: /retried or deleted/ },
  ]);
});

t.test('the errors of one call are cut off after a mebibyte', async (t) => {
  // The message is also part of the stack, so each of these errors needs 400 kB.
  const large = { error: 'x'.repeat(200_000) };
  const errors = await readErrors(large, large, large, { error: 'small' });
  t.same(
    errors.map(({ message }) => message.slice(0, 15)),
    ['x'.repeat(15), 'x'.repeat(15), 'too many errors', 'too many errors'],
  );
});

t.test('only a thrown error has details', async (t) => {
  t.equal(getDetails('a string'), undefined);
  t.equal(getDetails({ an: 'object' }), undefined);

  const withoutErrors = createOutcome('cancelled', {});
  t.equal(withDetails(withoutErrors, new Error('aborted'), NO_SECRETS), withoutErrors);
});

t.test('details that are too long lose their last fields, or are left out', async (t) => {
  function getDetailsWith(classNameChars: number): string | undefined {
    const LongNamed = Object.defineProperty(class extends Error {}, 'name', {
      value: 'E'.repeat(classNameChars),
    });
    return getDetails(Object.assign(new LongNamed(), { first: 1, last: 2 }));
  }
  const fittingChars = MAX_ERROR_DETAILS_CHARS - (getDetailsWith(0) as string).length;

  t.match(getDetailsWith(fittingChars), /"fields":{"first":1,"last":2}/);
  t.match(getDetailsWith(fittingChars + 1), /"fields":{"first":1}/);
  t.equal(getDetailsWith(MAX_ERROR_DETAILS_CHARS), undefined);
});

t.test("the step that stores the failures has the children's name, if that fits", async (t) => {
  const longest = 'x'.repeat(128 - 'failed children of '.length);
  t.equal(toFailuresStep(longest), `failed children of ${longest}`);
  t.match(toFailuresStep(`${longest}x`), /^failed children of [0-9a-f]{64}$/);
});
