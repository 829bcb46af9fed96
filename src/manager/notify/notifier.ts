import type { Channel, ChannelTarget, Delivery } from '../../model/channel.ts';
import { atNextPeriod, type Timer } from '../../shared/clock.ts';
import type { NotifierContext } from './context.ts';
import { LeaderNotifier } from './leader.ts';
import { LeaderlessNotifier, type NoticeStore } from './leaderless.ts';

const TICK_MS = 5000;

export interface NotifierOptions extends Omit<NotifierContext, 'dateMs' | 'count'> {
  readonly notices: NoticeStore;
}

/** The loop that sends a manager's notifications, from its construction until `stop`. */
export class Notifier {
  /** How many requests this manager has made to each channel that exists. */
  readonly counts = new Map<string, { success: number; failure: number }>();
  readonly #context: NotifierContext;
  readonly #leaderless: LeaderlessNotifier;
  #leader: LeaderNotifier | null = null;
  #timer: Timer;

  constructor({ notices, ...options }: NotifierOptions) {
    this.#context = {
      ...options,
      dateMs: () => options.sources.replica.dateMs(),
      count: (channel, outcome) => {
        this.counts.getOrInsertComputed(channel, () => ({ success: 0, failure: 0 }))[outcome] += 1;
      },
    };
    this.#leaderless = new LeaderlessNotifier(this.#context, notices);
    this.#timer = atNextPeriod(options.clock, TICK_MS, this.#tick);
  }

  /** Sends a test message. Throws the QuorateError noLeader unless this manager leads. */
  test(channel: Channel & { readonly target: ChannelTarget }): Promise<Delivery> {
    const leader = this.#getLeader();
    if (leader === null) throw this.#context.sources.replica.noLeader();
    return leader.test(channel);
  }

  getLastDelivery(channel: Channel): Delivery | null {
    return this.#getLeader()?.getLastDelivery(channel) ?? channel.lastDelivery;
  }

  /** Aborts all requests, and does not wait for any receiver. */
  stop(): void {
    this.#timer.cancel();
    this.#leader?.close();
    this.#leaderless.close();
  }

  /** The notifier of the current leadership, or null on a follower. Closes any earlier notifier. */
  #getLeader(): LeaderNotifier | null {
    const { leadership } = this.#context.sources.replica;
    const previous = this.#leader?.leadership ?? null;
    if (previous !== leadership) {
      this.#leader?.close();
      this.#leader = leadership && new LeaderNotifier(this.#context, leadership);
    }
    return this.#leader;
  }

  readonly #tick = (): void => {
    const { clock, sources } = this.#context;
    const { replica } = sources;
    this.#timer = atNextPeriod(clock, TICK_MS, this.#tick);
    // A manager that has diverged is stopping too. Its copy of the channels may be wrong.
    if (replica.isStopping || replica.isReplacing) return;

    const { channels } = replica.state.notifications;
    for (const name of this.counts.keys()) if (!channels.has(name)) this.counts.delete(name);
    if (channels.size === 0 && this.#leader === null) return;

    this.#run(() => this.#leaderless.tick());
    this.#run(() => this.#getLeader()?.tick() ?? []);
  };

  /** A mistake in the notifications must not stop the manager that they are meant to watch. */
  #run(start: () => readonly Promise<void>[]): void {
    const report = (error: unknown): void =>
      this.#context.logger.log('error', `notifications have failed: ${(error as Error).message}`);
    try {
      for (const work of start()) work.catch(report);
    } catch (error) {
      report(error);
    }
  }
}
