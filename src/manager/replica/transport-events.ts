import { NO_SERVER } from '../../../raft/ids.ts';
import { type Message, NO_ROUND } from '../../../raft/message.ts';
import type { TransportEvents } from '../peers/transport.ts';
import type { PartsContext } from './context.ts';
import type { Failover } from './leader/failover.ts';
import type { HeartbeatDelay } from './leader/heartbeat-delay.ts';
import type { LeaderRole } from './leader/role.ts';
import type { MachineMonitor } from './machine-monitor.ts';
import type { SnapshotReceiver } from './snapshots/receiver.ts';
import type { Ticker } from './ticker.ts';
import type { Verifier } from './verifier.ts';

interface Receivers {
  readonly ticker: Ticker;
  readonly heartbeatDelay: HeartbeatDelay;
  readonly failover: Failover;
  readonly monitor: MachineMonitor;
  readonly role: LeaderRole;
  readonly snapshotReceiver: SnapshotReceiver;
  readonly verifier: Verifier;
}

/**
 * Passes whatever arrives from the other managers to the Raft core, or to a part of the replica.
 */
export function createTransportEvents(
  { core, isAlive, isRunning, step, clock }: PartsContext,
  { ticker, heartbeatDelay, failover, monitor, role, snapshotReceiver, verifier }: Receivers,
): TransportEvents {
  // While a long message from the leader is arriving, a follower waits longer for its leader. For
  // just as long, the follower must not help to elect another manager, whose own packets from the
  // leader may have been dropped.
  const awaitsLongMessage = (): boolean =>
    heartbeatDelay.isLongMessageInTransit(clock.nowMs()) &&
    isAlive() &&
    !core().isLeader &&
    core().leader !== NO_SERVER;

  const isIgnored = (message: Message): boolean => {
    // A follower with a full disk falls behind, rather than failing a write.
    if (message.type === 'appendRequest') return message.entries.length > 0 && monitor.dropsEntries;
    if (message.type === 'preVoteRequest') return awaitsLongMessage();
    // A stopping manager must not take over leadership.
    return message.type === 'timeoutNow' && !isRunning();
  };

  return {
    message: (message) => {
      // An idle replica sleeps through its ticks. Raft must get those ticks before the message.
      ticker.catchUp();
      // A response without a round means that the follower is still receiving a long message.
      if (message.type === 'heartbeatResponse' && message.round === NO_ROUND)
        heartbeatDelay.recordLongMessage(message.from, clock.nowMs());
      else if (message.type === 'heartbeat' || message.type === 'heartbeatResponse')
        heartbeatDelay.record(message, clock.nowMs());

      if (!isIgnored(message)) step({ type: 'message', message });
    },
    receiving: (server) => {
      ticker.catchUp();
      if (step({ type: 'receiving', server }).code === 'ok')
        heartbeatDelay.recordLongMessage(server, clock.nowMs());
    },
    unreachable: (server) => {
      step({ type: 'unreachable', server });
    },
    refused: (server) => {
      if (isRunning()) failover.onRefused(core(), server);
    },
    handoff: (handoff) => role.receive(handoff),
    workerHeartbeats: (heartbeats) => role.leadership?.recordHeartbeats(heartbeats),
    machineStatus: (from, status) => {
      monitor.machines.record(from, status, clock.nowMs());
      if (isAlive()) verifier.receive(from, status.verification?.digests ?? []);
    },
    snapshot: (from, term, meta, chunks) => snapshotReceiver.receive(from, term, meta, chunks),
  };
}
