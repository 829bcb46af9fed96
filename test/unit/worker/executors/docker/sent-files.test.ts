import type { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import type { FolderEntry } from '../../../../../src/shared/folder-archive.ts';
import { putWorkDirectory } from '../../../../../src/worker/executors/docker/sent-files.ts';
import t from '../../../../support/exact-tap.ts';

const NOW = 1_800_000_000_000;

/** How long the start of a container is delayed by files of these ages. */
async function measureDelay(agesMs: number[], collect: string[]): Promise<number> {
  let delayMs = 0;
  const clock = {
    wallMs: () => NOW,
    after(ms: number, call: () => void) {
      delayMs += ms;
      setImmediate(call);
      return { cancel() {} };
    },
  };
  const docker = {
    containers: { inspect: async () => ({ Config: { User: '1:1' } }) },
    archives: {
      read: async () => null,
      extractUntil: (_id: string, archive: Readable) => buffer(archive),
    },
  };
  const file = { type: 'file', size: 0, isExecutable: false, content: Buffer.alloc(0) } as const;
  const sent = agesMs.map(
    (ms): FolderEntry => ({ ...file, path: `out/${ms}`, mtime: new Date(NOW - ms) }),
  );

  await putWorkDirectory(
    { docker, clock } as never,
    'c',
    { collect } as never,
    sent,
    new AbortController().signal,
  );
  return delayMs;
}

t.test('a container that collects starts when a rewrite would show in whole seconds', async (t) => {
  t.equal(await measureDelay([60_000, 300, 900], ['out']), 1700);
  t.equal(await measureDelay([60_000], ['out']), 0);
  t.equal(await measureDelay([300], []), 0, 'nothing is collected');
  t.equal(await measureDelay([300], ['other']), 0, 'the fresh file is not collected');
  t.equal(await measureDelay([-3_600_000, 300], ['out']), 1700, 'a file from the future');
});
