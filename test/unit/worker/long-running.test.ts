/** A worker that runs for a long time keeps its logs and images within their limits. */
import { execFileSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { silentLogger as logger } from '../../../src/shared/logger.ts';
import type { DockerClient } from '../../../src/worker/executors/docker/client.ts';
import { PulledImages } from '../../../src/worker/executors/docker/images/cleanup.ts';
import { LogStore } from '../../../src/worker/tasks/log-store.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { assignment } from '../../support/worker/helpers.ts';
import { folder } from '../../support/worker/programs.ts';

const DAY_MS = 86_400_000;

t.test('the output of finished attempts takes no more memory than its limit', async (t) => {
  // The program prints the MiB that remain in use after each of three workloads. The limit is 4
  // MiB.
  const host = join(import.meta.dirname, 'logs-host.ts');
  const output = execFileSync(process.execPath, ['--expose-gc', host, folder(t)]);
  const figures = Object.entries<number>(JSON.parse(String(output)));
  t.equal(figures.length, 3);
  for (const [name, mib] of figures) t.ok(mib < 5, `${name}: ${mib} MiB`);
});

t.test('a short log counts as the block that it takes, also after a restart', async (t) => {
  const directory = folder(t);
  const clock = new ManualClock();

  // Two worker processes write 15 logs each. The space has 20 blocks, so logs 10 to 29 remain.
  for (const first of [0, 15]) {
    const logs = new LogStore({ directory, maxBytes: 20 * 4096, clock, logger });
    for (let epoch = first; epoch < first + 15; epoch++) {
      const log = logs.open({ ...assignment(epoch), logRetention: DAY_MS });
      log.append('stdout', Buffer.from('done\n'));
      log.end();
      logs.markFinished(epoch, 'inResult');
    }
    logs.close();
  }

  const kept = readdirSync(directory)
    .filter((name) => name.endsWith('.log'))
    .map((name) => Number.parseInt(name, 10));
  t.same([kept.length, Math.min(...kept)], [20, 10]);
});

t.test('the retention of an image runs from its last use, across restarts', async (t) => {
  const file = join(folder(t), 'images.json');
  const clock = new ManualClock();
  const image = { Id: 'id', RepoTags: ['shop:1'] };
  const present: object[] = [];
  const docker = {
    images: {
      list: async () => [...present],
      inspect: async () => image,
      listUsed: async () => [],
      remove: async () => present.pop(),
    },
  } as unknown as DockerClient;

  const counts: number[] = [];
  // The worker restarts every day. The advisor says that the cluster needs no image.
  for (let day = 0; day < 6; day++) {
    const images = new PulledImages(docker, {
      imageRetentionMs: 2.5 * DAY_MS,
      onChange() {},
      clock,
      logger,
    });
    images.setAdvisor({
      judge: async (unneeded) => ({ unneeded, older: [] }),
      isDiskLow: () => false,
    });
    images.open(file);

    if (day === 0) await images.track('shop:1', async () => void present.push(image));
    await images.removeOld();
    await clock.advance(DAY_MS);
    if (day === 1) images.use('shop:1');
    await images.removeOld();
    counts.push(present.length);
  }

  // The last use is after two days, so the image expires after 4.5 days.
  t.same(counts, [1, 1, 1, 1, 0, 0]);
});
