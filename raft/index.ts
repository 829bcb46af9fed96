/** The package `quorate/raft`: a Raft core without I/O. See raft/README.md. */
export * from './ids.js';
export * from './entry.js';
export * from './message.js';
export type * from './event.js';
export * from './effects.js';
export * from './raft-types.js';
export { Raft } from './raft.js';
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
export { InvariantError } from './invariant.js';
export {
  validateConfiguration,
  isVoter,
  members,
  plainConfiguration,
  sameConfiguration,
  validateTarget,
  UNKNOWN_CLUSTER,
} from './membership.js';
