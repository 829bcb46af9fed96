/** Submit answers have a hand-written serializer, which must match JSON.stringify. */

import { serializeResponse } from '../../../../../src/manager/api/http/result-text.ts';
import type { SubmitResult } from '../../../../../src/protocol/schemas/task-requests.ts';
import t from '../../../../support/exact-tap.ts';

const createResult = (id: string, more: Partial<SubmitResult> = {}): SubmitResult => ({
  id,
  state: 'pending',
  existing: false,
  revision: 7,
  error: null,
  ...more,
});

const results: SubmitResult[] = [
  createResult('a'),
  createResult('A.b_c:d-9', { existing: true, state: 'succeeded', revision: 0 }),
  createResult('x'.repeat(128), { revision: Number.MAX_SAFE_INTEGER, state: 'assigned' }),
  createResult('c', {
    state: null,
    revision: 0,
    error: { code: 'taskConflict', detail: 'a "quoted"\n text, ümläuts' },
  }),
  createResult('d', { state: null }),
];

t.test('submit answers match JSON.stringify for one, many, no and rejected tasks', async (t) => {
  for (const result of results)
    t.equal(serializeResponse('submitTask', result), JSON.stringify(result), result.id);

  t.equal(serializeResponse('submitTasks', { results }), JSON.stringify({ results }));
  t.equal(
    serializeResponse('submitTasks', { results: results.slice(0, 1) }),
    JSON.stringify({ results: results.slice(0, 1) }),
  );
  t.equal(serializeResponse('submitTasks', { results: [] }), JSON.stringify({ results: [] }));
});

t.test('answers of other routes use plain JSON.stringify', async (t) => {
  const other = { id: 'a"b', state: 'x', existing: false, revision: 1, error: null, results: 3 };
  t.equal(serializeResponse('getTask', other), JSON.stringify(other));
});
