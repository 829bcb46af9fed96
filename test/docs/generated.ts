import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';

/** Fails if the page at `path` differs from `text`. With UPDATE_DOCS=1, rewrites it first. */
export function checkPage(t: Test, path: string, text: string): void {
  checkFile(t, path, `${text}\n\n<!-- Generated from test/docs/ by make docs. Do not edit. -->\n`);
}

/** Like checkPage, for a file of any format. */
export function checkFile(t: Test, path: string, page: string): void {
  const file = join(packageRoot(), path);
  if (process.env['UPDATE_DOCS'] === '1') writeFileSync(file, page);
  t.equal(readFileSync(file, 'utf8'), page, `${path} is up to date (if not, run make docs)`);
}

export function formatTable(header: string[], rows: string[][]): string {
  const format = (row: string[]): string =>
    `| ${row.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`;
  return [format(header), `${'|---'.repeat(header.length)}|`, ...rows.map(format)].join('\n');
}
