import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import t from '../../support/exact-tap.ts';

t.test('examples/counter: it runs, and its servers agree', (t) => {
  const output = execFileSync(
    process.execPath,
    [join(import.meta.dirname, '../../../examples/counter.ts')],
    { encoding: 'utf8', timeout: 300_000 },
  );

  // Each line lists the counters of three servers. One is down while the count goes from 5 to 15.
  const [duringOutage, afterOutage] = output.trim().split('\n');
  t.equal(
    [...(duringOutage ?? '').matchAll(/has 15(?! \(down\))/g)].length,
    2,
    'a majority has the additions made while one server was down',
  );
  t.match(duringOutage, /has 5 \(down\)/);
  t.equal([...(afterOutage ?? '').matchAll(/has 15/g)].length, 3, 'the third catches up');
  t.end();
});
