import { listUncovered } from '../../../../src/model/services/image-volumes.ts';
import t from '../../../support/exact-tap.ts';

t.test('/var/run and /run are one path', async (t) => {
  const paths = ['/var/run/db', '/run/db', '/var/running'];
  t.same(listUncovered(paths, ['/run']), ['/var/running']);
  t.same(listUncovered(paths, ['/var/run/db']), ['/var/running']);
  t.same(listUncovered(paths, ['/var']), ['/run/db']);
});
