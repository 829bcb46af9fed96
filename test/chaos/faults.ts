import type { LocalCluster } from '../support/local-cluster.ts';
import type { Links } from './links.ts';
import { Pipeline } from './pipeline.ts';
import type { Observed } from './request.ts';

/**
 * The faults, injected one at a time. None has a fixed duration. Each lasts until it has had its
 * effect, such as a new leader or a number of operations acknowledged without the affected manager.
 * It ends when that manager responds again.
 */
export const FAULTS = [
  'strandedLeader',
  'cutLeader',
  'sleepingLeader',
  'killLeader',
  'killFollower',
  'sleepingFollower',
  'cutFollower',
] as const;
export type Fault = (typeof FAULTS)[number];

/** The operations that a fault uses to drive and observe the cluster. */
export interface Stage {
  readonly cluster: LocalCluster;
  readonly links: Links;
  /**
   * Waits until one of these managers leads. Like all waits here, it throws on timeout and reports
   * the last observation.
   */
  leaderAmong(serverIds: readonly number[]): Promise<number>;
  /** Waits until these managers together have answered `count` more operations. */
  acknowledged(count: number, serverIds: readonly number[]): Promise<void>;
  /** Submits a new task. Resolves with its id once one of these managers has acknowledged it. */
  submitted(serverIds: readonly number[]): Promise<string>;
  /**
   * Records a linearizable read at this manager in the history. Uses `pipeline` if given, and picks
   * a task if `id` is null.
   */
  read(serverId: number, pipeline: Pipeline | null, id: string | null): Promise<Observed>;
  /** A whole number from 0 to `below` - 1. */
  random(below: number): number;
}

const READS_ON_WAKING = 12;
/**
 * The minimum number of operations acknowledged while a manager is away, and the maximum random
 * addition.
 */
const MEANWHILE = 10;
const MEANWHILE_MORE = 60;

/**
 * Injects the fault. Returns the number of answered reads that reached the manager while it was out
 * of date.
 */
export async function strike(stage: Stage, fault: Fault): Promise<number> {
  const { cluster } = stage;
  const all = cluster.places.map((place) => place.serverId);
  const leader = await stage.leaderAmong(all);
  const followers = all.filter((id) => id !== leader);
  const serverId = fault.endsWith('Leader')
    ? leader
    : (followers[stage.random(followers.length)] as number);
  const others = all.filter((id) => id !== serverId);

  let lateReads = 0;
  switch (fault) {
    case 'killLeader':
    case 'killFollower':
      await kill(stage, serverId, others);
      break;
    case 'cutLeader':
    case 'cutFollower':
      await cut(stage, serverId, others);
      break;
    case 'sleepingLeader':
    case 'sleepingFollower':
      lateReads = await freeze(stage, serverId, others, false);
      break;
    case 'strandedLeader':
      lateReads = await freeze(stage, serverId, others, true);
      break;
  }

  await stage.acknowledged(1, [serverId]);
  return lateReads;
}

const waitForProgress = async (stage: Stage, others: readonly number[]): Promise<void> => {
  await stage.leaderAmong(others);
  await stage.acknowledged(MEANWHILE + stage.random(MEANWHILE_MORE), others);
};

async function kill(stage: Stage, serverId: number, others: readonly number[]): Promise<void> {
  const { cluster } = stage;
  const child = cluster.managers.get(serverId);
  if (child === undefined) throw new Error(`manager ${serverId} was never started`);
  await cluster.kill(child);
  // Sometimes restart it before the others notice.
  if (stage.random(4) > 0) await waitForProgress(stage, others);
  await cluster.startManager(serverId).ready;
}

async function cut(stage: Stage, serverId: number, others: readonly number[]): Promise<void> {
  stage.links.cut(serverId);
  try {
    await waitForProgress(stage, others);
    const id = await stage.submitted(others);
    await Promise.all([id, id, null].map((taskId) => stage.read(serverId, null, taskId)));
  } finally {
    stage.links.heal();
  }
}

/**
 * Freezes a manager while the others acknowledge a new task. Reads of that task are waiting in its
 * socket when it wakes, and a frozen leader still believes that it leads.
 * With `cutOff` it also stays partitioned until the reads are answered, so only the heartbeat round
 * of each read prevents a stale result.
 */
async function freeze(
  stage: Stage,
  serverId: number,
  others: readonly number[],
  cutOff: boolean,
): Promise<number> {
  const { cluster, links } = stage;
  const child = cluster.managers.get(serverId);
  if (child === undefined) throw new Error(`manager ${serverId} was never started`);
  const pipeline = await Pipeline.open(
    cluster.addressOf(serverId),
    cluster.credentials.token as string,
  );

  const late: Promise<Observed>[] = [];
  await stage.read(serverId, pipeline, null);
  if (cutOff) links.cut(serverId);
  child.signal('SIGSTOP');
  try {
    // This read arrives first, so its socket is handled before any message from peers.
    late.push(stage.read(serverId, pipeline, null));
    await waitForProgress(stage, others);
    const id = await stage.submitted(others);
    for (let at = 0; at < READS_ON_WAKING; at += 1)
      late.push(stage.read(serverId, pipeline, at % 3 === 2 ? null : id));
    await pipeline.flushed();
    child.signal('SIGCONT');
    await Promise.all(late);
  } finally {
    child.signal('SIGCONT');
    links.heal();
    pipeline.close();
  }
  return late.length;
}
