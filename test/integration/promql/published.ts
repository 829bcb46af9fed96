/** Reads the published queries from the files that users get. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { DASHBOARD, RULES } from '../../support/metric-rules.ts';
import { packageRoot } from '../../support/package-root.ts';

export interface Panel {
  readonly type: string;
  readonly title: string;
  readonly targets?: { readonly expr: string; readonly instant?: boolean }[];
  readonly fieldConfig: {
    defaults: { thresholds: { steps: { color: string; value: number | null }[] } };
  };
}

const dashboard = JSON.parse(readFileSync(DASHBOARD, 'utf8')) as {
  panels: Panel[];
  annotations: { list: { name: string; expr: string }[] };
  templating: { list: [unknown, { query: { query: string } }] };
};
export const { panels } = dashboard;
export const rules = readFileSync(RULES, 'utf8');
const findAll = (text: string, pattern: RegExp): string[] =>
  Array.from(text.matchAll(pattern), ([, found]) => found as string);

export const alerts = findAll(rules, /- alert: Quorate(\w+)/g);

/** By the title of a panel or the path of a page. Their further queries are `NAME #2` and so on. */
export const queries = new Map<string, string>();

function add(name: string, expressions: readonly string[]): void {
  for (const [index, expr] of expressions.entries())
    queries.set(
      index === 0 ? name : `${name} #${index + 1}`,
      expr.replaceAll('$cluster', 'c').replaceAll('$__rate_interval', '2m'),
    );
}

for (const { title, targets = [] } of panels)
  add(
    title,
    targets.map(({ expr }) => expr),
  );
for (const { name, expr } of dashboard.annotations.list) add(name, [expr]);
add('Cluster', [
  dashboard.templating.list[1].query.query.replace(
    /label_values\((.*), (\w+)\)/,
    'group by ($2) ($1)',
  ),
]);

// The other recording rules are tested through their alerts.
for (const name of findAll(rules, /- record: (\S+)/g))
  if (rules.split(name).length === 2) add(name, [name]);

const docs = join(packageRoot(), 'docs');
for (const path of readdirSync(docs, { recursive: true, encoding: 'utf8' }))
  if (path.endsWith('.md'))
    add(path, findAll(readFileSync(join(docs, path), 'utf8'), /([^`\n]*\(quorate_[^`\n]*)/g));
