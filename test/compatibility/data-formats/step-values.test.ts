/** This build replays the steps and checkpoints that each release since 0.14.0 has stored. */
import { join } from 'node:path';
import * as sdk from '../../../src/index.ts';
import { isOlderRelease } from '../../../src/model/util/compare-releases.ts';
import t from '../../support/exact-tap.ts';
import { FIXTURES, listReleased, unpack } from './archives.ts';
import { startManager } from './manager-process.ts';
import { checkStepValues } from './step-values-story.ts';

for (const release of listReleased().filter((name) => !isOlderRelease(name, '0.14.0')))
  t.test(`a handler gets the values that ${release} has stored`, async (t) => {
    const folder = unpack(t, join(FIXTURES, release, 'step-values.tar.gz'));
    const { address } = await startManager(t, 'm1', join(folder, 'stopped'));
    await checkStepValues(t, sdk, address);
  });
