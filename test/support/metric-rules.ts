/**
 * Checks for a /metrics page: Prometheus's naming rules, and the metrics that our files mention.
 */

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from './exact-tap.ts';
import { packageRoot } from './package-root.ts';

const SUFFIXES: { readonly [type: string]: RegExp } = {
  histogram: /_(bucket|sum|count)$/,
  summary: /_(sum|count)$/,
};
/** Labels that Prometheus reserves for one type of metric. */
const RESERVED: readonly (readonly [string, string])[] = [
  ['le', 'histogram'],
  ['quantile', 'summary'],
];

/**
 * Returns the faults in a metrics page, by the rules of `promtool check metrics` and a few of our
 * own.
 */
export function faultsOf(text: string): string[] {
  const faults: string[] = [];
  const types = new Map<string, string>();
  const withHelp = new Set<string>();
  const samples = new Set<string>();
  let family = '';

  for (const line of text.split('\n').filter((line) => line !== '')) {
    const help = /^# HELP (\S+) \S/.exec(line);
    const type = /^# TYPE (\S+) (counter|gauge|histogram|summary)$/.exec(line);
    if (help !== null) withHelp.add(help[1] as string);
    else if (type !== null) {
      family = type[1] as string;
      if (types.has(family)) faults.push(`${family}: appears twice`);
      types.set(family, type[2] as string);
    } else {
      const sample =
        /^([a-z_0-9]+)(?:\{([a-z_]+="[^"]*"(?:,[a-z_]+="[^"]*")*)\})? (-?[\d.e+-]+|\+Inf|Nan)$/.exec(
          line,
        );

      const [, name = '', labels = ''] = sample ?? [];
      const kind = types.get(family) as string;
      if (name !== family && name.replace(SUFFIXES[kind] ?? /$^/, '') !== family)
        faults.push(`${line}: no sample of ${family}`);
      for (const [label, reservedFor] of RESERVED)
        if (new RegExp(`(^|,)${label}=`).test(labels) && kind !== reservedFor)
          faults.push(`${line}: ${label} is for a ${reservedFor}`);
      if (samples.has(`${name}{${labels}}`)) faults.push(`${line}: appears twice`);
      samples.add(`${name}{${labels}}`);
    }
  }

  for (const [name, type] of types) {
    if (!/^(quorate|process|nodejs)_[a-z_0-9]+$/.test(name)) faults.push(`${name}: unknown prefix`);
    if (!withHelp.has(name)) faults.push(`${name}: no help`);
    if (name.endsWith('_total') !== (type === 'counter'))
      faults.push(`${name}: a counter, and only a counter, ends in _total`);
    if (
      /_(ms|millis|milliseconds|kib|mib|bucket|sum|count|gauge|counter|histogram|summary)(_|$)/.test(
        name,
      )
    )
      faults.push(`${name}: the name contains a metric type, or a unit other than a base unit`);
  }

  if (samples.size >= 400) faults.push(`${samples.size} series`);
  return faults;
}

/** Runs promtool, or notes that it is not installed. */
export function promtool(t: Test, args: readonly [string, string, ...string[]], input = ''): void {
  const { error, status, stderr, stdout } = spawnSync('promtool', args, {
    input,
    encoding: 'utf8',
  });

  const name = `promtool ${args[0]} ${args[1]}`;
  if ((error as NodeJS.ErrnoException | undefined)?.code === 'ENOENT')
    t.pass(name, {
      skip: "NOT CHECKED: promtool is not installed (Debian's package prometheus has it); only the rules above were",
    });
  else t.equal(status, 0, `${name}: ${status === 0 ? 'fine' : stdout + stderr}`);
}

export const DEPLOY = join(packageRoot(), 'deploy');
export const RULES = join(DEPLOY, 'prometheus/quorate.rules.yml');
export const DASHBOARD = join(DEPLOY, 'grafana/quorate.json');

/**
 * Returns the metrics that the alerts, the dashboard or the documentation use, but that the
 * /metrics page `text` lacks. `isExpected` selects the metrics that this page must have.
 */
export function missingIn(text: string, isExpected: (name: string) => boolean): string[] {
  const documents = [
    RULES,
    DASHBOARD,
    join(packageRoot(), 'docs/operations/monitoring.md'),
    join(packageRoot(), 'docs/operations/alerts.md'),
  ].map((file) => readFileSync(file, 'utf8'));

  // Names with colons belong to recording rules.
  const names = documents
    .join('\n')
    .matchAll(/(?<![:\w])(?:quorate|process|nodejs)_[a-z_0-9]+(?![:\w])/g);
  const exported = new Set([...text.matchAll(/^# TYPE (\S+)/gm)].map(([, name]) => name));
  const mentioned = new Set([...names].map(([name]) => name.replace(/_(bucket|sum|count)$/, '')));
  return [...mentioned].filter((name) => isExpected(name) && !exported.has(name));
}
