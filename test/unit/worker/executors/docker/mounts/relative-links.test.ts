import { createWithRelativeLinks } from '../../../../../../src/worker/executors/docker/mounts/relative-links.ts';
import t from '../../../../../support/exact-tap.ts';

t.test('a loop of links ends, even if the engine does not report it', async (t) => {
  let reads = 0;
  const docker = {
    images: { inspect: async () => ({ Id: 'original' }), async remove(): Promise<void> {} },
    containers: {
      create: async (name: string) => name,
      commit: async () => 'temporary',
      async remove(): Promise<void> {},
    },
    archives: {
      // Every path is a link to /loop.
      async read(): Promise<string> {
        if (++reads > 1000) throw new Error('the loop is followed for ever');
        return '/loop';
      },
      async extract(): Promise<void> {},
    },
  };

  const request = { Image: 'app', Labels: {} };
  t.equal(await createWithRelativeLinks(docker as never, 'job', request, ['/loop'], {}), 'job');
});
