import type { ComponentChildren } from 'preact';
import { NodeLink } from './common.tsx';

export interface Column<Row> {
  /** Empty for a column of buttons. */
  readonly title: string;
  readonly cell: (row: Row) => ComponentChildren;
  /** The CSS class of the heading and the cells. */
  readonly class?: string;
  /** The CSS class of the cells, which overrides `class`. */
  readonly cellClass?: string;
  /** Whether the cells repeat the title on a small screen (styles/stacked.css). */
  readonly isLabelled?: boolean;
}

interface Props<Row> {
  readonly class?: string;
  /** The first column holds the heading of each row. */
  readonly columns: readonly Column<Row>[];
  readonly rows: readonly Row[];
  readonly keyOf: (row: Row) => string;
  /** The heading under which a row stands. Groups are in the order of their first rows. */
  readonly groupOf?: ((row: Row) => string) | undefined;
}

/** A table with headings. Nothing if there are no rows. */
export function Table<Row>({ columns, rows, keyOf, groupOf, ...attributes }: Props<Row>) {
  if (rows.length === 0) return null;

  const groups = Map.groupBy(rows, (row) => groupOf?.(row));

  return (
    <table {...attributes}>
      <thead>
        <tr>
          {columns.map((column) =>
            column.title === '' ? (
              <td key="" />
            ) : (
              <th key={column.title} class={column.class}>
                {column.title}
              </th>
            ),
          )}
        </tr>
      </thead>
      {[...groups].map(([heading, group]) => (
        <tbody key={heading}>
          {heading && (
            <tr class="row-group">
              <th scope="rowgroup" colSpan={columns.length}>
                {heading}
              </th>
            </tr>
          )}
          {group.map((row) => (
            <tr key={keyOf(row)}>{renderCells(columns, row)}</tr>
          ))}
        </tbody>
      ))}
    </table>
  );
}

function renderCells<Row>(columns: readonly Column<Row>[], row: Row) {
  return columns.map((column, index) => {
    const { title, cell, isLabelled } = column;
    const cellClass = column.cellClass ?? column.class;
    return index === 0 ? (
      <th key={title} scope="row" class={cellClass}>
        {cell(row)}
      </th>
    ) : (
      <td key={title} class={cellClass} data-label={isLabelled ? title : undefined}>
        {cell(row)}
      </td>
    );
  });
}

export const nodeColumn = (isLinked: boolean): Column<{ readonly nodeId: string | null }> => ({
  title: 'Node',
  cellClass: 'full',
  isLabelled: true,
  cell: ({ nodeId }) => <NodeLink id={nodeId} isLinked={isLinked} />,
});

type Owned = { readonly application?: string };

/** Returns a `groupOf` that groups rows by application, unless no row has an application. */
export function byApplication(rows: readonly Owned[]) {
  if (!rows.some(({ application }) => application)) return undefined;
  return ({ application }: Owned) =>
    application ? `Application ${application}` : 'No application';
}
