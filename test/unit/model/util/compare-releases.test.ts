import { isOlderRelease } from '../../../../src/model/util/compare-releases.ts';
import t from '../../../support/exact-tap.ts';

t.test('releases are ordered by their numbers, and not by their text', async (t) => {
  const ascending = ['0.9.0', '0.9.10', '0.14.0', '0.15.0', '0.15.2', '0.15.10', '1.0.0', '10.0.0'];
  for (const [index, release] of ascending.entries()) {
    const older = ascending.filter((other) => isOlderRelease(other, release));
    t.same(older, ascending.slice(0, index), release);
  }
});

t.test('a candidate or a build counts as the release with its numbers', async (t) => {
  for (const candidate of ['1.10.0-rc.1', '1.10.0+build.7']) {
    t.equal(isOlderRelease(candidate, '1.10.0'), false);
    t.equal(isOlderRelease('1.10.0', candidate), false);
    t.equal(isOlderRelease('1.9.0', candidate), true);
    t.equal(isOlderRelease(candidate, '1.10.1'), true);
  }
});
