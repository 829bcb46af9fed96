/**
 * Refused commands about notification channels.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed.
 */

import { MAX_CHANNELS } from '../../../../src/model/channel.ts';
import type { Command } from '../../../../src/model/command.ts';
import { revision } from '../../../../src/model/ids.ts';
import { Story, times } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const putChannel = (name: string): Command => ({
  type: 'putChannel',
  settings: { name, format: 'slack', include: [], exclude: [] },
  target: { url: 'https://example.com', authorization: null },
});

t.test('a channel that does not exist, or has another receiver by now', async () => {
  const cluster = new Story();
  const notFound = { code: 'channelNotFound', id: 'ops' } as const;
  // `recordChannel` stores what was delivered. It must name the channel's current revision.
  const progress = { id: 'ops', revision: revision(0), problems: [], lastDelivery: null };

  cluster.refuses({ type: 'removeChannel', id: 'ops' }, notFound);
  cluster.refuses({ type: 'recordChannel', ...progress }, notFound);
  cluster.accepts(putChannel('ops')).refuses({ type: 'recordChannel', ...progress }, notFound);

  const current = {
    type: 'recordChannel',
    ...progress,
    revision: cluster.one(putChannel('new'), 'ok').revision,
    id: 'new',
  } as const;
  cluster.accepts(current, { type: 'removeChannel', id: 'new' });
  cluster.refuses(current, { ...notFound, id: 'new' });
});

t.test('a full list of channels still lets a channel be replaced', async () => {
  const cluster = new Story().accepts(...times(MAX_CHANNELS, (index) => putChannel(`c${index}`)));
  cluster.refuses(putChannel('more'), { code: 'tooManyChannels' });
  cluster.accepts(putChannel('c1'));
});
