/**
 * Tests the linearizability checker on histories that are written by hand, and on random ones.
 *
 * A history is linearizable if each operation can be given one moment between its start and its
 * end, so that all responses are correct in that order.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from '../exact-tap.ts';
import { seededRandom } from '../seeded-random.ts';
import { fromLine, type Operation, readHistory, toLine } from './history.ts';
import { judge } from './judge.ts';
import { type Call, check } from './linearizable.ts';
import { TASK, type TaskInput, type TaskOutput, type TaskState } from './task-model.ts';

function toInput(name: Operation['op'], id: string, payload: string | null): Operation['input'] {
  if (name === 'revision') return null;
  return payload === null ? { id } : { id, payload };
}

/**
 * `op(1, 'submit', 'x', 2, 3, created)` means that client 1 submitted the task `a` with the payload
 * x, between the microseconds 2 and 3, and was told `created`. Omit `reported` for an unknown
 * outcome.
 */
const op = (
  process: number,
  name: Operation['op'],
  payload: string | null,
  from: number,
  to: number,
  reported?: Operation['output'],
  id = 'a',
): Operation => ({
  process,
  op: name,
  input: toInput(name, id, payload),
  output: reported ?? null,
  start: from,
  end: to,
  ok: reported === undefined ? null : true,
});

const created = { result: 'created' } as const;
const existing = { result: 'existing' } as const;
const conflict = { result: 'conflict' } as const;
const notFound = { found: false } as const;
const foundX = { found: true, payload: 'x', cancelled: false } as const;
const foundY = { found: true, payload: 'y', cancelled: false } as const;
const xCancelled = { found: true, payload: 'x', cancelled: true } as const;
const wasFound = { found: true } as const;

const GOOD: readonly [string, Operation[]][] = [
  ['nothing happened', []],
  [
    'sequential operations',
    [
      op(1, 'get', null, 0, 1, notFound),
      op(1, 'submit', 'x', 2, 3, created),
      op(1, 'get', null, 4, 5, foundX),
    ],
  ],
  [
    'a concurrent read may or may not see the write',
    [
      op(1, 'submit', 'x', 0, 10, created),
      op(2, 'get', null, 1, 2, notFound),
      op(3, 'get', null, 3, 4, foundX),
    ],
  ],
  [
    'the operation answered later took effect first',
    [
      op(1, 'submit', 'x', 0, 10, conflict),
      op(2, 'submit', 'y', 5, 12, created),
      op(3, 'get', null, 13, 14, foundY),
    ],
  ],
  [
    'an unknown outcome that takes effect later',
    [
      op(1, 'submit', 'x', 0, 5),
      op(2, 'get', null, 6, 7, notFound),
      op(2, 'get', null, 8, 9, foundX),
    ],
  ],
  [
    'an unknown outcome that never takes effect',
    [
      op(1, 'submit', 'x', 0, 5),
      op(2, 'get', null, 6, 7, notFound),
      op(2, 'submit', 'y', 8, 9, created),
    ],
  ],
  [
    'an unknown cancel, seen long after',
    [
      op(1, 'submit', 'x', 0, 1, created),
      op(2, 'cancel', null, 2, 3),
      op(1, 'get', null, 4, 5, foundX),
      op(1, 'get', null, 50, 60, xCancelled),
    ],
  ],
  [
    'a repeated submit and a conflicting one',
    [
      op(1, 'submit', 'x', 0, 1, created),
      op(1, 'submit', 'x', 2, 3, existing),
      op(1, 'submit', 'y', 4, 5, conflict),
    ],
  ],
  [
    'a failed operation has no effect',
    [{ ...op(1, 'submit', 'x', 0, 1), ok: false }, op(1, 'get', null, 2, 3, notFound)],
  ],
  [
    'operations whose ends touch may be concurrent',
    [op(1, 'submit', 'x', 0, 5, created), op(2, 'get', null, 5, 6, notFound)],
  ],
  [
    'revisions at the same time, in any order',
    [
      op(1, 'revision', null, 0, 10, { revision: 7 }),
      op(2, 'revision', null, 1, 9, { revision: 6 }),
    ],
  ],
];

