/**
 * Every setting of managers and workers means the same as a flag, in the environment and in the
 * file.
 */

import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { devNull, tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Command } from 'commander';
import { command as manager } from '../../../../../src/cli/commands/manager.ts';
import { command as worker } from '../../../../../src/cli/commands/worker.ts';
import {
  listSettings,
  loadConfiguration,
  type Setting,
  type SettingOrigin,
} from '../../../../../src/cli/lib/config/configuration.ts';
import { readSettings } from '../../../../../src/cli/lib/config/file.ts';
import { prepareDirectory } from '../../../../../src/manager/bootstrap/prepare.ts';
import { nearest } from '../../../../../src/protocol/did-you-mean.ts';
import { CLI } from '../../../../support/command.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { containing } from '../../../../support/pattern.ts';

const folder = mkdtempSync(join(tmpdir(), 'quorate-config-'));
t.teardown(() => rmSync(folder, { recursive: true, force: true }));

let fileCount = 0;
function writeConfig(text: string): string {
  fileCount += 1;
  const path = join(folder, `${fileCount}.yaml`);
  writeFileSync(path, text);
  return path;
}

/** Two valid values of a setting. */
function samples({ option }: Setting): readonly [string, string] {
  if (option.isBoolean()) return ['true', 'false'];
  return option.argChoices === undefined
    ? ['a=1', 'b=2']
    : [option.argChoices[0] as string, option.argChoices[1] as string];
}

/** The flag as commander parses it. */
function parseAsFlag(
  makeCommand: () => Command,
  { option, flag, key }: Setting,
  text: string,
): unknown {
  const command = makeCommand();
  if (option.isBoolean())
    command.parseOptions([text === 'true' ? flag : flag.replace('--', '--no-')]);
  else command.parseOptions([flag, text]);
  return command.opts()[key];
}

for (const makeCommand of [manager, worker])
  t.test(
    `every setting of a ${makeCommand().name()} can be set in the file and in the environment, and flags override both`,
    async (t) => {
      const settings = listSettings(makeCommand());
      t.ok(settings.length > 15, `${settings.length} settings`);

      for (const setting of settings) {
        const { key, variable, flag } = setting;
        const [first, second] = samples(setting);
        const path = writeConfig(`# a comment\n${key}: ${first}\n`);
        const loadValueAndOrigin = async (
          command: Command,
          environment: Record<string, string>,
        ): Promise<readonly [unknown, SettingOrigin | undefined]> => {
          const { flags, origins } = await loadConfiguration<Record<string, unknown>>(command, {
            file: path,
            environment,
          });
          return [flags[key], origins.get(flag)];
        };

        t.strictSame(
          await loadValueAndOrigin(makeCommand(), {}),
          [
            parseAsFlag(makeCommand, setting, first),
            { kind: 'file', name: key, location: `${path}:2` },
          ],
          `${key} in the file`,
        );

        const environment = { [variable]: second };
        t.strictSame(
          await loadValueAndOrigin(makeCommand(), environment),
          [
            parseAsFlag(makeCommand, setting, second),
            { kind: 'environment', name: variable, location: null },
          ],
          variable,
        );

        const command = makeCommand();
        command.parseOptions(setting.option.isBoolean() ? [flag] : [flag, first]);
        t.strictSame(
          await loadValueAndOrigin(command, environment),
          [parseAsFlag(makeCommand, setting, first), { kind: 'flag', name: flag, location: null }],
          flag,
        );
      }
    },
  );

t.test('lists and maps replace repeated flags, and values are taken literally', async (t) => {
  const path = writeConfig(`
label: { zone: a, rack: 017 }
allowHost:
  - one.example
  - "two.example"
name: &name 1e3
listen: *name
lease: 6_000
`);

  const { flags } = await loadConfiguration<Record<string, unknown>>(manager(), {
    file: path,
    environment: {},
  });
  t.match(flags, {
    label: ['zone=a', 'rack=017'],
    allowHost: ['one.example', 'two.example'],
    name: '1e3',
    listen: '1e3',
    lease: '6_000',
  });

  const several = await loadConfiguration<Record<string, unknown>>(manager(), {
    file: devNull,
    environment: { QUORATE_LABEL: 'zone=a,rack=1' },
  });
  t.strictSame(several.flags['label'], ['zone=a', 'rack=1']);
});

t.test('the ids of one kind of device stay together in the environment', async (t) => {
  const { flags } = await loadConfiguration<Record<string, unknown>>(worker(), {
    file: devNull,
    environment: { QUORATE_DEVICE: 'gpu=0,1,fpga=a' },
  });
  t.same(flags['device'], ['gpu=0,1', 'fpga=a']);
});

