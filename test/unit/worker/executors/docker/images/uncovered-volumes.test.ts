import { listReportedVolumes } from '../../../../../../src/worker/executors/docker/images/image.ts';
import { refuseUncoveredVolumes } from '../../../../../../src/worker/executors/docker/images/uncovered-volumes.ts';
import t from '../../../../../support/exact-tap.ts';

t.test('every VOLUME is checked, although a status has room for only eight', async (t) => {
  const paths = [...'abcdefghi'].map((name) => `/${name}`).with(0, `/${'a'.repeat(200)}`);
  const image = { Config: { Volumes: Object.fromEntries(paths.map((path) => [path, {}])) } };
  const check = (coveredPaths: string[]) =>
    refuseUncoveredVolumes(
      { images: { inspect: async () => image } } as never,
      { run: { type: 'container', image: 'db' }, instance: { coveredPaths } } as never,
      'db',
    );

  await t.rejects(check(paths.slice(0, 8)), { message: /has a VOLUME at \/i, whose/ });
  await check(paths);
  t.same(
    listReportedVolumes(image as never).map(({ length }) => length),
    [128, 2, 2, 2, 2, 2, 2, 2],
  );
});
