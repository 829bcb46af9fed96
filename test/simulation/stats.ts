import type { WorkloadStats } from './workload.ts';

/** The counters of one run, summed over a campaign. */
export interface WorldStats {
  crashes: number;
  restarts: number;
  cleanStops: number;
  pauses: number;
  fatals: number;
  /** Damaged payloads that a manager found while it served. */
  lateDamages: number;
  /** Damaged disks, and those that peers had to repair. */
  damages: number;
  repairs: number;
  /** New empty disks, and rollbacks to an old copy. */
  newDisks: number;
  oldCopies: number;
  /** Clusters founded by empty disks, and clusters recovered from a single disk. */
  foundings: number;
  recoveries: number;
  /**
   * Managers restarted with a different build, and managers refused because their build is too old.
   */
  builds: number;
  tooOld: number;
  /** Accepted and refused tasks that use a feature of the next build. */
  news: number;
  newsRefused: number;
  snapshotsSent: number;
  snapshotsInstalled: number;
  snapshotsResumed: number;
  workerCrashes: number;
  workerStops: number;
  workersTakenOver: number;
  stateDigests: number;
  diskDigests: number;
  /** Digests that the managers made of their own state, and that equal an earlier one. */
  digestsConfirmed: number;
  /** Passes of the scheduler that were compared with a scan of all tasks and nodes. */
  fullScans: number;
  scansWithReservation: number;
  preemptions: number;
  workload: WorkloadStats;
}

export const newStats = (): WorldStats => ({
  crashes: 0,
  restarts: 0,
  cleanStops: 0,
  pauses: 0,
  fatals: 0,
  damages: 0,
  lateDamages: 0,
  repairs: 0,
  newDisks: 0,
  oldCopies: 0,
  foundings: 0,
  recoveries: 0,
  builds: 0,
  tooOld: 0,
  news: 0,
  newsRefused: 0,
  snapshotsSent: 0,
  snapshotsInstalled: 0,
  snapshotsResumed: 0,
  workerCrashes: 0,
  workerStops: 0,
  workersTakenOver: 0,
  stateDigests: 0,
  diskDigests: 0,
  digestsConfirmed: 0,
  fullScans: 0,
  scansWithReservation: 0,
  preemptions: 0,
  workload: { operations: 0, failed: 0, acknowledged: 0, unknown: 0, overloaded: 0, longestMs: 0 },
});
