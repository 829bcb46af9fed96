/**
 * A timeline of the cluster. `recover` and `restore` begin a new one. Two timelines with the same
 * number and different nonces were begun independently.
 */
export interface Timeline {
  readonly number: number;
  readonly nonce: string;
}

export const formatTimeline = ({ number, nonce }: Timeline): string => `${number}.${nonce}`;

/** Returns null if the text is not a timeline. */
export function parseTimeline(text: string): Timeline | null {
  const match = /^(\d{1,15})\.([a-z0-9]{1,32})$/.exec(text);
  return match === null ? null : { number: Number(match[1]), nonce: match[2] as string };
}

/** older: `theirs` began before `ours`. stranger: both were begun independently. */
export function compareTimelines(
  ours: Timeline,
  theirs: Timeline,
): 'same' | 'older' | 'newer' | 'stranger' {
  if (theirs.number !== ours.number) return theirs.number < ours.number ? 'older' : 'newer';
  return theirs.nonce === ours.nonce ? 'same' : 'stranger';
}

/** A cluster and its newest known timeline. Clients and workers reject managers of any other. */
export interface ClusterRef {
  readonly id: string;
  /** In the format of `formatTimeline`. */
  readonly timeline: string;
  /** The CAs' signatures of both fields. Only workers of a cluster with TLS receive it. */
  readonly proof?: string;
}

/**
 * Returns `older` if `other` is in an earlier timeline of the known cluster. Returns `other` if it
 * is a different cluster, or a cluster that was recovered independently.
 */
export function compareClusters(
  known: ClusterRef,
  other: ClusterRef,
): 'same' | 'newer' | 'older' | 'other' {
  const [ours, theirs] = [parseTimeline(known.timeline), parseTimeline(other.timeline)];
  if (known.id !== other.id || ours === null || theirs === null) return 'other';
  const order = compareTimelines(ours, theirs);
  return order === 'stranger' ? 'other' : order;
}