const BAD: readonly [string, Operation[]][] = [
  ['a lost write', [op(1, 'submit', 'x', 0, 1, created), op(2, 'get', null, 2, 3, notFound)]],
  [
    'a stale read after a current one',
    [
      op(1, 'submit', 'x', 0, 20, created),
      op(2, 'get', null, 1, 2, foundX),
      op(3, 'get', null, 3, 4, notFound),
    ],
  ],
  ['two created', [op(1, 'submit', 'x', 0, 5, created), op(2, 'submit', 'y', 1, 6, created)]],
  [
    'an id that changes its task',
    [
      op(1, 'submit', 'x', 0, 1, created),
      op(2, 'get', null, 2, 3, foundX),
      op(2, 'get', null, 4, 5, foundY),
    ],
  ],
  [
    'a cancel that is forgotten',
    [
      op(1, 'submit', 'x', 0, 1, created),
      op(1, 'cancel', null, 2, 3, wasFound),
      op(2, 'get', null, 4, 5, foundX),
    ],
  ],
  ['a read of a value that was never written', [op(1, 'get', null, 0, 1, foundX)]],
  [
    'a conflict with nothing',
    [op(1, 'submit', 'x', 0, 1, conflict), op(2, 'submit', 'y', 2, 3, created)],
  ],
  [
    'an unknown submit seen, gone, and another one created',
    [
      op(1, 'submit', 'x', 0, 5),
      op(2, 'get', null, 6, 7, foundX),
      op(2, 'submit', 'y', 8, 9, created),
    ],
  ],
  [
    'an unknown outcome that takes effect before it was asked',
    [op(2, 'get', null, 0, 1, foundX), op(1, 'submit', 'x', 2, 3)],
  ],
  [
    'a cancel that misses an existing task',
    [op(1, 'submit', 'x', 0, 1, created), op(2, 'cancel', null, 2, 3, notFound)],
  ],
  [
    'a cancelled task reported as alive',
    [
      op(1, 'submit', 'x', 0, 1, created),
      op(1, 'cancel', null, 2, 3, wasFound),
      op(2, 'submit', 'x', 4, 5, { result: 'existing', cancelled: false }),
    ],
  ],
  [
    'a revision that goes back',
    [
      op(1, 'revision', null, 0, 1, { revision: 7 }),
      op(2, 'revision', null, 2, 3, { revision: 6 }),
    ],
  ],
];

t.test('histories that are linearizable, and histories that are not', async (t) => {
  for (const [what, history] of GOOD) t.same(judge(history).faults, [], what);
  for (const [what, history] of BAD) t.equal(judge(history).faults.length, 1, what);

  t.match(
    judge((BAD[0] as [string, Operation[]])[1]).faults[0],
    /task a is not linearizable[\s\S]*> .*process 2 get a -> {"found":false}[\s\S]*the operation that cannot follow/,
  );
});

t.test('each task is checked separately', async (t) => {
  const history = [op(1, 'submit', 'x', 0, 1, created), op(2, 'get', null, 2, 3, notFound, 'b')];
  t.same(judge(history).faults, []);
  t.match(judge([...history, op(2, 'get', null, 4, 5, notFound)]), {
    faults: [/task a/],
    operations: 3,
    known: 3,
    tasks: 2,
  });
});

