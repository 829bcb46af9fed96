import { CodecError } from '../../cluster/codec/bytes.js';
import { OLDEST_VERSION } from '../../model/versions.js';

/** A newer build wrote data that this one cannot read. The data was not changed. */
export class TooOldError extends Error {
  readonly code = 'versionTooOld';
  override readonly name = 'TooOldError';
}

/** The records or the log need rules that this build no longer has (replica/old-data.ts). */
export class DataTooOldError extends Error {
  readonly code = 'dataTooOld';
  override readonly name = 'DataTooOldError';

  constructor(firstStep = `start the managers with Quorate ${OLDEST_VERSION.release}`) {
    const { release } = OLDEST_VERSION;
    super(
      `this data was written at a cluster version from before release ${release}, and was not changed. Upgrade through ${release}: ${firstStep}, run quorate upgrade finish and quorate verify, and then install this release. See docs/operations/upgrade.md#skipping-releases`,
    );
  }
}

/** The old entries may be the manager's own, or may have come from a leader of the previous release. */
export class LogTooOldError extends DataTooOldError {
  constructor() {
    super();
    const { release } = OLDEST_VERSION;
    this.message += ` for the steps. If this manager is joining a cluster that has already finished its upgrade to ${release}, the leader has sent it the old beginning of the log. In that case, start this manager with ${release}, run quorate verify, and then upgrade it like the other managers`;
  }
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
