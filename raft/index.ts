/** The package `quorate-cluster/raft`: a Raft core without I/O. See raft/README.md. */

export {
  CODEC_VERSION,
  DecodeError,
  type DecodeErrorCode,
  decodeConfiguration,
  decodeEntry,
  decodeMessage,
  encodeConfiguration,
  encodeEntry,
  encodeMessage,
  entryKind,
} from './codec.ts';
export * from './effects.ts';
export * from './entry.ts';
export type * from './event.ts';
export * from './ids.ts';
export { InvariantError } from './invariant.ts';
export {
  isVoter,
  members,
  plainConfiguration,
  sameConfiguration,
  UNKNOWN_CLUSTER,
  validateConfiguration,
  validateTarget,
} from './membership.ts';
export * from './message.ts';
export { Raft } from './raft.ts';
export * from './raft-types.ts';
