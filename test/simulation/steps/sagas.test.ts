/** A few seeds of sagas.ts. `make check ONLY=simulation-extended MEMBER=sagas` plays a thousand. */
import t from '../../support/exact-tap.ts';
import { playSagas } from './sagas.ts';

t.setTimeout(0);

t.test('a task is either completed or undone, or says that it is neither', async (t) => {
  const reached = new Set<string>();
  let alarms = 0;
  for (const seed of [1, 2, 3, 4, 5]) {
    const { violations, endings, timelyAlarms } = await playSagas(seed);
    t.same(violations, [], `seed ${seed}`);
    for (const ending of endings) reached.add(ending);
    alarms += timelyAlarms;
  }

  t.ok(reached.has('succeeded') && reached.has('done'), 'the seeds reach both endings');
  t.ok(alarms > 0, 'an alarm goes out during a shipment');
});
