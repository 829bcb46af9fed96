/** Large JSON bodies are parsed in parts, with the same outcome as in one go. */
import { EventEmitter } from 'node:events';
import type { ServerResponse } from 'node:http';
import { JsonBody, PART_BYTES } from '../../../../src/manager/api/http/bodies.ts';
import { ParseBudget } from '../../../../src/manager/api/http/parse-budget.ts';
import { MAX_TEXT_DEPTH } from '../../../../src/manager/shared/json-size.ts';
import { stringifyJson } from '../../../../src/model/util/json-numbers.ts';
import t from '../../../support/exact-tap.ts';

const createResponse = () => Object.assign(new EventEmitter(), { destroyed: false });

function parse(
  text: string,
  { budget = new ParseBudget(1 << 30), response = createResponse(), onPause = () => {} } = {},
): Promise<unknown> {
  const body = new JsonBody(Buffer.from(text), budget);
  return body.parseInParts(response as ServerResponse, async () => onPause());
}

/** An item of more than one part, whose text looks like JSON. */
const LARGE_ITEM = JSON.stringify({
  a: [1, { b: '"],{\\ü,'.repeat(PART_BYTES / 10) }, 2],
  c: '\\',
});

t.test('an array has pauses between its items, and keeps exact numbers', async (t) => {
  const text = `[${LARGE_ITEM},${LARGE_ITEM},{"input":9007199254740993},${LARGE_ITEM},null]`;
  let pauses = 0;

  const parsed = await parse(`\ufeff ${text}\n`, { onPause: () => void pauses++ });

  t.ok(stringifyJson(parsed) === text);
  t.equal(pauses, 2 * 4, 'four parts are measured, then parsed');
});

t.test('other values are parsed whole', async (t) => {
  for (const text of [
    `{"a":${LARGE_ITEM},"b":[${LARGE_ITEM},1]}`,
    JSON.stringify(LARGE_ITEM),
    `[${LARGE_ITEM}]`,
  ])
    t.ok(JSON.stringify(await parse(text)) === text);
});

t.test('invalid JSON stays invalid when it is cut into parts', async (t) => {
  const blank = ' '.repeat(PART_BYTES);
  for (const text of [
    `[${LARGE_ITEM},]`,
    `[${LARGE_ITEM},`,
    `[${LARGE_ITEM},1`,
    `[${LARGE_ITEM},,1]`,
    `[${LARGE_ITEM},${blank},1]`,
    `[${blank},1]`,
    `[${LARGE_ITEM},1]]`,
    `[${LARGE_ITEM},1}`,
    `[1][${LARGE_ITEM},1]`,
    `[${LARGE_ITEM}],[1]`,
    `[${LARGE_ITEM},\ufeff1]`,
  ])
    await t.rejects(parse(text), { code: 'invalidRequest', message: /not JSON/ });

  await t.rejects(parse(`[1,${LARGE_ITEM},x]`), { message: /^body, from item 2 on: not JSON/ });
});

t.test('the heap budget holds the whole array, and is freed if the caller leaves', async (t) => {
  const text = `[${LARGE_ITEM},${LARGE_ITEM}]`;
  // Parsing takes several times the size of the text. This is enough for one such body, not two.
  const createBudgetForOne = () => new ParseBudget(8 * Buffer.byteLength(text));
  await t.rejects(parse(`[${text},${text}]`, { budget: createBudgetForOne() }), {
    code: 'bodyTooLarge',
  });

  // The caller leaves while the two parts are measured (pause 1), or while they are parsed (pause
  // 3).
  for (const leavesAtPause of [1, 3]) {
    const budget = createBudgetForOne();
    const response = createResponse();
    let pauses = 0;
    const onPause = (): void => {
      if (++pauses !== leavesAtPause) return;
      response.destroyed = true;
      response.emit('close');
    };

    t.equal(await parse(text, { budget, response, onPause }), undefined);
    // The budget is free again, so one more body fits, but not two.
    await parse(text, { budget });
    await t.rejects(parse(text, { budget }), { code: 'overloaded' });
  }
});

t.test('a large body that nests too deeply is rejected, whole or in parts', async (t) => {
  const text = `[${LARGE_ITEM},${LARGE_ITEM},${'['.repeat(MAX_TEXT_DEPTH)}${']'.repeat(MAX_TEXT_DEPTH)}]`;
  const body = new JsonBody(Buffer.from(text), new ParseBudget(1 << 30));

  t.throws(() => body.parse(createResponse() as ServerResponse), /nests deeper/);
  await t.rejects(parse(text), /nests deeper/);
});
