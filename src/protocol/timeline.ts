/**
 * An era of the cluster. `recover` and `restore` begin a new one. Two eras with the same number and
 * different words were begun independently.
 */
export interface Era {
  readonly number: number;
  readonly word: string;
}

export const eraText = ({ number, word }: Era): string => `${number}.${word}`;

/** Returns null if the text is not an era. */
export function parseEra(text: string): Era | null {
  const match = /^(\d{1,15})\.([a-z0-9]{1,32})$/.exec(text);
  return match === null ? null : { number: Number(match[1]), word: match[2] as string };
}

/** older: `theirs` began before `ours`. stranger: both were begun independently. */
export function compareEras(ours: Era, theirs: Era): 'same' | 'older' | 'newer' | 'stranger' {
  if (theirs.number !== ours.number) return theirs.number < ours.number ? 'older' : 'newer';
  return theirs.word === ours.word ? 'same' : 'stranger';
}

/**
 * A cluster and its newest known era. Clients and workers remember it, and refuse managers of any
 * other.
 */
export interface ClusterMark {
  readonly id: string;
  /** In the format of `eraText`. */
  readonly timeline: string;
}

/**
 * older: `other` is in an era that is over. other: it is another cluster, or one that was recovered
 * independently.
 */
export function compareClusters(
  known: ClusterMark,
  other: ClusterMark,
): 'same' | 'newer' | 'older' | 'other' {
  const [ours, theirs] = [parseEra(known.timeline), parseEra(other.timeline)];
  if (known.id !== other.id || ours === null || theirs === null) return 'other';
  const order = compareEras(ours, theirs);
  return order === 'stranger' ? 'other' : order;
}
