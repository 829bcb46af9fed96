import { spawnSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../../../../support/exact-tap.ts';
import { waitUntil } from '../../../../support/wait.ts';
import { folder, launcher } from '../../../../support/worker/programs.ts';

const canMount = spawnSync('unshare', ['--mount', 'true']).status === 0;

t.test(
  'the program that fills the disk is evicted, and no other',
  { skip: !canMount && 'needs root, to mount a small disk' },
  async (t) => {
    const disk = folder(t);
    t.equal(spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=32m', 'tmpfs', disk]).status, 0);
    try {
      // The executor reads TMPDIR when it is created, and puts its scratch directories there.
      const { env } = process;
      const { TMPDIR } = env;
      env['TMPDIR'] = disk;
      const { sh } = launcher(t);
      if (TMPDIR === undefined) delete env['TMPDIR'];
      else env['TMPDIR'] = TMPDIR;

      const write = (mebibytes: number) => `head -c ${mebibytes}M /dev/zero > $TMPDIR/file`;
      // This program writes 3 of the disk's 32 MiB, and waits for the file `end`.
      const modest = sh(
        `${write(3)}; cd ${disk}; touch ready; until [ -e end ]; do sleep 0.05; done`,
      );
      await waitUntil('the first has written', () => existsSync(join(disk, 'ready')));

      t.match(await sh(`${write(23)}; sleep 20`).done, {
        state: 'failed',
        result: { error: /^outOfDisk: its scratch directory took 2\d MiB/ },
      });

      writeFileSync(join(disk, 'end'), '');
      t.match(await modest.done, { state: 'succeeded' });
    } finally {
      spawnSync('umount', ['--lazy', disk]);
    }
  },
);
