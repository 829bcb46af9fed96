/**
 * Runs the contract of the storage port against LevelDB, and against the simulator's disk.
 *
 * A `Home` is a place for one storage, which can be opened repeatedly. `another` creates a new
 * place.
 */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { systemClock } from '../../../src/shared/clock.ts';
import { openLevelStorage } from '../../../storage/level-storage.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { SimDisk } from '../../support/simulated/disk.ts';
import { OPTIONS, seeded } from '../../support/storage/builders.ts';
import { storageContract } from './contract.ts';
import type { Home } from './contract-types.ts';

// tap's default of 30 s per file is too short for a busy machine.
t.setTimeout(120_000);

storageContract(t, 'LevelDB', (inner: Test): Home => {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-storage-'));
  inner.teardown(() => rmSync(folder, { recursive: true, force: true }));
  let homes = 0;
  const home = (): Home => {
    homes += 1;
    const directory = join(folder, String(homes));
    return {
      open: (options) => openLevelStorage({ ...OPTIONS, directory, ...options }),
      another: home,
    };
  };
  return home();
});

storageContract(t, 'simulated disk', (): Home => {
  const home = (): Home => {
    const disk = new SimDisk({ clock: systemClock, random: seeded(1), writeMs: () => 0 });
    return { open: (options) => disk.open({ ...OPTIONS, ...options }), another: home };
  };
  return home();
});
