import { MAX_CHANNELS } from '../../../../src/model/channel.js';
import type { Command } from '../../../../src/model/command.js';
import { revision } from '../../../../src/model/ids.js';
import t from '../../../exact-tap.js';
import { Story, times } from './story.js';

const put = (name: string): Command => ({
  type: 'putChannel',
  settings: { name, format: 'slack', include: [], exclude: [] },
  target: { url: 'https://example.com', authorization: null },
});

t.test('a channel that does not exist, or has another receiver by now', async () => {
  const c = new Story();
  const notFound = { code: 'channelNotFound', id: 'ops' } as const;
  const progress = { id: 'ops', revision: revision(0), problems: [], lastDelivery: null };
  c.refuses({ type: 'removeChannel', id: 'ops' }, notFound);
  c.refuses({ type: 'recordChannel', ...progress }, notFound);
  c.accepts(put('ops')).refuses({ type: 'recordChannel', ...progress }, notFound);
  const current = {
    type: 'recordChannel',
    ...progress,
    revision: c.one(put('new'), 'ok').revision,
    id: 'new',
  } as const;
  c.accepts(current, { type: 'removeChannel', id: 'new' });
  c.refuses(current, { ...notFound, id: 'new' });
});

t.test('a full list of channels still lets a channel be replaced', async () => {
  const c = new Story().accepts(...times(MAX_CHANNELS, (index) => put(`c${index}`)));
  c.refuses(put('more'), { code: 'tooManyChannels' });
  c.accepts(put('c1'));
});
