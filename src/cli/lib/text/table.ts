/** Lays out the tables and the lists of fields that commands print. */
import { createRequire } from 'node:module';
import { colorize, terminalWidth } from '../../../terminal/output.ts';

const GAP = '  ';
const MIN_SHRUNK_WIDTH = 8;

export interface Column {
  readonly title: string;
  readonly align?: 'left' | 'right';
  /** On a narrow terminal the text of this column is cut. */
  readonly shrinks?: boolean;
  /** The maximum width in characters. It applies even if the output is not a terminal. */
  readonly maxWidth?: number;
}

/** A column that knows the text of its cell for each item. */
export interface ItemColumn<Item> extends Column {
  readonly format: (item: Item) => string;
}

export const column = <Item>(
  title: string,
  format: (item: Item) => string,
  layout: Omit<Column, 'title'> = {},
): ItemColumn<Item> => ({ title, format, ...layout });

/** A column that is aligned to the right. */
export const numberColumn = <Item>(title: string, format: (item: Item) => string) =>
  column(title, format, { align: 'right' });

/** Formats a table with a row for each item. */
export function formatItems<Item>(
  items: readonly Item[],
  columns: readonly ItemColumn<NoInfer<Item>>[],
): string {
  const rows = items.map((item) => columns.map(({ format }) => format(item)));
  return formatTable(columns, rows);
}

/**
 * Formats a table with a title row, and two spaces between columns. Rows are at most `width` wide.
 * Cells can have colours. The last column is not padded, because one long cell would lengthen every
 * row.
 */
export function formatTable(
  columns: readonly Column[],
  rows: readonly (readonly string[])[],
  width = terminalWidth(process.stdout),
): string {
  const cleanRows = rows.map((row) =>
    columns.map((column, index) => cleanCell(row[index] ?? '', column)),
  );

  const widths = chooseWidths(columns, cleanRows, width);
  const formatLine = (cells: readonly string[]): string => {
    const padded = columns.map((column, index) => {
      const isLast = index === columns.length - 1;
      return pad(cells[index] as string, widths[index] as number, column, isLast);
    });
    return padded.join(GAP).trimEnd();
  };

  const titles = columns.map((column) => colorize(process.stdout, 'bold', column.title));
  return [titles, ...cleanRows].map(formatLine).join('\n');
}

const cleanCell = (text: string, { maxWidth = Number.POSITIVE_INFINITY }: Column): string =>
  cut(text.replace(CONTROL, ' '), maxWidth);

/** Each column is as wide as its widest cell. If the table is too wide, one column shrinks. */
function chooseWidths(
  columns: readonly Column[],
  rows: readonly (readonly string[])[],
  maxTotalWidth: number,
): number[] {
  const widths = columns.map(({ title }, index) => {
    let widest = title.length;
    for (const cells of rows) widest = Math.max(widest, displayWidth(cells[index] as string));
    return widest;
  });

  const gapsWidth = GAP.length * (columns.length - 1);
  const overflow = widths.reduce((sum, width) => sum + width, gapsWidth) - maxTotalWidth;
  const shrinking = columns.findIndex((column) => column.shrinks === true);
  if (overflow > 0 && shrinking >= 0)
    widths[shrinking] = Math.max(MIN_SHRUNK_WIDTH, (widths[shrinking] as number) - overflow);
  return widths;
}

function pad(cell: string, width: number, { align }: Column, isLast: boolean): string {
  const text = cut(cell, width);
  if (align !== 'right' && isLast) return text;
  const space = ' '.repeat(Math.max(0, width - displayWidth(text)));
  return align === 'right' ? space + text : text + space;
}

/** A name and its value. A row that does not apply is false, and is left out. */
export type FieldRow = readonly [name: string, value: string] | false;

/** Formats names and values in two columns. A value can have several lines. */
export function formatFields(rows: readonly FieldRow[]): string {
  const entries = rows.filter((row) => row !== false);
  const widest = Math.max(...entries.map(([name]) => name.length));
  const indentedNewline = `\n${' '.repeat(widest + 2)}`;
  return entries
    .map(([name, value]) => {
      const lines = value.split(/\r?\n/).map((line) => line.replace(CONTROL, ' '));
      return `${colorize(process.stdout, 'bold', name.padEnd(widest))}  ${lines.join(indentedNewline)}`;
    })
    .join('\n');
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: colour sequences begin with one
const COLOUR = /\u001b\[[0-9;]*m/g;
/** Every control character, except for an escape that begins a colour sequence. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what must not reach the terminal
const CONTROL = /[\u0000-\u001a\u001c-\u001f\u007f-\u009f]|\u001b(?!\[[0-9;]*m)/g;
/** Text in which each character is one cell wide: printable ASCII, and the ellipsis of `cut`. */
const ASCII = /^[ -~…]*$/;
/** Splitting text into graphemes is slow, so only this many code units of a cell are measured. */
const MAX_MEASURED_LENGTH = 2048;
/** The Unicode libraries slow down the start, so they are loaded only for text beyond ASCII. */
const require = createRequire(import.meta.url);
const loadWideText = () => require('./wide-text.ts') as typeof import('./wide-text.ts');

/** The width of `text` in terminal cells, without colours. */
function displayWidth(text: string): number {
  const bare = text.replace(COLOUR, '');
  if (ASCII.test(bare)) return bare.length;
  const { stringWidth } = loadWideText();
  return (
    stringWidth(bare.slice(0, MAX_MEASURED_LENGTH)) + Math.max(0, bare.length - MAX_MEASURED_LENGTH)
  );
}

/** Removes the colours if the text must be cut. */
function cut(text: string, width: number): string {
  if (width === Number.POSITIVE_INFINITY || displayWidth(text) <= width) return text;
  const bare = text.replace(COLOUR, '').slice(0, MAX_MEASURED_LENGTH);
  if (ASCII.test(bare)) return `${bare.slice(0, width - 1)}…`;
  const { truncate } = loadWideText();
  const kept = truncate(bare, width);
  // cli-truncate keeps a wide character that fits only by half.
  return displayWidth(kept) > width ? truncate(bare, width - 1) : kept;
}
