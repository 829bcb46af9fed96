/**
 * A worker that adopts a running container continues its log without repeating lines. So it must
 * find where the engine's log overlaps with the stored log, and with the output of a new
 * attachment. The expected value is a number of the engine's lines, or null if that is uncertain.
 */

import {
  countStored,
  countUnattached,
  type Line,
} from '../../../../../../src/worker/executors/docker/logs/overlap.ts';
import t from '../../../../../support/exact-tap.ts';

/** `a@10 b@10.5` stands for the line `a` at second 10, and the line `b` half a second later. */
const parse = (lines: string): Line[] =>
  Array.from(lines.matchAll(/(\w+)@([\d.]+)/g), ([, text, seconds]) => ({
    text: `${text}\n`,
    at: Number(seconds) * 1000,
  }));

t.test("the end of a stored log is found in the engine's log only if it is certain", async (t) => {
  const times = { lastLineAt: 10_000, writtenAt: 10_000 };
  for (const [name, stored, logged, expected] of [
    ['different lines at the same time', 'a@10 b@10', 'a@10 b@10 c@10 d@10', 2],
    ['equal lines that are far apart', 'a@5 a@10', 'a@10.1 a@15', 1],
    ['equal lines that are close together', 'a@9.9 a@10', 'a@9.9 a@10 a@10.1', null],
    ['an earlier line tells equal lines apart', 'a@10 b@10', 'a@10 b@10 b@10', 2],
    ['a stream that has been silent', 'a@1', 'a@12', 0],
    ['a stream that wrote just before the other', 'a@8.5', 'a@8.5 a@12', 1],
    ['the engine has dropped the stored lines', 'a@10', 'x@20 a@21', null],
    ['the worker was far behind, and a later line is equal', 'a@10 a@10', 'a@8.5 a@10', null],
    ['the engine logged the line much later', 'a@10', 'a@13', null],
    ['an older line was never stored', 'a@1', 'b@8.5', null],
  ] as const)
    t.equal(countStored(parse(stored), parse(logged), times), expected, name);
});

t.test("the beginning of an attachment is found in the engine's log", async (t) => {
  const times = { attachedAt: 10_000, readAt: 12_000 };
  for (const [name, attached, logged, expected] of [
    ['no output', '', '', 0],
    ['a line just before it', '', 'a@10', 1],
    ['a line just after it', 'a@10', 'a@10', 0],
    ['equal lines on both sides of it', 'a@10', 'a@10 a@10', 1],
    ['it begins within a line', 'lf@10 c@10', 'a@10 half@10 c@10', 1],
    ['a line that is not logged yet', 'b@10 c@12', 'a@10 b@10', 1],
    ['equal lines that do not stop', 'a@10 a@11.5 a@12', 'a@10 a@10.5 a@11.5 a@12', null],
    ['the attachment lacks a line', 'a@10 c@10', 'a@10 b@10 c@10', null],
  ] as const)
    t.equal(countUnattached(parse(attached), parse(logged), times), expected, name);
});

t.test('a burst of equal lines is not compared once for each of its lines', async (t) => {
  let reads = 0;
  const burst: Line[] = new Array(1000).fill({
    at: 10_000,
    get text() {
      reads++;
      return '\n';
    },
  });

  t.equal(countUnattached(burst, burst, { attachedAt: 10_000, readAt: 12_000 }), 0);
  t.ok(reads < 10 * burst.length, `${reads} reads`);
});
