/**
 * If a follower needs entries that the leader has already compacted, the leader sends a snapshot of
 * its whole state instead. Any manager may have to take either side.
 */
import type { SnapshotMeta } from '../../../../raft/entry.js';
import type { ServerId, Term } from '../../../../raft/ids.js';
import type { IncomingChunks } from '../../peers/transport.js';
import type { SnapshotHost, SnapshotStats } from './host.js';
import { SnapshotReceiver } from './receiver.js';
import { SnapshotSender } from './sender.js';

/** Sends and receives snapshots: at most one to each peer, and one from the leader. */
export class Snapshots {
  readonly stats: SnapshotStats = {
    sent: 0,
    received: 0,
    receiveFailures: 0,
    resumed: 0,
    installed: 0,
  };
  readonly #sender: SnapshotSender;
  readonly #receiver: SnapshotReceiver;

  constructor(host: SnapshotHost) {
    this.#sender = new SnapshotSender(host, this.stats);
    this.#receiver = new SnapshotReceiver(host, this.stats);
  }

  get sending(): boolean {
    return this.#sender.sending;
  }

  get tooLarge(): boolean {
    return this.#receiver.tooLarge;
  }

  send(to: ServerId, term: Term): void {
    this.#sender.send(to, term);
  }

  /** Resolves with whether the snapshot was accepted. */
  receive(
    from: ServerId,
    term: Term,
    meta: SnapshotMeta,
    chunks: IncomingChunks,
  ): Promise<boolean> {
    return this.#receiver.receive(from, term, meta, chunks);
  }

  async close(): Promise<void> {
    this.#sender.close();
    await this.#receiver.dropKeptStage();
  }
}
