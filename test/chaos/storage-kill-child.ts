import { writeSync } from 'node:fs';
import { openLevelStorage } from '../../storage/level-storage.ts';
import { OPTIONS, seeded } from '../support/storage/builders.ts';
import { draw, modelOf } from '../support/storage/reference-model.ts';

/**
 * Writes batches until it is killed, and prints the number of each acknowledged one. With `-` as
 * the directory it opens nothing.
 */
const [directory, seed] = process.argv.slice(2) as [string, string];
if (directory === '-') {
  // Its parent kills it.
  setInterval(() => {}, 1 << 30);
  await new Promise(() => {});
}

const storage = await openLevelStorage({ ...OPTIONS, directory });
let model = await modelOf(storage);
writeSync(1, 'open\n');

for (;;) {
  const next = draw(model, seeded(Number(seed) + model.writes), true);
  await storage.write(next.batch);
  model = next.after;
  writeSync(1, `${model.writes}\n`);
}
