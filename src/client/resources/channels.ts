import type { Duration } from '../../model/text/durations.ts';
import type {
  ChannelDefinition,
  ChannelView,
  DeliveryView,
} from '../../protocol/schemas/channels.ts';
import type { Caller } from '../caller.ts';
import type { List } from '../list.ts';

/**
 * How much longer than other requests a test may take, because the leader waits for the receiver.
 */
const TEST_WAIT_MS = 10_000;

/**
 * `client.channels`: where the cluster sends notifications about its alerts
 * (docs/operations/notifications.md). Every call except `list` needs the role admin.
 */
export class ChannelsApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /** All channels with their last deliveries, sorted by name. No call returns a channel's URL. */
  list(): List<ChannelView> {
    return this.#caller.list('listChannels', {}, (page) => page.channels);
  }

  /**
   * Adds a channel, or replaces the channel that has this name. An application can call this at
   * each start, because nothing is announced again unless the receiver has changed.
   * @throws QuorateError invalidRequest, also if there are already 16 channels; permissionDenied;
   * upgradeUnfinished.
   */
  upsert(name: string, definition: Omit<ChannelDefinition, 'name'>): Promise<ChannelView> {
    return this.#caller.request('putChannel', { body: { ...definition, name } });
  }

  /**
   * Sends a test message from the leader, even during a mute. If the receiver refuses the message,
   * or does not respond within 8 s, the call still resolves, and the result has an `error`.
   * @throws QuorateError channelNotFound.
   */
  test(name: string): Promise<DeliveryView> {
    return this.#caller.request(
      'testChannel',
      { params: { id: name } },
      this.#caller.limitsFor(TEST_WAIT_MS),
    );
  }

  /**
   * Sends no messages to any channel for `duration`, which is milliseconds or a text such as `2h`,
   * and at most 30 days. Heartbeats go on. The call replaces an earlier mute, and 0 ends the mute.
   * `mutedUntil` is in milliseconds since 1970.
   */
  mute(duration: Duration): Promise<{ mutedUntil: number | null }> {
    return this.#caller.request('muteChannels', { body: { duration } });
  }

  /**
   * Removes a channel.
   * @throws QuorateError channelNotFound.
   */
  delete(name: string): Promise<void> {
    return this.#caller.remove('removeChannel', name, 'channelNotFound');
  }
}
