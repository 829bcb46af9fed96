import type { ServerId } from '../../../raft/ids.js';
import type { MonotonicTime } from '../../model/time.js';
import type { Status } from '../../../raft/index.js';

interface Peer {
  /** The peer has all entries that the log held at this time. */
  caughtUpAtMs: MonotonicTime;
  /**
   * The last index of the log at `targetMs`. Once the peer has it, it has caught up to that time.
   */
  target: number;
  targetMs: number;
  behind: boolean;
}

/** Measures how far the other managers are behind the leader, in milliseconds. */
export class ReplicationLag {
  #peers = new Map<ServerId, Peer>();

  /** Called at intervals, with null while this manager does not lead. */
  observe(status: Pick<Status, 'progress' | 'lastIndex'> | null, nowMs: MonotonicTime): void {
    const peers = new Map<ServerId, Peer>();
    for (const { server, match } of status?.progress ?? []) {
      const target = status?.lastIndex as number;
      const peer = this.#peers.get(server) ?? {
        caughtUpAtMs: nowMs,
        target,
        targetMs: nowMs,
        behind: false,
      };
      peer.behind = match < target;
      if (match >= peer.target) {
        peer.caughtUpAtMs = peer.behind ? peer.targetMs : nowMs;
        peer.target = target;
        peer.targetMs = nowMs;
      }
      peers.set(server, peer);
    }
    this.#peers = peers;
  }

  /** Yields the lag of each manager in milliseconds. Yields nothing unless this manager leads. */
  *read(nowMs: MonotonicTime): Generator<readonly [ServerId, number]> {
    for (const [server, { behind, caughtUpAtMs }] of this.#peers)
      yield [server, behind ? nowMs - caughtUpAtMs : 0];
  }
}
