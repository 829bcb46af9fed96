/**
 * Encodes and decodes what managers tell each other outside of the log, as JSON. The types are
 * described in transport.ts. An optional field that is invalid is left out.
 */
import type { ServerId, Term } from '../../../raft/ids.ts';
import type { Session } from '../../model/ids.ts';
import { parseHeartbeat, type WorkerHeartbeat } from '../../protocol/worker-messages.ts';
import type { ClusterFlags } from '../shared/cluster-flags.ts';
import type { DiskSpace } from '../shared/disk-space.ts';
import { decodeJson, encodeJson, isCount } from './handshake.ts';
import type { DigestReport, HandoffState, MachineStatus, StateDigest } from './transport.ts';

export const encodeWorkerHeartbeats = (heartbeats: readonly WorkerHeartbeat[]): Uint8Array =>
  encodeJson({ heartbeats });

/** Leaves out invalid heartbeats. */
export function decodeWorkerHeartbeats(payload: Uint8Array): WorkerHeartbeat[] {
  const heartbeats = decodeJson(payload)?.heartbeats;
  return Array.isArray(heartbeats) ? heartbeats.flatMap((raw) => parseHeartbeat(raw) ?? []) : [];
}

/** Returns null if the bytes are invalid. */
export function decodeHandoff(payload: Uint8Array): HandoffState | null {
  const raw = decodeJson(payload);
  if (raw === null || !isCount(raw.term) || !isCount(raw.at)) return null;
  if (!Array.isArray(raw.silent) || !raw.silent.every(isCount)) return null;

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

  const { wallMs, readyIndex } = raw;
  const optional = {
    ...(raw.isBackupFailing === true ? { isBackupFailing: true } : null),
    ...(isCount(raw.proxySilentMs) ? { proxySilentMs: raw.proxySilentMs } : null),
    ...(isServerList(raw.missingLinks) ? { missingLinks: raw.missingLinks } : null),
    ...(isFlags(raw.flags) ? { flags: raw.flags } : null),
    ...(isCount(raw.heapCapacityBytes) ? { heapCapacityBytes: raw.heapCapacityBytes } : null),
    ...(isDigestReport(raw.verification) ? { verification: raw.verification } : null),
  };

  if (raw.disk === null) return { wallMs, readyIndex, disk: null, ...optional };

  const disk = parseDiskSpace(raw.disk as Partial<DiskSpace>);
  if (disk === null) return null;
  return {
    wallMs,
    readyIndex,
    disk,
    // Only a manager that knows its free space can find a snapshot too large.
    ...(raw.snapshotTooLarge === true && { snapshotTooLarge: true }),
    ...optional,
  };
}

function parseDiskSpace(raw: Partial<DiskSpace>): DiskSpace | null {
  if (typeof raw !== 'object') return null;
  const { freeBytes, sizeBytes, backlogBytes, compactionBytes, snapshotBytes } = raw;
  if (!isCount(freeBytes) || !isCount(sizeBytes)) return null;

  return {
    freeBytes,
    sizeBytes,
    ...(isCount(backlogBytes) && isCount(compactionBytes) && { backlogBytes, compactionBytes }),
    ...(isCount(snapshotBytes) && { snapshotBytes }),
  };
}

const isServerList = (value: unknown): value is ServerId[] =>
  Array.isArray(value) && value.every(isCount);

const isFlags = (value: unknown): value is ClusterFlags =>
  typeof value === 'object' && value !== null && Object.values(value).every(isCount);
