/** The schemas for reading the files that a task has collected. */

import { type Static, Type } from 'typebox';
import type { RawOutput } from '../log-frames.ts';
import { Nullable, Query } from './common.ts';

export const FilesQuerySchema = Query({
  from: Type.Integer({
    minimum: 0,
    maximum: Number.MAX_SAFE_INTEGER,
    description: 'How many bytes of the archive to skip. Default: 0',
  }),
  allowFailed: Type.Boolean({
    description: 'Also get the files of a task that has failed, which may be incomplete',
  }),
});

export const FilesPageSchema = Type.Object({
  data: Type.String({ description: 'A part of the tar archive, in base64' }),
  sha256: Type.String({ description: 'The checksum of the whole archive, in hexadecimal' }),
  next: Nullable(Type.Integer(), {
    description: 'The `from` of the next page, or null if this is the last page',
  }),
});
/** A large page has its bytes in `outputBytes`, and its `data` is empty (../log-frames.ts). */
export type FilesPage = Static<typeof FilesPageSchema> & RawOutput;
