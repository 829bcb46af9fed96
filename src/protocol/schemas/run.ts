/** The schema of what a task runs: a program, a container, or a handler with its input. */

import { Type } from 'typebox';
import { CONTAINER_ROWS, PROGRAM_ROWS, WORDS } from '../../model/options/run.ts';
import { PREVIEW } from '../../model/stability.ts';
import { ENCODINGS, type Encoding } from '../../model/tasks/payload.ts';
import { MAX_IMAGE_CHARS } from '../image-name.ts';
import { Closed, closed, Id } from './common.ts';
import { requestFields } from './options.ts';

const encodedPayload = (encodings: readonly Encoding[]) =>
  Type.Object(
    {
      type: Type.Enum(['json', 'bytes'], {
        description: 'The type of the data. `json` means a JSON text in UTF-8',
      }),
      // All payloads have one static type, whichever encodings their field allows.
      encoding: Type.Enum(encodings as typeof ENCODINGS, {
        description: 'How the data is compressed. `br` means Brotli',
      }),
      length: Type.Integer({
        minimum: 0,
        maximum: Number.MAX_SAFE_INTEGER,
        description: 'The number of bytes without compression',
      }),
      sha256: Type.String({
        pattern: '^[A-Za-z0-9+/]{43}=$',
        description: 'The SHA-256 of the bytes without compression, in base64',
      }),
      data: Type.String({ description: 'The data in base64' }),
    },
    { ...closed, description: 'Bytes, or compressed JSON' },
  );

const payload = (encodings: readonly Encoding[]) =>
  Type.Union([Type.String({ description: 'A JSON text' }), encodedPayload(encodings)], {
    description:
      'An `input` or `value` in serialized form. A response only has JSON values in this form if the request has the headers `x-quorate-payloads: 1` and `x-quorate-zstd: 1`. The first header alone is refused',
  });

export const PayloadSchema = payload(ENCODINGS);
/** Histories and arrays have no zstd, because their readers get them just as they are stored. */
export const BrotliPayloadSchema = payload(['identity', 'br']);

/** The fields beside an `input` or `value`. */
export const PAYLOAD_FIELDS = {
  payload: Type.Optional(PayloadSchema),
  payloadError: Type.Optional(
    Type.String({
      maxLength: 1000,
      description:
        'Set in a response if `payload` does not match what it declares. This field is ignored in requests',
    }),
  ),
};

export const RunSchema = Type.Union([
  Closed({
    type: Type.Literal('exec'),
    argv: Type.Unsafe<readonly string[]>({ ...WORDS.schema, minItems: 1 }),
    ...requestFields(PROGRAM_ROWS),
  }),
  Type.Object(
    {
      type: Type.Literal('container'),
      image: Type.String({
        ...PREVIEW,
        minLength: 1,
        maxLength: MAX_IMAGE_CHARS,
        description: 'The image of the container',
      }),
      ...requestFields(CONTAINER_ROWS),
    },
    { ...closed, ...PREVIEW },
  ),
  Closed({
    type: Type.Literal('handler'),
    name: Id,
    input: Type.Optional(Type.Unknown()),
    ...PAYLOAD_FIELDS,
  }),
]);
