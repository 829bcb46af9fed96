import { join } from 'node:path';
import { NO_SERVER } from '../../../raft/ids.ts';
import { readChecksummed, writeChecksummed } from '../../../storage/checksummed-file.ts';
import { createAlert } from '../../model/alert.ts';
import type { Channel, ChannelTarget, Problem } from '../../model/channel.ts';
import { createMessage, isMuted, type NotifierContext } from './context.ts';
import { Courier } from './delivery.ts';
import { hasTarget } from './leader.ts';
import { toItem } from './message.ts';
import { Outbox, summarizeProblems } from './outbox.ts';

/** The key is the name and the revision of a channel. The times in these problems are dates. */
export type Notices = Readonly<Record<string, readonly Problem[]>>;

/**
 * Stores what a manager has announced on its own, since nothing can be committed without a leader.
 * People often restart the managers during an outage, and the end of the outage must still be
 * announced afterwards.
 */
export interface NoticeStore {
  load(): Notices;
  /** May throw, for example if the disk is full. */
  save(notices: Notices): void;
}

export function createNoticeFile(directory: string): NoticeStore {
  const path = join(directory, 'no-leader');
  return {
    load: () => (readChecksummed(path) ?? {}) as Notices,
    save: (notices) => writeChecksummed(path, notices),
  };
}

/** Lets one manager announce that it sees no leader, and later that it sees a leader again. */
export class LeaderlessNotifier {
  readonly #context: NotifierContext;
  readonly #store: NoticeStore;
  readonly #outboxes = new Map<string, { revision: number; outbox: Outbox }>();
  /** The cluster's time stands still without a leader, so dates take its place here. */
  readonly #startedAt: number;
  /** Added to the monotonic clock, this gives a date that never jumps. */
  readonly #offsetMs: number;
  /** The contents of the store. Null until the first outbox needs them. */
  #saved: Notices | null = null;

  constructor(context: NotifierContext, store: NoticeStore) {
    this.#context = context;
    this.#store = store;
    this.#startedAt = context.dateMs();
    this.#offsetMs = this.#startedAt - context.clock.nowMs();
  }

  tick(): Promise<void>[] {
    const { sources, clock } = this.#context;
    const { replica, config } = sources;
    const { channels } = replica.state.notifications;
    this.#closeOutdatedOutboxes(channels);

    const text = `Manager ${config.name} sees no leader. Either a majority of the managers is down, or ${config.name} is cut off from the others while the cluster keeps working.`;
    const observation = {
      nowMs: clock.nowMs() + this.#offsetMs,
      alerts: replica.leaderId === NO_SERVER ? [createAlert('noLeader', null, text)] : [],
      observingSince: this.#startedAt,
      isHidden: () => false,
      isMuted: isMuted(this.#context),
    };

    return [...channels.values()].filter(hasTarget).map(async (channel) => {
      const key = `${channel.name} ${channel.revision}`;
      const outbox = this.#getOutbox(channel, key);
      await outbox.update(channel, observation, (reports) => {
        // The times in these problems are dates already, so they need no conversion.
        const items = reports.map((report) => toItem(report, (at: number): number => at));
        return { ...createMessage(this.#context, items), manager: config.name };
      });
      this.#save(key, outbox.problems);
    });
  }

  /** Closes the outboxes of channels that have been changed or deleted. */
  #closeOutdatedOutboxes(channels: ReadonlyMap<string, Channel>): void {
    for (const [name, { revision, outbox }] of this.#outboxes) {
      if (channels.get(name)?.revision === revision) continue;
      outbox.courier.close();
      this.#outboxes.delete(name);
    }
  }

  /** A new outbox begins with the problems that were saved under `key` before a restart. */
  #getOutbox(channel: Channel & { target: ChannelTarget }, key: string): Outbox {
    const { name, revision, target } = channel;
    this.#saved ??= this.#store.load();
    const known = this.#outboxes.get(name);
    if (known !== undefined) return known.outbox;

    const courier = new Courier(this.#context, channel, target, null);
    const outbox = new Outbox(courier, this.#saved[key] ?? []);
    this.#outboxes.set(name, { revision, outbox });
    return outbox;
  }

  close(): void {
    for (const { outbox } of this.#outboxes.values()) outbox.courier.close();
  }

  /** An ordinary election leaves only a pending problem, which is not worth a write. */
  #save(key: string, all: readonly Problem[]): void {
    const problems = all.filter(({ phase }) => phase !== 'pending');
    const { [key]: before = [], ...others } = this.#saved ?? {};
    if (summarizeProblems(problems) === summarizeProblems(before)) return;
    this.#saved = problems.length === 0 ? others : { ...others, [key]: problems };
    this.#store.save(this.#saved);
  }
}
