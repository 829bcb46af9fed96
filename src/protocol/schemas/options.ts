/** Turns the rows of model/options/ into the properties of TypeBox objects. */
import { Type } from 'typebox';
import {
  type Having,
  type InputOf,
  mapRows,
  type Rows,
  type Values,
} from '../../model/options/option.ts';
import { requestSchemaOf, viewSchemaOf } from '../../model/options/types.ts';

/** The options as a request gives them. All are optional. */
export const requestFields = <Table extends Rows>(rows: Table) =>
  mapRows(rows, (row) => Type.Optional(Type.Unsafe(requestSchemaOf(row)))) as unknown as {
    [Name in keyof Table]: Type.TOptional<Type.TUnsafe<InputOf<Table[Name]>>>;
  };

/** The options as a response shows them: with their defaults, and with dates for cluster times. */
export const viewFields = <Table extends Rows>(rows: Table) =>
  mapRows(rows, (row) => Type.Unsafe(viewSchemaOf(row))) as {
    [Name in keyof Table]: Type.TUnsafe<
      Name extends keyof Having<Table, 'time'> ? number : Values<Table>[Name]
    >;
  };
