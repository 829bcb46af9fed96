import { CodecError } from '../../cluster/codec/bytes.ts';

/** A newer build wrote data that this one cannot read. The data was not changed. */
export class TooOldError extends Error {
  readonly code = 'versionTooOld';
  override readonly name = 'TooOldError';
}

/** Maps an unknown version or command to a TooOldError. Returns other errors unchanged. */
export function asTooOld(error: unknown): unknown {
  if (!(error instanceof CodecError)) return error;
  const isFromNewerBuild = error.code === 'unknownVersion' || error.code === 'unknownCommand';
  if (!isFromNewerBuild) return error;

  return new TooOldError(
    `a newer release wrote data that this build cannot read: start that release again, or a newer one. ${error.message}`,
    { cause: error },
  );
}
