/**
 * Protocol scenarios, with transcripts produced by the core. UPDATE_SCENARIOS=1 rewrites the
 * transcripts; review the diff before you commit it.
 */

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../../../support/exact-tap.ts';
import { packageRoot } from '../../../support/package-root.ts';
import { play } from './stage.ts';

const folder = join(packageRoot(), 'test', 'unit', 'raft', 'scenarios');

for (const file of readdirSync(folder).filter((name) => name.endsWith('.txt'))) {
  t.test(file, (t) => {
    const path = join(folder, file);
    const written = readFileSync(path, 'utf8');
    const played = play(written);
    if (process.env['UPDATE_SCENARIOS'] === '1') writeFileSync(path, played);

    t.equal(process.env['UPDATE_SCENARIOS'] === '1' ? played : written, played);
    t.notMatch(played, /^ {4}error: /m, 'every command succeeded');
    t.end();
  });
}
