/**
 * What users leave on real machines: volumes, a service, logs, a secret, a schedule and a waiting
 * saga. An earlier release plays the story and is killed, and this build must find everything.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { QuorateClient } from '../../../src/client/index.ts';
import type { Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

/** More output than a result holds, so that only the log on the node has all of it. */
const LOG_LINES = 30_000;

const HANDLERS = `export default {
  async order(_, { step, waitForSignal }) {
    const receipt = await step('charge', () => 'receipt of ' + process.env.RELEASE, { undo: () => {} });
    return [receipt, await waitForSignal('delivered')];
  },
};
`;

/** Returns the path of the module with the handlers. */
export function writeHandlers(folder: string): string {
  const path = join(folder, 'handlers.mjs');
  writeFileSync(path, HANDLERS);
  return path;
}

const sh = (script: string) => ['sh', '-c', script];
export const pinTo = (node: string) => [
  { label: 'node.id', operator: 'in' as const, values: [node] },
];

/** Each start of the service adds a line to both its volumes, with the value of its secret. */
const describeNotes = (node: string) => ({
  name: 'notes',
  secrets: ['KEY'],
  services: {
    app: {
      command:
        sh(`echo "started with $KEY" | tee -a $QUORATE_VOLUME_FILES/text $QUORATE_VOLUME_DB/text
        exec sleep 1h`),
      secrets: ['KEY'],
      constraints: pinTo(node),
      volumes: [{ name: 'db' }, { name: 'files' }],
      update: { minHealthyTime: 0 },
    },
  },
  volumes: {
    db: {
      backup: {
        dump: sh('base64 $QUORATE_VOLUME_DB/text'),
        restore: sh('base64 --decode > $QUORATE_VOLUME_DB/text'),
        ready: ['true'],
      },
    },
    files: { backup: { live: true } },
  },
});

/** Reads the file `text` in a volume. */
async function readVolume(client: QuorateClient, name: string): Promise<string> {
  const variable = `QUORATE_VOLUME_${name.replace('.', '_').toUpperCase()}`;
  const run = { type: 'exec', argv: sh(`cat $${variable}/text`) } as const;
  const { id } = await client.submit({ run, volumes: [{ name, readOnly: true }], maxAttempts: 1 });
  return (await client.waitFor(id)).result?.output ?? '';
}

export const SERVICE_VOLUMES = ['notes.db', 'notes.files'];

/** How many starts of the service a volume has seen. */
const countStarts = async (client: QuorateClient, volume: string): Promise<number> =>
  (await readVolume(client, volume)).match(/^started with the old secret$/gm)?.length ?? 0;

const untilPending = (client: QuorateClient, id: string, reason: string) =>
  waitFor(`${id} to wait`, async () => (await client.getTask(id)).pendingReason === reason);

/** The service runs on the first of the nodes. One of the nodes must have the handlers. */
export async function playMachineStory(client: QuorateClient, nodes: readonly string[]) {
  for (const node of nodes) {
    const script = `echo "kept on ${node}" > $QUORATE_VOLUME_${node.toUpperCase()}/text; seq ${LOG_LINES}; false`;
    await client.submit({
      id: `fill-${node}`,
      run: { type: 'exec', argv: sh(script) },
      constraints: pinTo(node),
      volumes: [{ name: node }],
      queue: 'kept',
      maxAttempts: 2,
      backoff: { delay: '1h', maxDelay: '1h' },
      logRetention: '36500d',
    });
    await untilPending(client, `fill-${node}`, 'backoff');
  }
  // Fixtures are read for years. Retention would remove these tasks if they ever finished.
  await client.queues.pause('kept');

  await client.secrets.set('notes', { KEY: 'the old secret' });
  await client.apply(describeNotes(nodes[0] as string));
  await client.services.waitFor('notes.app');
  for (const volume of SERVICE_VOLUMES)
    await waitFor('the first start', async () => (await countStarts(client, volume)) === 1);

  await client.schedules.upsert('yearly', {
    cron: '0 0 1 1 *',
    task: { run: { type: 'exec', argv: ['true'] } },
  });

  await client.submit('order', null, { id: 'order', unique: { key: 'seat' } });
  await untilPending(client, 'order', 'suspended');
}

/** `release` has played the story, with that number in the variable RELEASE of its workers. */
export async function checkMachineStory(
  t: Test,
  client: QuorateClient,
  { nodes, release }: { nodes: readonly string[]; release: string },
): Promise<void> {
  for (const node of nodes) {
    t.equal(await readVolume(client, node), `kept on ${node}\n`);

    let log = '';
    for await (const { bytes } of client.logs(`fill-${node}`)) log += Buffer.from(bytes);
    const lines = Array.from({ length: LOG_LINES }, (_, index) => `${index + 1}\n`);
    t.ok(log === lines.join(''), `${node} has the whole log`);
  }

  for (const volume of SERVICE_VOLUMES)
    await waitFor(
      `a start on the old ${volume}`,
      async () => (await countStarts(client, volume)) > 1,
    );
  t.match(await client.schedules.get('yearly'), { cron: '0 0 1 1 *' });

  await t.rejects(client.submit('order', null, { unique: { key: 'seat' } }), {
    code: 'uniqueConflict',
  });
  await client.signal('order', 'delivered', 'at home');
  t.same((await client.waitFor('order')).result?.value, [`receipt of ${release}`, 'at home']);
}
