import type { Epoch, TaskId } from '../ids.js';
import type { SerializedValue } from '../payload.js';
import type { ClusterTime } from '../time.js';

/* What lets a handler continue where it stopped. The rules are in docs/guides/steps.md. */

/** For one task. They are stored in its record, which every change writes again. */
export const MAX_CHECKPOINTS = 1000;
export const MAX_CHECKPOINT_BYTES = 1 << 20;
/** Bounds what one reader of a task's checkpoints expands. */
export const MAX_EXPANDED_BYTES = 4 << 20;
export const CHECKPOINT_LIMITS = `a task has at most ${MAX_CHECKPOINTS} checkpoints, with ${MAX_CHECKPOINT_BYTES} bytes together, and ${MAX_EXPANDED_BYTES} before compression`;
export const MAX_CHECKPOINT_NAME_CHARS = 128;
/** For one suspension. */
export const MAX_CHILDREN = 10_000;
export const MAX_WAIT_MS = 36_500 * 86_400_000;
/** The end of a wait without a time limit. */
export const FOREVER: ClusterTime = Number.MAX_SAFE_INTEGER;

/** What an attempt writes. failure: an error that the handler has caught. Only a value changes. */
export const WRITTEN_KINDS = ['step', 'failure', 'value'] as const;
/** What a suspension adds. wait: for the signal with the same name. */
export const WAIT_KINDS = ['sleep', 'wait', 'children'] as const;
export const CHECKPOINT_KINDS = [...WRITTEN_KINDS, ...WAIT_KINDS, 'signal'] as const;
export type CheckpointKind = (typeof CHECKPOINT_KINDS)[number];

/** A task has at most one for each kind and name. */
export interface Checkpoint {
  readonly kind: CheckpointKind;
  readonly name: string;
  readonly at: ClusterTime;
  /** Its size for MAX_CHECKPOINT_BYTES. */
  readonly bytes: number;
  /** Opaque to managers. Waits have none. */
  readonly payload?: SerializedValue;
  /** For a sleep or wait: when it ends at the latest. */
  readonly until?: ClusterTime;
  /** For children: the workflow whose members they are. */
  readonly workflowId?: TaskId;
  /**
   * Its place in what the handler has seen: the write that set it, or with seq 0 the first attempt
   * that was assigned after its end. Absent until then.
   */
  readonly version?: readonly [epoch: Epoch, seq: number];
}

/** `seq` orders the writes of one attempt, for the replay and against delayed repeats. */
export interface CheckpointWrite {
  readonly kind: (typeof WRITTEN_KINDS)[number];
  readonly name: string;
  readonly payload: SerializedValue;
  readonly seq: number;
}

/** One thing that an attempt asks to wait for. Only the first request for a name counts. */
export interface Wait<Children> {
  readonly kind: (typeof WAIT_KINDS)[number];
  readonly name: string;
  /** The longest wait in milliseconds. Absent if there is no limit. */
  readonly delay?: number;
  readonly children?: Children;
}

/** A suspended task is pending, and is due at `until`. The end of a wait sets that to the present. */
export interface Suspension {
  readonly until: ClusterTime;
  /** Indexes into its checkpoints. */
  readonly waitsFor: readonly number[];
}

/** A checkpoint that has ended, as an attempt gets it. A wait has the `payload` of its signal. */
export interface ReplayEntry {
  readonly kind: Exclude<CheckpointKind, 'signal'>;
  readonly name: string;
  readonly payload?: SerializedValue;
  /** Why children or a wait have failed. */
  readonly error?: string;
}

export const findCheckpoint = (
  checkpoints: readonly Checkpoint[],
  kind: CheckpointKind,
  name: string,
): number => checkpoints.findIndex((each) => each.name === name && each.kind === kind);

const WAIT_NOUNS = { sleep: 'the end of sleep', wait: 'signal', children: 'children' } as const;
const MAX_DESCRIBED = 3;

/** Such as `signal "packed", children "labels"`. */
export function describeWaits(waits: readonly Pick<Checkpoint, 'kind' | 'name'>[]): string {
  const texts = waits
    .slice(0, MAX_DESCRIBED)
    .map(({ kind, name }) => `${WAIT_NOUNS[kind as Wait<never>['kind']]} ${JSON.stringify(name)}`);
  const more = waits.length - texts.length;
  return texts.join(', ') + (more === 0 ? '' : ` and ${more} more`);
}
