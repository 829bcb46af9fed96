/** An embedded agent starts on a directory in which an old step is damaged. */
import { randomBytes } from 'node:crypto';
import { statSync } from 'node:fs';
import { join } from 'node:path';
import { startAgent } from '../../../src/agent/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { defineHandlers } from '../../../src/worker/index.ts';
import t from '../../support/exact-tap.ts';
import { remove, temporary } from '../../support/processes.ts';
import { flip } from '../../support/storage/bit-rot.ts';
import { compact, listPayloadTables } from '../../support/storage/payload-tables.ts';

t.setTimeout(300_000);

const handlers = defineHandlers({
  echo: (input: string) => input,
  async scan(_: null, { step }) {
    for (let page = 0; page < 10; page++)
      await step(`page ${page}`, () => randomBytes(32 << 10).toString('base64'));
  },
});

t.test('an agent serves, finds the damage by itself, and then asks for a salvage', async (t) => {
  const home = temporary('agent-damage');
  t.teardown(() => remove(home));
  const dataDir = join(home, 'data');
  const start = () => startAgent({ dataDir, handlers, logger: silentLogger });

  const first = await start();
  await Promise.all(Array.from({ length: 20 }, () => first.client.run('scan', null)));
  await first.close();

  await compact(dataDir);
  const table = listPayloadTables(dataDir)[1] as string;
  flip(table, statSync(table).size >> 1, 0);

  const second = await start();
  t.teardown(() => second.close());
  t.match(await second.failed, { code: 'storageDamaged', message: /table file .* checksum/ });

  await t.rejects(start(), { code: 'storageDamaged', message: /--salvage-to/ });
});
