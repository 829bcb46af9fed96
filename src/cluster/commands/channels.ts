/* A *channel* is a receiver, such as a webhook, to which the leader announces alerts. */

import { acceptsAlert, type Channel, MAX_CHANNELS } from '../../model/channel.ts';
import type { CommandOf, Outcome } from '../../model/command.ts';
import type { ApplyContext, ClusterState } from '../state/state.ts';

function store({ notifications, dirty }: ClusterState, channel: Channel): void {
  notifications.channels.set(channel.name, channel);
  dirty.channels.set(channel.name, channel);
}

/** Adds a channel, or replaces the channel with the same name. */
export function putChannel(
  { state, index }: ApplyContext,
  { settings, target }: CommandOf<'putChannel'>,
): Outcome {
  const { channels } = state.notifications;
  const before = channels.get(settings.name);
  if (before === undefined && channels.size >= MAX_CHANNELS) return { code: 'tooManyChannels' };

  const isSameReceiver =
    before?.format === settings.format &&
    before.target?.url === target.url &&
    before.target.authorization === target.authorization;
  if (isSameReceiver) store(state, { ...before, ...settings });
  else {
    // The new receiver has heard nothing yet, so the problems that are open will be announced
    // again.
    const problems = (before?.problems ?? [])
      .filter(({ alert }) => acceptsAlert(settings, alert))
      .map((problem) => ({ ...problem, announced: null }));
    store(state, { ...settings, target, revision: index, problems, lastDelivery: null });
  }

  state.recorder.record('channel', settings.name, null, 'set');
  return { code: 'ok', revision: index };
}

export function removeChannel(
  { state, index }: ApplyContext,
  { id }: CommandOf<'removeChannel'>,
): Outcome {
  if (!state.notifications.channels.delete(id)) return { code: 'channelNotFound', id };
  state.dirty.channels.set(id, null);
  state.recorder.record('channel', id, 'set', null);
  return { code: 'ok', revision: index };
}

/** Stores the leader's progress, unless the channel has been given another receiver meanwhile. */
export function recordChannel(
  { state, index }: ApplyContext,
  { id, revision, problems, lastDelivery }: CommandOf<'recordChannel'>,
): Outcome {
  const channel = state.notifications.channels.get(id);
  if (channel?.revision !== revision) return { code: 'channelNotFound', id };
  store(state, { ...channel, problems, lastDelivery });
  return { code: 'ok', revision: index };
}

export function muteChannels(
  { state, index }: ApplyContext,
  { until }: CommandOf<'muteChannels'>,
): Outcome {
  state.notifications.mutedUntil = until;
  state.dirty.mute = true;
  state.recorder.record('channel', '*', null, until === null ? 'unmuted' : 'muted');
  return { code: 'ok', revision: index };
}
