import { spawnSync } from 'node:child_process';
import { CANNOT_RUN } from '../../runner/checks/part.ts';
import { Machines } from './machines.ts';
import { readSystemdRecipe } from './page.ts';

/**
 * A long test that follows the recipe of docs/operations/setup.md on three machines, and checks the
 * result. These machines have no systemd, so systemd-cases.ts tests the units.
 */

const PROMISED_MS = 5 * 60_000;
const ADDRESSES = ['10.0.0.1', '10.0.0.2', '10.0.0.3'] as const;
/** Stands for /etc/quorate. The machines share /etc, but each has its own /var/lib. */
const SETTINGS = '/var/lib/settings';

/** Starts in the background what a unit would start. The script ends at its first error. */
function withoutSystemd(script: string, workerFlags = ''): string {
  const toServer = (_: string, role: string): string =>
    `quorate ${role} --config /etc/quorate/${role}.yaml --data-dir /var/lib/quorate/${role} ${workerFlags} &`;
  const commands = script
    .replace(/^systemctl enable --now quorate-(\w+)$/m, toServer)
    .replaceAll('/etc/quorate', SETTINGS)
    .replace(' -o quorate', '');
  return `(set -e; mkdir -p ${SETTINGS}\n${commands}\n)`;
}

function listCommands(): { on: string; command: string }[] {
  const { startFirst, startSecond, startWorker } = readSystemdRecipe();
  const [first, ...others] = ADDRESSES;

  const ofOthers = others.flatMap((on, at) => {
    const number = at + 2;
    const workerFlags = `--node n${number} --listen-metrics ${on}:9464`;
    return [
      { on: first, command: `scp manager-token worker-token ${on}:` },
      { on, command: withoutSystemd(startSecond.replace('name: m2', `name: m${number}`)) },
      { on, command: withoutSystemd(startWorker, workerFlags) },
    ];
  });
  return [
    { on: first, command: withoutSystemd(startFirst) },
    ...ofOthers,
    { on: first, command: 'quorate prometheus monitoring' },
    { on: first, command: 'prometheus --config.file=monitoring/prometheus.yml &' },
  ];
}

async function main(): Promise<void> {
  const [first] = ADDRESSES;
  const machines = new Machines(ADDRESSES);
  const startedMs = performance.now();
  const seconds = (): string => `${((performance.now() - startedMs) / 1000).toFixed(1)} s`;

  try {
    for (const { on, command } of listCommands()) {
      process.stdout.write(`${seconds()}  ${on}$ ${command}\n`);
      const { code, said: output } = await machines.type(on, command);
      if (code !== 0) throw new Error(`${on}: ${command}\nended with ${code}: ${output}`);
    }

    const until = async (
      what: string,
      command: string,
      wanted: (output: string) => boolean,
    ): Promise<void> => {
      for (;;) {
        const { said: output } = await machines.type(first, command);
        if (wanted(output)) break;
        if (performance.now() - startedMs > PROMISED_MS)
          throw new Error(`no ${what} within five minutes; ${command} said:\n${output}`);
        await new Promise((resolve) => setTimeout(resolve, 500));
      }
      process.stdout.write(`${seconds()}  ${what}\n`);
    };
    const count = (output: string, word: RegExp): number => (output.match(word) ?? []).length;

    await until(
      'three managers that vote',
      'quorate managers --json',
      (output) => count(output, /"role":"(?:leader|follower)"/g) === 3,
    );
    await until('a task that ran', 'quorate run --quiet -- echo hello', (output) =>
      /(?:^|\n)hello\n/.test(`${output}\n`),
    );
    await until(
      'two workers',
      'quorate nodes --json',
      (output) => count(output, /"state":"ready"/g) === 2,
    );

    const probe = `quorate run --quiet -- sh -c 'cd /var/lib/quorate && echo "$(id -un) reads $(find . -type f -readable 2>/dev/null | wc -l) files"'`;
    await until('a program that can read no key and no data', probe, (output) =>
      /(nobody|quorate-task) reads 0 files/.test(output),
    );

    const query = `node -e "fetch('http://127.0.0.1:9090/api/v1/query?query=up').then((answer) => answer.text()).then(console.log, console.log)"`;
    await until(
      'five processes whose metrics Prometheus reads',
      query,
      (output) =>
        count(output, /"component":"(?:manager|worker)"[^}]*\},"value":\[[\d.]+,"1"\]/g) === 5,
    );
    await until(
      'alerts',
      query.replace('query?query=up', 'rules'),
      (output) => count(output, /"type":"alerting"/g) > 0 && !output.includes('"health":"err"'),
    );
  } finally {
    machines.close();
  }
}

const missing =
  Machines.missing() ??
  (spawnSync('prometheus', ['--version']).status === 0 ? null : 'prometheus is not installed');
if (missing !== null) {
  process.stderr.write(`${missing}\n`);
  process.exitCode = CANNOT_RUN;
} else await main();
