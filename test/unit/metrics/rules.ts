import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from '../../exact-tap.js';
import { packageRoot } from '../../support/package-root.js';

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
  const helped = new Set<string>();
  const samples = new Set<string>();
  let family = '';
  for (const line of text.split('\n').filter((each) => each !== '')) {
    const help = /^# HELP (\S+) \S/.exec(line);
    const type = /^# TYPE (\S+) (counter|gauge|histogram|summary)$/.exec(line);
    if (help !== null) helped.add(help[1] as string);
    else if (type !== null) {
      family = type[1] as string;
      if (types.has(family)) faults.push(`${family}: there twice`);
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
      for (const [label, only] of RESERVED)
        if (new RegExp(`(^|,)${label}=`).test(labels) && kind !== only)
          faults.push(`${line}: ${label} is for a ${only}`);
      if (samples.has(`${name}{${labels}}`)) faults.push(`${line}: there twice`);
      samples.add(`${name}{${labels}}`);
    }
  }
  for (const [name, type] of types) {
    if (!/^(quorate|process|nodejs)_[a-z_0-9]+$/.test(name))
      faults.push(`${name}: no name of ours`);
    if (!helped.has(name)) faults.push(`${name}: no help`);
    if (name.endsWith('_total') !== (type === 'counter'))
      faults.push(`${name}: a counter, and only a counter, ends in _total`);
    if (
      /_(ms|millis|milliseconds|kib|mib|bucket|sum|count|gauge|counter|histogram|summary)(_|$)/.test(
        name,
      )
    )
      faults.push(`${name}: a unit that is no base unit, or a type`);
  }
  if (samples.size >= 400) faults.push(`${samples.size} series`);
  return faults;
}

/** Runs promtool, or notes that it is not installed. */
export function promtool(t: Test, what: readonly [string, string, ...string[]], input = ''): void {
  const { error, status, stderr, stdout } = spawnSync('promtool', what, {
    input,
    encoding: 'utf8',
  });
  const name = `promtool ${what[0]} ${what[1]}`;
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
 * Returns the metrics that the alerts, the dashboard or docs/operations/metrics.md use but the /metrics page
 * `text` lacks. `ours` selects those that it must have.
 */
export function missingIn(text: string, ours: (name: string) => boolean): string[] {
  const spoken = [
    RULES,
    DASHBOARD,
    join(packageRoot(), 'docs/operations/metrics.md'),
    join(packageRoot(), 'docs/operations/runbook.md'),
  ].map((file) => readFileSync(file, 'utf8'));
  // Names with colons belong to recording rules.
  const names = spoken
    .join('\n')
    .matchAll(/(?<![:\w])(?:quorate|process|nodejs)_[a-z_0-9]+(?![:\w])/g);
  const there = new Set([...text.matchAll(/^# TYPE (\S+)/gm)].map(([, name]) => name));
  return [...new Set([...names].map(([name]) => name.replace(/_(bucket|sum|count)$/, '')))].filter(
    (name) => ours(name) && !there.has(name),
  );
}
