/** The schemas for notification channels, to which alerts are sent. */

import { type Static, Type } from 'typebox';
import { ALERT_KINDS, type AlertCode } from '../../model/alert-kinds.ts';
import { CHANNEL_FORMATS, CHANNEL_NAME_PATTERN } from '../../model/channel.ts';
import { Closed, Duration, Nullable } from './common.ts';

const Codes = (description: string) =>
  Type.Array(Type.Unsafe<AlertCode>(Type.Enum(Object.keys(ALERT_KINDS))), {
    maxItems: 256,
    description,
  });
const include = Codes('The codes of alerts that are sent in addition to the default ones');
const exclude = Codes('The codes of alerts that are never sent');
const format = Type.Enum(CHANNEL_FORMATS, {
  description:
    'What the receiver expects. A `heartbeat` channel gets a GET request every minute, and no alerts',
});

export const ChannelDefinitionSchema = Closed({
  name: Type.String({ pattern: CHANNEL_NAME_PATTERN }),
  format,
  url: Type.String({
    maxLength: 4096,
    writeOnly: true,
    description: 'The HTTP or HTTPS address of the receiver. It is kept as a secret',
  }),
  authorization: Type.Optional(
    Type.String({
      maxLength: 4096,
      writeOnly: true,
      description:
        'The value of the Authorization header, such as `Bearer TOKEN`. It is kept as a secret',
    }),
  ),
  include: Type.Optional(include),
  exclude: Type.Optional(exclude),
});
/** Where notifications go, and which alerts are sent there. */
export type ChannelDefinition = Static<typeof ChannelDefinitionSchema>;

export const DeliveryViewSchema = Type.Object({
  at: Type.Number({ description: 'When the attempt ended, in milliseconds since 1970' }),
  status: Nullable(Type.Integer({ description: 'The HTTP status, if the receiver has responded' })),
  error: Nullable(
    Type.String({ description: 'Why the attempt failed. It is null after a success' }),
  ),
});
/** One attempt to reach the receiver of a channel. */
export type DeliveryView = Static<typeof DeliveryViewSchema>;

const mutedUntil = Nullable(
  Type.Number({ description: 'When the current mute ends, in milliseconds since 1970' }),
);

export const ChannelViewSchema = Type.Object({
  name: Type.String(),
  format,
  include,
  exclude,
  state: Type.Enum(['active', 'muted', 'failing', 'off'], {
    description:
      'A channel is `failing` if its last delivery has failed, and `off` if a restore has left out its URL',
  }),
  mutedUntil,
  lastDelivery: Nullable(DeliveryViewSchema),
});
/** A notification channel. No response has its URL or its authorization header. */
export type ChannelView = Static<typeof ChannelViewSchema>;

export const ChannelsResponseSchema = Type.Object({ channels: Type.Array(ChannelViewSchema) });

export const MuteBodySchema = Closed({
  duration: Duration('duration', 'For how long no messages are sent. 0 ends the mute'),
});
export const MuteResponseSchema = Type.Object({ mutedUntil });
