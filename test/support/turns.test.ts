import t from './exact-tap.ts';
import { shuffled, takeTurns, warmUp } from './turns.ts';

t.test('a shuffle can give every order, and loses no side', async (t) => {
  const orders = new Set(Array.from({ length: 1000 }, () => shuffled('abc').join('')));
  t.same([...orders].sort(), ['abc', 'acb', 'bac', 'bca', 'cab', 'cba']);
});

t.test('each round has one turn for each side, in an order of its own', async (t) => {
  const rounds = Map.groupBy(takeTurns(['a', 'b'], 98, 2), ({ round }) => round);
  const orders = Array.from(rounds.values(), (turns) => turns.map(({ side }) => side).join(''));

  t.same(
    [...rounds.keys()],
    Array.from({ length: 100 }, (_, at) => at - 1),
  );
  t.same([...new Set(orders)].sort(), ['ab', 'ba']);
});

t.test('a warm-up gives each side its own seconds, however long its turns are', async (t) => {
  const sides = [
    { turnMs: 1000, turns: 0 },
    { turnMs: 15_000, turns: 0 },
  ];
  let nowMs = 0;
  const load = async (side: (typeof sides)[number]): Promise<void> => {
    side.turns++;
    nowMs += side.turnMs;
  };

  await warmUp(sides, 0, load, () => nowMs);
  t.equal(nowMs, 0);

  await warmUp(sides, 3, load, () => nowMs);
  t.same(
    sides.map(({ turns }) => turns),
    [3, 1],
  );
});
