import { execFileSync } from 'node:child_process';
import t from '../../support/exact-tap.ts';

const locate = (path: string) => JSON.stringify(import.meta.resolve(`../../../src/${path}.ts`));

t.test('a worker that takes its system for macOS claims only the isolation group', async (t) => {
  const program = `
    Object.defineProperty(process, 'platform', { value: 'darwin' });
    const { LauncherPool } = await import(${locate('worker/executors/exec/launchers')});
    const { systemClock: clock } = await import(${locate('shared/clock')});
    for (const isolation of [null, 'tree']) {
      const pool = new LauncherPool({ isolation, maxOpenFiles: null, clock, logger: { log() {} } });
      console.log(await pool.isolation.catch(({ message }) => message));
      pool.close();
    }`;

  const output = execFileSync(process.execPath, ['--input-type=module', '-e', program]);
  t.match(String(output), /^group\n.*the isolation tree needs Linux/);
});
