/** Which images a worker removes when the disk of its engine is short of space. */
import { silentLogger as logger } from '../../../../../../src/shared/logger.ts';
import type { DockerClient } from '../../../../../../src/worker/executors/docker/client.ts';
import { PulledImages } from '../../../../../../src/worker/executors/docker/images/cleanup.ts';
import t from '../../../../../support/exact-tap.ts';
import { ManualClock } from '../../../../../support/manual-clock.ts';

const HOUR_MS = 3_600_000;

/** A disk for `capacity` images. Only older versions need web:1 to web:3, and nothing needs job:1. */
async function fillDisk(capacity: number) {
  const clock = new ManualClock();
  // The worker has not pulled this image, so it must never remove it.
  const present = new Set(['foreign:1']);
  const docker = {
    images: {
      list: async () => [...present].map((Id) => ({ Id, RepoTags: [Id] })),
      inspect: async (name: string) => ({ Id: [...present].find((id) => name.endsWith(id)) }),
      listUsed: async () => [],
      remove: async (id: string) => void present.delete(id),
    },
  } as unknown as DockerClient;

  const options = { imageRetentionMs: HOUR_MS, onChange() {}, clock, logger };
  const images = new PulledImages(docker, options);
  images.setAdvisor({
    judge: async () => ({ unneeded: ['job:1', 'foreign:1'], older: ['web:1', 'web:2', 'web:3'] }),
    isDiskLow: () => present.size >= capacity - 1,
  });

  const pull = (name: string, size = 1) =>
    images.track(name, async () => {
      if (present.size + size > capacity) throw new Error('write: no space left on device');
      present.add(name);
    });
  // This makes six images. The order of the pulls differs from the order of the versions.
  for (const name of ['web:3', 'web:1', 'web:2', 'job:1', 'web:4']) await pull(name);
  return { clock, images, pull, list: () => [...present].sort().join(' ') };
}

t.test('a pull without space removes unneeded images, and then the oldest versions', async (t) => {
  const { pull, list } = await fillDisk(6);
  await pull('web:5');
  t.equal(list(), 'foreign:1 web:1 web:2 web:3 web:4 web:5');

  await pull('web:6');
  t.equal(list(), 'foreign:1 web:2 web:3 web:4 web:5 web:6');
});

t.test('a path in an error does not pass for a full disk', async (t) => {
  const { images, list } = await fillDisk(8);
  const error = new Error('bind source path does not exist: /logs/no space left on device');
  await t.rejects(
    images.withSpace('web:4', () => Promise.reject(error)),
    { message: error.message },
  );
  t.equal(list(), 'foreign:1 job:1 web:1 web:2 web:3 web:4');
});

t.test('a low disk loses older versions only until it has space again', async (t) => {
  const roomy = await fillDisk(8);
  await roomy.images.removeOld();
  t.equal(roomy.list(), 'foreign:1 job:1 web:1 web:2 web:3 web:4');

  const low = await fillDisk(6);
  await low.images.removeOld();
  t.equal(low.list(), 'foreign:1 job:1 web:3 web:4');
});

t.test('an image that cannot fit is reported for an hour', async (t) => {
  const { clock, images, pull, list } = await fillDisk(6);
  await t.rejects(pull('huge:1', 5), { message: /no space left.*No further old image/ });
  t.same([list(), images.withoutSpace], ['foreign:1 web:4', 'huge:1']);

  await pull('small:1');
  t.equal(images.withoutSpace, 'huge:1', 'another image does not show that it would fit now');

  await clock.advance(HOUR_MS + 1);
  await images.removeOld();
  t.equal(images.withoutSpace, null);
});
