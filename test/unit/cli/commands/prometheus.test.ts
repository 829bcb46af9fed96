/** The configuration that the CLI writes for Prometheus, checked with the real promtool. */
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { configuration } from '../../../../src/cli/commands/prometheus.ts';
import t from '../../../support/exact-tap.ts';
import { promtool, RULES } from '../../../support/metric-rules.ts';

t.test(
  'Prometheus accepts the configuration, asks every manager for targets, and sends its token to managers only',
  async (t) => {
    const folder = mkdtempSync(join(tmpdir(), 'quorate-prometheus-'));
    t.teardown(() => rmSync(folder, { recursive: true, force: true }));
    const path = join(folder, 'prometheus.yml');
    copyFileSync(RULES, join(folder, 'quorate.rules.yml'));
    for (const name of ['quorate-token', 'quorate.pem']) writeFileSync(join(folder, name), '');

    for (const [scheme, isSecure] of [
      ['https', true],
      ['http', false],
    ] as const) {
      const text = configuration([`${scheme}://10.0.0.1:7101`, `${scheme}://[fd00::2]:7101`], {
        token: isSecure,
        tls: isSecure,
      });

      const [, managers = '', workers = ''] = text.split('- job_name:');
      for (const job of [managers, workers])
        t.same(job.match(/url: .*/g), [
          `url: "${scheme}://10.0.0.1:7101/v1/prometheus/targets"`,
          `url: "${scheme}://[fd00::2]:7101/v1/prometheus/targets"`,
        ]);

      // Keys at the same depth as http_sd_configs apply to the targets.
      t.equal(/^ {4}authorization/m.test(managers), isSecure);
      t.notMatch(workers, /^ {4}(?:authorization|tls_config)/m);

      writeFileSync(path, text);
      promtool(t, ['check', 'config', path]);
    }
  },
);
