/*
 * Ids and counters. Their types are branded, so that the compiler keeps them from being mixed up.
 */

declare const brand: unique symbol;
type Name<Brand extends string> = string & { readonly [brand]: Brand };
type Count<Brand extends string> = number & { readonly [brand]: Brand };

export type TaskId = Name<'TaskId'>;
export type NodeId = Name<'NodeId'>;
export type ScheduleId = Name<'ScheduleId'>;
/** An attempt's fencing token. Grows with every assignment in the cluster. 0 means none yet. */
export type Epoch = Count<'Epoch'>;
/** Grows with every node registration in the cluster. Reports of an older session are rejected. */
export type Session = Count<'Session'>;
/** The log index of the last applied command. */
export type Revision = Count<'Revision'>;

/** Ids of tasks and nodes: a letter or digit, then up to 127 letters, digits and . _ : - */
export const ID_PATTERN = '^[A-Za-z0-9][A-Za-z0-9._:-]{0,127}$';
const ID = new RegExp(ID_PATTERN);
export const isId = (value: string): boolean => ID.test(value);

export const taskId = (value: string): TaskId => value as TaskId;
export const nodeId = (value: string): NodeId => value as NodeId;
export const scheduleId = (value: string): ScheduleId => value as ScheduleId;
export const epoch = (value: number): Epoch => value as Epoch;
export const session = (value: number): Session => value as Session;
export const revision = (value: number): Revision => value as Revision;

/**
 * Returns the WORKER part of an incarnation `WORKER.START`, or null. This id stays the same when
 * the worker restarts, and differs between copies of a worker.
 */
export function parseWorkerId(incarnation: string): string | null {
  const dot = incarnation.indexOf('.');
  return dot > 0 ? incarnation.slice(0, dot) : null;
}

/** Returns the BOOT part of `WORKER.START.BOOT`, or null. It changes when the machine reboots. */
export const parseBootId = (incarnation: string): string | null =>
  incarnation.split('.')[2] ?? null;

/** In a constraint, this label stands for the id of the node. */
export const NODE_ID_LABEL = 'node.id';

/** No `_`: the kind becomes part of an environment variable's name, where `_` replaces `-`. */
export const DEVICE_KIND_PATTERN = '^[a-z][a-z0-9-]{0,62}$';
/** `0`, `GPU-8f6e...`, `/dev/ttyUSB0` */
export const DEVICE_ID_PATTERN = '^[A-Za-z0-9._:/@-]{1,128}$';
/** Valid as the name of a file and of an environment variable. */
export const SECRET_NAME_PATTERN = '^[A-Za-z0-9_][A-Za-z0-9._-]{0,127}$';

/** A volume's name is also used as the name of a directory. */
export const VOLUME_NAME_PATTERN = '^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$';