t.test(
  'an error in the file is reported with its line number, without echoing the value',
  async (t) => {
    const known = listSettings(manager()).map(({ key }) => key);
    const cases: Record<string, RegExp> = {
      'name: m1\ndata-dir: 7': /:2: there is no setting "data-dir"; did you mean dataDir\?$/,
      'name: m1\n\ntoken: secret': /:3: there is no setting "token"; did you mean tokenFile\?$/,
      'quux: secret': /:1: there is no setting "quux"$/,
      'name: m1\nname: m2': /:2: not YAML: /,
      'name: "m1\n': /: not YAML: /,
      'name: m1\ndataDir:\n': /:2: dataDir has no value: /,
      'name: [[secret]]': /:1: name: expected a value/,
      secret: /:1: expected one setting on each line/,
      '- secret': /:1: expected one setting on each line/,
      'name: *secretly': /:1: there is no anchor with this name; /,
    };

    for (const [text, expected] of Object.entries(cases)) {
      const error = await readSettings(writeConfig(text), known).then(
        () => new Error('nothing'),
        (error: Error) => error,
      );
      t.match(
        error,
        { name: 'UsageError', code: 'invalidConfig', message: expected },
        JSON.stringify(text),
      );
      t.notMatch(error.message, /secret\b/);
    }
  },
);

t.test('a file may be empty, and may be missing unless --config names it', async (t) => {
  const known = listSettings(manager()).map(({ key }) => key);
  for (const text of ['', '# nothing\n', '{}', '---\n'])
    t.same(await readSettings(writeConfig(text), known), new Map(), JSON.stringify(text));
  t.equal(await readSettings(join(folder, 'none.yaml'), known), null);

  await t.rejects(
    loadConfiguration(manager(), { file: join(folder, 'none.yaml'), environment: {} }),
    { message: /--config .*: there is no such file/ },
  );
});

t.test('a wrong value in the environment names its variable', async (t) => {
  await t.rejects(
    loadConfiguration(manager(), { file: devNull, environment: { QUORATE_TLS: 'yes' } }),
    { message: 'QUORATE_TLS: expected true or false, got "yes"' },
  );
  await t.rejects(
    loadConfiguration(manager(), { file: devNull, environment: { QUORATE_LOG_LEVEL: 'loud' } }),
    { message: /^QUORATE_LOG_LEVEL loud: Allowed choices/ },
  );
});

t.test('an error about a flag names the setting as the user wrote it', async (t) => {
  const dataDir = join(folder, 'unused');
  const path = writeConfig(`dataDir: ${dataDir}\nlease: 3s`);

  for (const kind of ['manager', 'agent'])
    t.match(
      quorate(t, [kind, '--config', path], {
        QUORATE_WORKER_HEARTBEAT: '2s',
        QUORATE_ALLOW: 'handlers',
        XDG_CONFIG_HOME: folder,
      }).stderr,
      containing(`: ${path}:2: lease 3s must be at least twice QUORATE_WORKER_HEARTBEAT 2s,`),
      kind,
    );

  t.match(
    quorate(t, ['manager', '--config', path]).stderr,
    containing(
      `: ${dataDir} belongs to no cluster yet. Bootstrap one with \`quorate init --data-dir `,
    ),
    'the flag of another command stays',
  );

  const slots = writeConfig('node: a\nslots: --node');
  t.match(
    quorate(t, ['worker', '--config', slots]).stderr,
    containing(`: ${slots}:2: slots --node: not a whole number`),
    'a value stays',
  );
});

t.test('a misspelled setting is matched to the closest known name', async (t) => {
  const known = ['name', 'data', 'lease', 'tokenFile', 'tlsCert', 'tlsKey'];
  const meant = ['LEASE', 'leas', 'token', 'tls-key', 'dta', 'anme', 'x', 'nothing'].map((word) =>
    nearest(word, known),
  );
  t.strictSame(meant, ['lease', 'lease', 'tokenFile', 'tlsKey', 'data', 'name', null, null]);
});

/** Runs the real command, without the QUORATE_ variables of this process. */
function quorate(
  t: Test,
  args: readonly string[],
  env: Record<string, string> = {},
): { readonly status: number | null; readonly stdout: string; readonly stderr: string } {
  const inheritedEnv = Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !name.startsWith('QUORATE_')),
  );
  const { status, stdout, stderr } = spawnSync(process.execPath, [CLI, ...args], {
    encoding: 'utf8',
    env: { ...inheritedEnv, ...env },
  });
  t.comment(stdout, stderr);
  return { status, stdout, stderr };
}

