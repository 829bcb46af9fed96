/**
 * A submit can bring an *archive*, a tar.gz with the files that its programs and containers need.
 * The archive is stored once, for the task, array or workflow that was submitted
 * (cluster/state/archives.ts). Each run that needs it has only the hash, in `archiveSha256`.
 */

import type { FullSpec, TaskSpec } from '../task.ts';
import type { Payload } from './payload.ts';

/** One entry of the log carries the archive, and every manager stalls for as long as that takes. */
export const MAX_ARCHIVE_BYTES = 8 << 20;
/** A small archive of zeros could otherwise fill the disk of a node. */
export const MAX_UNPACKED_BYTES = 1 << 30;
export const MAX_ARCHIVE_ENTRIES = 100_000;

/** The file of an archive that becomes the program's stdin. */
export const STDIN_ENTRY = '.quorate-stdin';
/** The file at the top of each folder that `--output-dir` has written. Such a folder is not sent. */
export const OUTPUT_MARK = '.quorate-output';

/** The fields of a run that concern its archive. A handler has neither. */
export interface ArchiveFields {
  readonly type: string;
  readonly archiveSha256?: string | null | undefined;
  readonly stdin?: string | undefined;
}

export const hasSentStdin = ({ stdin }: ArchiveFields): boolean =>
  stdin === 'sent' || stdin === 'sentAlone';

/** Whether the run's working directory is a copy of its archive. */
export const hasSentFolder = ({ archiveSha256, stdin }: ArchiveFields): boolean =>
  archiveSha256 != null && stdin !== 'sentAlone';

/** The hash of the archive that this task or its members need, or null. */
export const getArchiveSha256 = ({ run, own }: TaskSpec): string | null =>
  (run as ArchiveFields).archiveSha256 ?? own.links?.workflow?.archiveSha256 ?? null;

/** Until a spec becomes a task, it carries its archive as its input, which only handlers need. */
export const findCarriedArchive = ({ run, input }: FullSpec): Payload | null =>
  typeof input === 'object' && run.type !== 'handler' ? input : null;

/**
 * `quorate run` makes stdin unreadable depending on how it was started. That must not tell two
 * submits apart, so they are compared without it.
 */
export function withoutUnreadableStdin<Run extends ArchiveFields>(run: Run): Run {
  if (run.stdin !== 'unreadable') return run;
  const { stdin: _, ...rest } = run;
  return rest as Run;
}
