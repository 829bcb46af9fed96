/**
 * The schemas for running a command in an instance of a service. A client creates the command, and
 * then exchanges input and output in repeated calls, which are called steps.
 */

import { type Static, Type } from 'typebox';
import { EXEC_CHUNK_BYTES } from '../exec.ts';
import { Closed, Id, Nullable, ReadonlyList } from './common.ts';

const Offset = (description: string) =>
  Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description });
const Base64 = Type.String({
  maxLength: 4 * Math.ceil(EXEC_CHUNK_BYTES / 3),
  description: 'Bytes in base64',
});
const Cells = Type.Integer({ minimum: 1, maximum: 65_535 });

const TerminalSizeSchema = Closed({ columns: Cells, rows: Cells });
/**
 * The size of a terminal, in characters.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type TerminalSize = Static<typeof TerminalSizeSchema>;

export const CreateExecBodySchema = Closed({
  command: ReadonlyList(Type.String(), {
    minItems: 1,
    description: 'The program and its arguments. They are not interpreted by a shell',
  }),
  instanceId: Type.Optional(Id),
  terminal: Type.Optional(TerminalSizeSchema),
});

export const CreatedExecSchema = Type.Object({
  id: Type.String(),
  instanceId: Type.String(),
  nodeId: Type.String(),
  hasTerminal: Type.Boolean({
    description: 'Whether the command has a terminal. Only a command in a container can get one',
  }),
});

const STEP_FIELDS = {
  stdin: Type.Optional(
    Closed({
      from: Offset(
        'The position of these bytes in the input. Bytes that have already been accepted are skipped',
      ),
      data: Base64,
      end: Type.Optional(Type.Boolean({ description: 'Closes stdin after these bytes' })),
    }),
  ),
  outputFrom: Type.Optional(
    Offset(
      'Confirms that you have received this many bytes of output, and asks for the bytes that follow',
    ),
  ),
  terminal: Type.Optional(TerminalSizeSchema),
  close: Type.Optional(
    Type.Boolean({
      description: 'Kills the command if it is still running, and discards its state',
    }),
  ),
};
export const ContinueExecBodySchema = Closed({ instanceId: Id, ...STEP_FIELDS });
export type ExecStep = Omit<Static<typeof ContinueExecBodySchema>, 'instanceId'>;

export const ExecProgressSchema = Type.Object({
  stdinBytes: Offset('How many bytes of input have been accepted. Send the remaining bytes again'),
  output: Type.Array(Type.Object({ stream: Type.Enum(['stdout', 'stderr']), data: Base64 })),
  exitCode: Nullable(Type.Integer(), {
    description:
      'The exit code. It is set once the command has exited and you have confirmed all of its output',
  }),
});
export type ExecProgress = Static<typeof ExecProgressSchema>;

/** What a command is started with. */
export interface ExecSpec {
  readonly command: readonly string[];
  readonly terminal: TerminalSize | null;
}

const REQUEST_FIELDS = { id: Type.String(), tokenId: Type.String() };
/** The request of a manager to a worker. Only the token that created a command may continue it. */
export const ExecRequestSchema = Type.Union([
  Closed({
    ...REQUEST_FIELDS,
    create: Closed({
      command: CreateExecBodySchema.properties.command,
      terminal: Nullable(TerminalSizeSchema),
      epoch: Type.Integer(),
    }),
  }),
  Closed({ ...REQUEST_FIELDS, step: Closed(STEP_FIELDS) }),
]);
export type ExecRequest = Static<typeof ExecRequestSchema>;

export const ExecResponseSchema = Type.Union([
  Type.Object({ progress: ExecProgressSchema }),
  Type.Object({
    code: Type.Enum(['execNotAllowed', 'execUnavailable', 'execInterrupted', 'invalidRequest']),
    detail: Type.String(),
  }),
]);
export type ExecResponse = Static<typeof ExecResponseSchema>;
