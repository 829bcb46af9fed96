import { Type } from 'typebox';
import { CONTAINER_ROWS, PROGRAM_ROWS, WORDS } from '../../model/options/run.js';
import { MAX_IMAGE_CHARS } from '../image-name.js';
import { Id, closed } from './common.js';
import { requestFields } from './options.js';

export const RunSchema = Type.Union([
  Type.Object(
    {
      type: Type.Literal('exec'),
      argv: Type.Unsafe<readonly string[]>({ ...WORDS.schema, minItems: 1 }),
      ...requestFields(PROGRAM_ROWS),
    },
    closed,
  ),
  Type.Object(
    {
      type: Type.Literal('container'),
      image: Type.String({ minLength: 1, maxLength: MAX_IMAGE_CHARS }),
      ...requestFields(CONTAINER_ROWS),
    },
    closed,
  ),
  Type.Object(
    { type: Type.Literal('handler'), name: Id, input: Type.Optional(Type.Unknown()) },
    closed,
  ),
]);