t.test('the search agrees with trying every order', async (t) => {
  const random = seededRandom(11);
  const below = (n: number): number => random.uint32() % n;
  const outputs: Record<string, readonly (TaskOutput | null)[]> = {
    submit: [created, existing, conflict, null],
    get: [notFound, foundX, foundY, xCancelled],
    cancel: [wasFound, notFound, null],
  };

  const counts = { yes: 0, no: 0 };
  for (let round = 0; round < 4000; round += 1) {
    const calls: Call<TaskInput, TaskOutput>[] = Array.from({ length: 2 + below(4) }, (_, at) => {
      const name = (['submit', 'get', 'cancel'] as const)[below(3)] as 'submit';
      const start = below(12);
      const reported = outputs[name] as readonly (TaskOutput | null)[];
      return {
        input: { process: at, op: name, input: { id: 'a', payload: below(2) === 0 ? 'x' : 'y' } },
        output: reported[below(reported.length)] as TaskOutput | null,
        start,
        end: start + 1 + below(6),
      };
    });

    const found = check(calls, TASK).linearizable;
    counts[found ? 'yes' : 'no'] += 1;
    if (found !== byEveryOrder(calls, TASK.initial))
      t.fail(`round ${round}: the search judged ${JSON.stringify(calls)} as ${found}`);
  }

  // The random histories must include enough of both kinds.
  t.ok(counts.yes > 200 && counts.no > 200, JSON.stringify(counts));
});

/** Brute force: tries next each call that did not start after another known call ended. */
function byEveryOrder(left: readonly Call<TaskInput, TaskOutput>[], state: TaskState): boolean {
  if (left.every((call) => call.output === null)) return true;
  return left.some((call) => {
    if (left.some((other) => other !== call && other.output !== null && other.end < call.start))
      return false;
    const after = TASK.step(state, call.input, call.output);
    return (
      after !== undefined &&
      byEveryOrder(
        left.filter((other) => other !== call),
        after,
      )
    );
  });
}

t.test('one wrong response in a long, contended history is found quickly', async (t) => {
  const random = seededRandom(3);
  const history: Operation[] = [];
  let nowUs = 0;
  // Twenty processes at once on one id; each operation takes effect at its end.
  let state: TaskState = null;
  for (let at = 0; at < 400; at += 1) {
    nowUs += 10;
    const name = (['submit', 'get', 'get', 'cancel'] as const)[random.uint32() % 4] as 'get';
    const payload = `p${random.uint32() % 3}`;
    const input = { process: at % 20, op: name, input: { id: 'a', payload } };
    const reported = getCorrectOutput(state, name, payload);
    state = TASK.step(state, input, null) as TaskState;
    history.push(op(at % 20, name, payload, nowUs - (random.uint32() % 100), nowUs, reported));
  }
  t.match(judge(history), { faults: [], known: 400 });

  const wrongIndex = history.findIndex((operation, at) => at > 300 && operation.op === 'get');
  const reported = [...history];
  reported[wrongIndex] = { ...(reported[wrongIndex] as Operation), output: notFound };
  const startedMs = performance.now();
  t.equal(judge(reported).faults.length, 1);
  t.ok(performance.now() - startedMs < 5000);
});

function getCorrectOutput(state: TaskState, name: string, payload: string): TaskOutput {
  if (name === 'get')
    return state === null
      ? notFound
      : { found: true, payload: state.payload, cancelled: state.cancelled };
  if (name === 'cancel') return { found: state !== null };
  if (state === null) return created;
  return state.payload === payload ? { ...existing, cancelled: state.cancelled } : conflict;
}

t.test(
  'a history is read back as written, and an invalid line is reported by number',
  async (t) => {
    const folder = mkdtempSync(join(tmpdir(), 'quorate-history-'));
    t.teardown(() => rmSync(folder, { recursive: true }));
    const path = join(folder, 'h.jsonl');
    const history = [...GOOD, ...BAD].flatMap(([, operations]) => operations);
    writeFileSync(path, history.map(toLine).join(''));
    t.same(await readHistory(path), history);

    const line = toLine(history[0] as Operation);
    // 7 is the line number that the error reports.
    for (const [wrong, what] of [
      ['{', /line 7/],
      [line.replace('"get"', '"put"'), /op is "put"/],
      [line.replace('"ok":true', '"ok":1'), /ok is 1/],
      [line.replace('"ok":true', '"ok":null'), /output must be present/],
      [line.replace('"start":0', '"start":9'), /start 9, end 1/],
      [line.replace('"id":"a"', '"id":1'), /no id/],
    ] as const)
      t.throws(() => fromLine(wrong, 7), { message: what });
  },
);
