/**
 * docs/guides/first-deployment.md on empty machines that the user reaches only through SSH. The
 * machines have no container engine, so e2e/applications/first-deployment.long.ts deploys the
 * images.
 *
 * `runInBed` provides empty machines with real systemd and sshd, and this process plays the user's
 * computer. `machine.run` runs a script as root, and rejects if the script fails.
 */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { skipWithout, startStore } from '../../support/backups/stores.ts';
import { runScript } from '../../support/bookshop/readme.ts';
import t from '../../support/exact-tap.ts';
import { PACKED_FILE, usePackedFile } from '../../support/own-package.ts';
import { containing } from '../../support/pattern.ts';
import { runInBed } from './bed.ts';
import { editFile, getCommands, installGlobally, SECRETS } from './guide.ts';
import { packBuild } from './package.ts';

await runInBed(async (bed) => {
  await t.test(
    'the guide leads from empty machines to a cluster that accepts its files',
    { skip: skipWithout('minio') },
    async (t) => {
      const machines = await Promise.all(['one', 'two', 'three'].map((name) => bed.add(name)));
      bed.setPrivateNetworkReachable(false);
      // The machines have no internet, so a fake apt-get only notes its arguments in /root/apt.
      for (const machine of machines)
        await machine.run(`printf '#!/bin/sh\\necho "$*" >> /root/apt\\n' > /usr/local/bin/apt-get
        chmod +x /usr/local/bin/apt-get`);

      // Each command runs in its own shell, so the credentials that the guide exports are given here.
      const store = await startStore(t, 'minio', { host: '192.0.2.254' });
      const env = { ...bed.env, ...store.env, ...installGlobally(join(bed.home, 'global')) };
      const run = (command: string): Promise<string> => runScript(command, bed.home, env);
      packBuild(join(bed.home, PACKED_FILE));
      writeFileSync(join(bed.home, 'secrets.env'), SECRETS);

      // Take the commands of the numbered sections. `installGlobally` has stood in for the first.
      const [install, copy = '', ...commands] = getCommands(/^\d/);
      t.equal(usePackedFile(install ?? '', '.'), `npm install --global ./${PACKED_FILE}`);
      await run(copy);
      editFile(join(bed.home, 'cluster.yaml'), (text) =>
        `node: ${process.execPath}\n${usePackedFile(text, '.')}`
          .replace('s3://my-bucket/hello', store.address.to)
          .replace('https://s3.example', store.address.endpoint)
          .replace('us-east-1', store.address.region)
          .replaceAll('.example', ''),
      );

      for (const command of commands.filter((line) => !line.startsWith('docker '))) {
        t.comment(command);
        // No container can start here, so a deploy must not wait for its rollout.
        const isDeploy = command.includes('quorate apply');
        await run(isDeploy ? `${command} --detach` : command);
      }

      const managers = machines.map(({ address }) => `https://${address}:7101`).join();
      for (const service of ['traefik.proxy', 'hello.web', 'hello.worker'])
        t.match(
          await run(`quorate services show ${service} --json`),
          containing(managers),
          service,
        );
      for (const machine of machines)
        t.match(await machine.run('cat /root/apt'), containing('docker.io'), 'prepare has run');

      await run('quorate backup now');
      t.match((await store.listKeys()).join(), /\.age,/, 'the bucket has a backup');
      t.match(await run('quorate cluster apply cluster.yaml'), containing('nothing to change'));
    },
  );
});
