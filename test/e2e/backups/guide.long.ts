/**
 * Runs the commands for a store in docs/operations/backup.md and restore.md, on a
 * cluster that has no recovery key yet. page-commands.test.ts lists the headings that it leaves to
 * this file, and fails if any other block of those pages is not run.
 */
import { BUCKET, skipWithout, startStore } from '../../support/backups/stores.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(0);

const skip = skipWithout('garage') || skipWithout('age-keygen');

t.test('the commands of the guide work with Garage', { skip }, async (t) => {
  const { address, env } = await startStore(t, 'garage');
  const plainText = 'without quorate init, the cluster has no recovery key';
  const cluster = await TestCluster.start(t, { managers: 1, workers: [], plainText });
  const terminal = new Terminal(t, { ...env, QUORATE_MANAGERS: cluster.local.addresses.join() });

  const blocks = BLOCKS.filter(
    ({ page, language }) =>
      /^docs\/operations\/(backup|restore)\.md$/.test(page) && language === 'sh',
  );
  /** Runs the commands under a heading of the guide, and returns their output. */
  const follow = async (heading: string): Promise<string> => {
    let output = '';
    for (const { text } of blocks.filter((block) => block.heading === heading))
      for (const line of text.trim().split('\n'))
        output += await terminal.run(
          line
            .replace('my-bucket', BUCKET)
            .replace('https://s3.example', address.endpoint)
            .replace('eu-1', address.region),
        );
    return output;
  };

  await cluster.client.submit('nobody', null, { id: 'kept' });
  t.match(await follow('Set the store'), /is in the store\nID +MADE.*\n\S+ .* ago +state /);
  t.match(
    await follow('Change the settings'),
    /every +5m\nkeep +the newest 12, .* 48 hours and 90 days\n[^\n]+\n$/,
  );
  t.match(await follow('Watch the backups'), /is complete, and the key opens it/);
  t.match(await follow('Decrypt a backup with age'), /It holds 1 task not finished/);

  await cluster.stop();
  t.match(
    await follow('Restore from the store'),
    /It holds 1 task not finished.*begins when its manager starts/s,
  );
});