t.test(
  'quorate config check refuses what the manager refuses before it touches the network',
  async (t) => {
    /** Creates the data directory of a manager that is about to join the cluster at `api`. */
    const prepare = (name: string, api: string): Promise<string> =>
      prepareDirectory(join(folder, name), {
        key: 'k',
        newClusterId: null,
        joinTarget: { clusterId: 'c', addresses: [api] },
        bootstrapper: null,
      });

    const cases: readonly (readonly [string, RegExp])[] = [
      [
        `dataDir: ${await prepare('open', 'https://127.0.0.1:7101')}\nlisten: 127.0.0.1:7402`,
        /belongs to a cluster that requires TLS/,
      ],
      [
        `dataDir: ${await prepare('keyless', 'https://127.0.0.1:7101')}\nlisten: 127.0.0.1:7402\ntls: true`,
        /holds no keys for it/,
      ],
      [`dataDir: ${join(folder, 'blank')}`, /belongs to no cluster yet/],
      [
        `dataDir: ${join(folder, 'blank')}\nname: m1\ninitialCluster: { m1: 10.0.0.1:7101 }`,
        /is empty, and this manager listens beyond this machine/,
      ],
    ];

    for (const [settings, reason] of cases) {
      const path = writeConfig(settings);
      const started = quorate(t, ['manager', '--config', path]);
      t.match(started, { status: 2, stderr: reason });

      const checked = quorate(t, ['config', 'check', path]);
      t.match(checked, { status: 2, stdout: /^dataDir +\//m }, 'the settings are still shown');
      t.equal(checked.stderr, started.stderr);
    }
  },
);

/** A token whose secret part is all "s", so that /ssss/ finds a leak. */
const secret = `quorate_manager_01234567_abcdefgh_${'s'.repeat(40)}_${'a'.repeat(32)}`;

t.test('quorate config check prints the effective settings, and no token', async (t) => {
  const path = writeConfig(
    `name: m1\ndataDir: ${join(folder, 'none')}\ninitialCluster: { m1: 10.0.0.1:7101 }\nlease: 9s\n`,
  );

  const good = quorate(t, ['config', 'check', path], {
    QUORATE_TICK: '40ms',
    QUORATE_TOKEN: secret,
    QUORATE_TICKS: '1',
  });
  t.equal(good.status, 0);
  t.match(good.stdout, new RegExp(`\\nlease +9s +${path}:4\\n`));
  t.match(good.stdout, /\ntick +40ms +QUORATE_TICK\n/);
  t.match(good.stdout, /\nflushInterval +1500ms +default\n/);
  t.match(good.stdout, /\nManager m1 serves https:\/\/10\.0\.0\.1:7101 \(TLS, /);
  t.match(good.stderr, /QUORATE_TICKS has no effect; did you mean QUORATE_TICK\?/);
  t.notMatch(good.stdout + good.stderr, /ssss/);
});

t.test('quorate config check recognises the file of a worker', async (t) => {
  const workerConfig = writeConfig(
    'managers:\n  - https://10.0.0.1:7101\n  - https://10.0.0.2:7101\nnode: build-1\n',
  );
  t.match(quorate(t, ['config', 'check', workerConfig], { QUORATE_TOKEN: secret }), {
    status: 0,
    stdout: /Worker build-1 connects to https:\/\/10\.0\.0\.1:7101, https:\/\/10\.0\.0\.2:7101,/,
  });
});

t.test('quorate config check names the line of a wrong setting', async (t) => {
  const bad = writeConfig('name: m1\ndataDir: /nowhere\nlease: 2s\n');
  t.match(quorate(t, ['config', 'check', bad]), {
    status: 2,
    stdout: new RegExp(`\nlease +2s +${bad}:3\n`),
    stderr: containing(
      `error [invalidConfig]: ${bad}:3: lease 2s must be at least twice --worker-heartbeat 1500ms`,
    ),
  });
  t.match(
    quorate(t, ['manager', '--config', bad]),
    { status: 2, stdout: '', stderr: containing(`error [invalidConfig]: ${bad}:3: lease 2s`) },
    'a real start reports the same error',
  );
});

t.test('quorate config check hides a token that was given as tokenFile', async (t) => {
  const mistaken = writeConfig(`tokenFile: ${secret}\nmanagers: http://127.0.0.1:7101`);
  const leaking = quorate(t, ['config', 'check', mistaken]);
  t.match(leaking, {
    status: 2,
    stderr: /:1: tokenFile: expected the name of a file, got the token itself/,
  });
  t.notMatch(leaking.stdout + leaking.stderr, /ssss/);

  const checkedAsManager = quorate(t, [
    'config',
    'check',
    '--for',
    'manager',
    writeConfig(`tokenFile: ${secret}`),
  ]);
  t.notMatch(checkedAsManager.stdout + checkedAsManager.stderr, /ssss/);
});
