/**
 * The routes for notification channels, which are the addresses to which alerts are sent.
 *
 * A channel with the format `heartbeat` gets no alerts, so it cannot be filtered or muted. A
 * channel's `target` holds its URL and credentials, and is null if a restore has left them out.
 */

import type { Channel, ChannelTarget, Delivery } from '../../../model/channel.ts';
import { fieldError } from '../../../protocol/errors.ts';
import type {
  ChannelDefinition,
  ChannelView,
  DeliveryView,
} from '../../../protocol/schemas/channels.ts';
import { hasTarget } from '../../notify/leader.ts';
import { channelNotFound } from '../../shared/errors.ts';
import { measureJson } from '../../shared/json-size.ts';
import { requireDuration } from '../../tasks/options.ts';
import { implement } from '../api.ts';
import type { HandlersOptions } from './options.ts';
import { proposeForRevision, proposeOrThrow } from './propose.ts';

export function channelHandlers({ replica, notifier }: HandlersOptions) {
  const getChannel = (name: string): Channel => {
    const channel = replica.state.notifications.channels.get(name);
    if (channel === undefined) throw channelNotFound(name);
    return channel;
  };

  const toView = (channel: Channel): ChannelView => {
    const { name, format, include, exclude } = channel;
    const last = notifier?.getLastDelivery(channel) ?? channel.lastDelivery;
    const until = replica.state.notifications.mutedUntil ?? 0;
    const isMuted = format !== 'heartbeat' && until > replica.dateMs();
    const getState = (): ChannelView['state'] => {
      if (channel.target === null) return 'off';
      if (last?.error) return 'failing';
      return isMuted ? 'muted' : 'active';
    };

    return {
      name,
      format,
      include: [...include],
      exclude: [...exclude],
      state: getState(),
      mutedUntil: isMuted ? until : null,
      lastDelivery: last && toDeliveryView(last),
    };
  };

  return implement({
    listChannels: async () => {
      await replica.read();
      const channels = [...replica.state.notifications.channels.values()];
      return { channels: channels.map(toView).sort((a, b) => (a.name < b.name ? -1 : 1)) };
    },

    putChannel: async ({ body }, { caller }) => {
      const { name, format, include = [], exclude = [] } = body;
      const target = toTarget(body);
      if (format === 'heartbeat' && include.length + exclude.length > 0)
        throw fieldError(
          ['format'],
          'a heartbeat channel gets no alerts: leave out include and exclude',
        );
      const both = include.find((code) => exclude.includes(code));
      if (both !== undefined) throw fieldError(['exclude'], `${both} is also included`);

      const settings = { name, format, include, exclude };
      const command = { type: 'putChannel', settings, target } as const;
      await proposeOrThrow(
        replica,
        command,
        caller,
        measureJson(command, Number.POSITIVE_INFINITY),
      );
      return toView(getChannel(name));
    },

    removeChannel: async ({ params: { id } }, { caller }) => {
      await replica.read();
      return proposeForRevision(replica, { type: 'removeChannel', id }, caller);
    },

    testChannel: async ({ params: { id } }, { caller }) => {
      await replica.read();
      const channel = getChannel(id);
      // A note changes nothing, and only adds a record to the audit log.
      await proposeOrThrow(
        replica,
        { type: 'note', action: 'testChannel', kind: 'channel', id },
        caller,
      );

      const toFailedDelivery = (error: string) => ({ at: replica.dateMs(), status: null, error });
      if (notifier === undefined)
        return toFailedDelivery('a cluster for tests sends no notifications');
      if (!hasTarget(channel))
        return toFailedDelivery(
          'the channel is switched off, because a restore has left out its URL',
        );
      return toDeliveryView(await notifier.test(channel));
    },

    muteChannels: async ({ body }, { caller }) => {
      const durationMs = requireDuration('duration', body.duration);
      await replica.read();
      const until = durationMs === 0 ? null : Math.round(replica.dateMs() + durationMs);
      await proposeOrThrow(replica, { type: 'muteChannels', until }, caller);
      return { mutedUntil: until };
    },
  });
}

const toDeliveryView = ({ at, status, error }: Delivery): DeliveryView => ({
  at: Math.round(at),
  status,
  error,
});

/** The errors do not repeat the values, because both values are secrets. */
function toTarget({ url, authorization }: ChannelDefinition): ChannelTarget {
  if (!/^https?:\/\/\S+$/i.test(url) || !URL.canParse(url))
    throw fieldError(['url'], 'expected one address that begins with https:// or http://');
  if (authorization !== undefined && !/^[!-~][ -~]*$/.test(authorization))
    throw fieldError(['authorization'], 'expected one line of ASCII, such as "Bearer TOKEN"');
  return { url, authorization: authorization ?? null };
}
