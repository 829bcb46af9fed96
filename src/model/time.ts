declare const clock: unique symbol;

/**
 * A point in time on one clock, in milliseconds. A time of one clock cannot be assigned to another,
 * while a plain number can, so that `time + duration` needs no cast. TypeScript does not check the
 * operands of `-` and `<`; test/lint/clocks.slow.test.ts does (docs/decisions/cluster.md#time).
 */
type Time<Clock extends string> = number & { readonly [clock]?: Clock };

/** A date, counted from 1970 (UTC). It can jump in either direction. */
export type WallTime = Time<'wall'>;
/** Never decreases, and has no meaning outside this process. */
export type MonotonicTime = Time<'monotonic'>;
/** The time in the replicated log. Never decreases. dates.ts converts it to and from WallTime. */
export type ClusterTime = Time<'cluster'>;

/** The names of the fields that hold a point in time. */
export type TimeField<Table> = {
  [Name in keyof Table]-?: typeof clock extends keyof NonNullable<Table[Name]> ? Name : never;
}[keyof Table];
