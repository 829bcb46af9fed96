/**
 * Checks the archive of a submit (model/tasks/archive.ts), and marks the runs that get it. A manager
 * never unpacks an archive, so damage inside it shows only when a node does.
 */

import { hash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import {
  hasSentFolder,
  hasSentStdin,
  MAX_ARCHIVE_BYTES,
  STDIN_ENTRY,
} from '../../model/tasks/archive.ts';
import type { Payload } from '../../model/tasks/payload.ts';
import { hasRule, RULES, type Versioned } from '../../model/versions.ts';
import type { ErrorCode, FieldProblem } from '../../protocol/errors.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';
import type { Replica } from '../replica/replica.ts';
import { formatTooEarly } from '../shared/errors.ts';

/** The first three bytes of gzip, in base64. */
const GZIP_START = 'H4sI';

export const measureArchive = (archive = ''): number => Buffer.byteLength(archive, 'base64');

/** Returns why the `archive` of a request with these tasks is refused, or null. */
export function validateArchive(
  state: Versioned,
  archive: string,
  tasks: readonly Pick<TaskRequest, 'run'>[],
): (FieldProblem & { readonly code: ErrorCode }) | null {
  const refuse = (code: ErrorCode, reason: string) => ({ code, path: ['archive'], reason });

  if (!hasRule(state, 'sentArchives')) {
    const gated = { option: 'sending files', version: RULES.sentArchives };
    return refuse('upgradeUnfinished', formatTooEarly(gated, state.version));
  }
  if (tasks.every(({ run }) => run.type === 'handler'))
    return refuse('invalidRequest', 'only programs and containers get files: give a handler input');
  if (!archive.startsWith(GZIP_START))
    return refuse(
      'invalidRequest',
      'expected a tar.gz in base64, as from packFiles in the SDK, or from: tar -cz . | base64 -w0',
    );

  const bytes = measureArchive(archive);
  if (bytes <= MAX_ARCHIVE_BYTES) return null;
  return refuse(
    'bodyTooLarge',
    `it has ${bytes} bytes, and at most ${MAX_ARCHIVE_BYTES} are allowed: send fewer files, and keep large data in a volume or a store`,
  );
}

/** Checks the options of a run that depend on whether its submit has an archive. */
export function validateArchiveUse({ run }: TaskRequest, hasArchive: boolean): FieldProblem | null {
  if (run.type === 'handler') return null;
  const invalid = (field: string, reason: string) => ({ path: ['run', field], reason });

  // Attempts that share a directory would collect each other's files, and those of earlier runs.
  const hasFolder = hasArchive && hasSentFolder({ ...run, archiveSha256: '' });
  if (run.type === 'exec' && run.collect?.length && run.cwd !== undefined && !hasFolder)
    return invalid(
      'cwd',
      'a program that collects starts in a directory of its own: remove this, and let the program write its files there',
    );

  if (!hasArchive) {
    if (run.archiveSha256 !== undefined)
      return invalid(
        'archiveSha256',
        'a copy of a task lacks the files that were sent with it: rerun the task, or send them again',
      );
    return hasSentStdin(run) ? invalid('stdin', `it needs an archive with ${STDIN_ENTRY}`) : null;
  }

  const { cwd = '' } = run;
  const leavesFolder = cwd.startsWith('/') || cwd.split('/').includes('..');
  if (!leavesFolder || !hasFolder) return null;
  const advice = run.type === 'exec' ? 'name a folder among them, or remove it' : 'remove it';
  return invalid('cwd', `the sent files are the working directory: ${advice}`);
}

/** Converts a validated archive. The hash is computed here, so that no sender can claim another's. */
export function acceptArchive(archive: string): Payload {
  const data = Buffer.from(archive, 'base64');
  return {
    id: 0,
    storedBytes: data.length,
    checksum: crc32(data),
    type: 'bytes',
    encoding: 'identity',
    length: data.length,
    sha256: hash('sha256', data, 'base64'),
    data,
  };
}

/** Hashing 8 MiB and writing them to the log each take long, so Raft gets a turn between the two. */
export const pauseAfterArchive = ({ work }: Replica): Promise<void> => work.resume('submit');

/** Marks a program or container as one that gets this archive. */
export const withArchiveMark = <Request extends Pick<TaskRequest, 'run'>>(
  request: Request,
  archive: Payload | null,
): Request =>
  archive === null || request.run.type === 'handler'
    ? request
    : { ...request, run: { ...request.run, archiveSha256: archive.sha256 } };
