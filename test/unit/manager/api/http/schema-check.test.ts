import { Type } from 'typebox';
import { Compile, Validator } from 'typebox/compile';
import { createCheck } from '../../../../../src/manager/api/http/schema-check.ts';
import { contracts } from '../../../../../src/protocol/http.ts';
import t from '../../../../support/exact-tap.ts';
import { seededRandom } from '../../../../support/seeded-random.ts';
import { type Schema, Values } from '../../fuzz/values.ts';

const Rows = Type.Array(Type.Object({ count: Type.Integer() }));
const rows = (length: number) => Array.from({ length }, (_, count) => ({ count }));

t.test('a schema is compiled for a large value, or after many small ones', async (t) => {
  const takeCompiledCalls = t.capture(Validator.prototype, 'Check', Validator.prototype.Check);

  const check = createCheck(Rows);
  t.same([check(rows(2)), check([{ count: 0.5 }])], [true, false]);
  t.equal(takeCompiledCalls().length, 0, 'the first small values are interpreted');

  for (let call = 0; call < 100; call++) check(rows(2));
  takeCompiledCalls();
  t.same([check(rows(2)), check([{ count: 0.5 }])], [true, false]);
  t.equal(takeCompiledCalls().length, 2, 'later values are not');

  t.equal(createCheck(Rows)(rows(200_000)), true);
  t.equal(takeCompiledCalls().length, 1, 'a large first value would block the manager');
});

t.test('each route judges its first requests as it judges the later ones', async (t) => {
  const values = new Values(seededRandom(1));
  const verdicts = { valid: 0, invalid: 0 };
  const disagreements: string[] = [];

  for (const [route, { params, query, body }] of Object.entries(contracts)) {
    for (const schema of body === null ? [params, query] : [params, query, body]) {
      const compiled = Compile(schema);
      for (let round = 0; round < 20; round++) {
        const value = values.sample(schema as Schema);
        const isContainer = Array.isArray(value) || value?.constructor === Object;
        if (isContainer && values.chance(0.5)) values.damage(value as object);

        const isValid = createCheck(schema)(value);
        verdicts[isValid ? 'valid' : 'invalid']++;
        if (isValid !== compiled.Check(value)) disagreements.push(`${route}, round ${round}`);
      }
    }
  }

  t.same(disagreements, []);
  t.ok(verdicts.valid > 1000 && verdicts.invalid > 1000, JSON.stringify(verdicts));
});
