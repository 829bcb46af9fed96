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
} from './codec.js';
export * from './effects.js';
export * from './entry.js';
export type * from './event.js';
export * from './ids.js';
export { InvariantError } from './invariant.js';
export {
  isVoter,
  members,
  plainConfiguration,
  sameConfiguration,
  UNKNOWN_CLUSTER,
  validateConfiguration,
  validateTarget,
} from './membership.js';
export * from './message.js';
export { Raft } from './raft.js';
export * from './raft-types.js';
