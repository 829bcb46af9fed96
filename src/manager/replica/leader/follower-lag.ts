import type { ServerId } from '../../../../raft/ids.ts';
import type { RaftStatus } from '../../../../raft/index.ts';
import type { MonotonicTime } from '../../../model/time.ts';

interface Peer {
  /** The peer has all entries that the log held at this time. */
  caughtUpAt: MonotonicTime;
  /**
   * The last log index at the time `targetAt`. Once the peer has that index, it has caught up to
   * that time.
   */
  target: number;
  targetAt: number;
  /** Whether the peer lacked any entry at the last observation. */
  behind: boolean;
}

/** Measures how far the other managers are behind the leader, in milliseconds. */
export class ReplicationLag {
  #peers = new Map<ServerId, Peer>();

  /** Called at intervals, with null while this manager does not lead. */
  observe(status: Pick<RaftStatus, 'progress' | 'lastIndex'> | null, nowMs: MonotonicTime): void {
    const peers = new Map<ServerId, Peer>();
    if (status === null) {
      this.#peers = peers;
      return;
    }

    const target = status.lastIndex;
    for (const { server, match } of status.progress) {
      const peer = this.#peers.get(server) ?? {
        caughtUpAt: nowMs,
        target,
        targetAt: nowMs,
        behind: false,
      };

      // `match` is the last index that the peer is known to have. Under load a peer is nearly
      // always behind the end of the log, so its target only moves on once it has been reached.
      peer.behind = match < target;
      if (match >= peer.target) {
        peer.caughtUpAt = peer.behind ? peer.targetAt : nowMs;
        peer.target = target;
        peer.targetAt = nowMs;
      }
      peers.set(server, peer);
    }
    this.#peers = peers;
  }

  /** Yields the lag of each manager in milliseconds. Yields nothing unless this manager leads. */
  *read(nowMs: MonotonicTime): Generator<readonly [ServerId, number]> {
    for (const [server, { behind, caughtUpAt }] of this.#peers)
      yield [server, behind ? nowMs - caughtUpAt : 0];
  }
}
