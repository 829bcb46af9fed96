import type { Term } from '../../../raft/ids.js';
import type { Session } from '../../model/ids.js';
import { parseHeartbeat, type WorkerHeartbeat } from '../../protocol/worker-messages.js';
import type { ClusterFlags } from '../shared/cluster-flags.js';
import type { DiskSpace } from '../shared/disk-space.js';
import { decodeJson, encodeJson } from './handshake.js';
import type { DigestReport, HandoffState, MachineStatus, StateDigest } from './transport.js';

export const encodeHandoff = (handoff: HandoffState): Uint8Array => encodeJson(handoff);
export const encodeMachineStatus = (status: MachineStatus): Uint8Array => encodeJson(status);
export const encodeWorkerHeartbeats = (heartbeats: readonly WorkerHeartbeat[]): Uint8Array =>
  encodeJson({ heartbeats });

/** Leaves out invalid heartbeats. */
export function decodeWorkerHeartbeats(payload: Uint8Array): WorkerHeartbeat[] {
  const heartbeats = decodeJson(payload)?.heartbeats;
  return Array.isArray(heartbeats) ? heartbeats.flatMap((each) => parseHeartbeat(each) ?? []) : [];
}

const isCount = (value: unknown): value is number =>
  Number.isSafeInteger(value) && (value as number) >= 0;

/** Returns null if the bytes are invalid. */
export function decodeHandoff(payload: Uint8Array): HandoffState | null {
  const raw = decodeJson(payload);
  if (
    raw === null ||
    !isCount(raw.term) ||
    !isCount(raw.at) ||
    !Array.isArray(raw.silent) ||
    !raw.silent.every(isCount)
  )
    return null;

  return {
    term: raw.term as Term,
    at: raw.at,
    silent: raw.silent as Session[],
    ...(isCount(raw.lagMs) && { lagMs: raw.lagMs }),
    ...(Array.isArray(raw.blockingQueues) && {
      blockingQueues: raw.blockingQueues.filter((name) => typeof name === 'string'),
    }),
  };
}

const isDigest = (digest: Partial<StateDigest> | null): boolean =>
  isCount(digest?.revision) &&
  typeof digest.hash === 'string' &&
  typeof digest.kinds === 'object' &&
  digest.kinds !== null;

function isDigestReport(value: unknown): value is DigestReport {
  const report = value as Partial<DigestReport> | null | undefined;
  return (
    isCount(report?.doneIndex) &&
    typeof report.hasDiverged === 'boolean' &&
    Array.isArray(report.digests) &&
    report.digests.every(isDigest)
  );
}

/** Returns null if the bytes are invalid. */
export function decodeMachineStatus(payload: Uint8Array): MachineStatus | null {
  const raw = decodeJson(payload);
  if (raw === null || !isCount(raw.wallMs) || !isCount(raw.readyIndex)) return null;

  const disk = raw.disk as Partial<DiskSpace> | null;
  const optional = {
    ...(raw.isBackupFailing === true ? { isBackupFailing: true } : null),
    ...(isCount(raw.proxySilentMs) ? { proxySilentMs: raw.proxySilentMs } : null),
    ...(isFlags(raw.flags) ? { flags: raw.flags } : null),
    ...(isCount(raw.heapCapacityBytes) ? { heapCapacityBytes: raw.heapCapacityBytes } : null),
    ...(isDigestReport(raw.verification) ? { verification: raw.verification } : null),
  };

  if (disk === null) return { wallMs: raw.wallMs, readyIndex: raw.readyIndex, disk, ...optional };
  if (typeof disk !== 'object' || !isCount(disk.freeBytes) || !isCount(disk.sizeBytes)) return null;
  const { backlogBytes, compactionBytes, snapshotBytes } = disk;
  const needed =
    isCount(backlogBytes) && isCount(compactionBytes) ? { backlogBytes, compactionBytes } : null;
  return {
    wallMs: raw.wallMs,
    readyIndex: raw.readyIndex,
    disk: {
      freeBytes: disk.freeBytes,
      sizeBytes: disk.sizeBytes,
      ...needed,
      ...(isCount(snapshotBytes) ? { snapshotBytes } : null),
    },
    ...(raw.snapshotTooLarge === true ? { snapshotTooLarge: true } : null),
    ...optional,
  };
}

const isFlags = (value: unknown): value is ClusterFlags =>
  typeof value === 'object' && value !== null && Object.values(value).every(isCount);
