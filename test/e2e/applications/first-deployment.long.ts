/**
 * The container half of docs/guides/first-deployment.md, with a real Docker, registry, Traefik and
 * Pebble. One agent with the settings of the guide's first machine stands in for the cluster, which
 * e2e/installer/guide.long.ts creates.
 */

import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { createHmac } from 'node:crypto';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { placeDependencies } from '../../../src/installer/release.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { runScript } from '../../support/bookshop/readme.ts';
import { CLI } from '../../support/command.ts';
import { NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { REGISTRY } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { addImage, NO_HTTPS, startPebble, writeApiCertificate } from '../../support/e2e/https.ts';
import t from '../../support/exact-tap.ts';
import { PACKED_FILE } from '../../support/own-package.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';
import { editFile, getCommands, installGlobally, SECRETS } from '../installer/guide.ts';
import { packBuild } from '../installer/package.ts';

t.setTimeout(0);

const VISIT_EVERY_MS = 500;

const getSecret = (name: string): string => new RegExp(`${name}=(.*)`).exec(SECRETS)?.[1] ?? '';

/**
 * A stand-in for the official image of Node.js. The engine has no internet, so the image already
 * has Quorate's dependencies, and its `npm` only unpacks the packed file.
 */
function addNodeImage(env: NodeJS.ProcessEnv, folder: string): void {
  const dependencies = [...placeDependencies(packageRoot())].map(
    ([target, source]) => `mkdir -p ${target}; cp -R '${source}/.' ${target}`,
  );
  const script = `
    mkdir -p node-image/bin node-image/usr/bin node-image/etc node-image/tmp
    cd node-image
    chmod 1777 tmp
    cp "$(command -v busybox)" '${process.execPath}' bin/
    for program in $(busybox --list | grep -vx busybox); do ln -s busybox "bin/$program"; done
    ln -s /bin/env usr/bin/env
    cp --parents $(ldd bin/busybox bin/node | grep -o '/[^ ]* (' | tr -d '(' | sort -u) .
    printf 'root:x:0:0::/root:/bin/sh\\nnode:x:1000:1000::/home/node:/bin/sh\\n' > etc/passwd
    ${dependencies.join('\n')}
    cat > bin/npm <<'END'
#!/bin/sh -e
mkdir -p node_modules/.bin
mkdir -p node_modules/quorate-cluster
tar -xzf *.tgz --strip-components 1 -C node_modules/quorate-cluster
chmod +x node_modules/quorate-cluster/dist/bin/quorate.js
ln -s ../quorate-cluster/dist/bin/quorate.js node_modules/.bin/quorate
END
    chmod +x bin/npm
    tar -c . | docker import - node:26-slim`;
  execFileSync('sh', ['-ec', script], { cwd: folder, env });
}

const skip =
  NO_HTTPS || (spawnSync('docker-registry', ['--version']).error && 'docker-registry is missing');

// The file runs itself again in a private network, and only that second run has the test.
if (skip || !(await rerunInOwnNetwork(import.meta.filename)))
  t.test('the guide deploys two releases behind HTTPS', { skip: skip || false }, async (t) => {
    const node = await NetworkNode.start({ hasFirewall: true });
    t.teardown(() => node.kill());
    const folder = temporary(t);
    const project = join(folder, 'project');
    mkdirSync(project);

    writeApiCertificate(folder);
    const [pebble] = await Promise.all([
      startPebble(t, node, folder),
      addImage(node.engine.env, folder),
    ]);
    addNodeImage(node.engine.env, folder);

    const config = node.engine.configureRegistry({ you: getSecret('PULL_PASSWORD') });
    const registry = spawn('docker-registry', ['serve', config], { stdio: 'ignore' });
    t.teardown(() => void registry.kill('SIGKILL'));

    const env = {
      ...installGlobally(join(folder, 'global')),
      HOME: folder,
      DOCKER_HOST: `unix://${node.engine.socket}`,
      ACME_SERVER: pebble.url,
    };
    const run = (script: string): Promise<string> => runScript(script, project, env);
    const hasBuildx = spawnSync('docker', ['buildx', 'version'], { env }).status === 0;

    /** Runs a command of the guide, adapted to the test's registry. */
    const runGuideCommand = async (written: string): Promise<void> => {
      const command = written.replaceAll('registry.example', REGISTRY);
      t.comment(command);
      const image = /^docker build .*--tag (\S+)/.exec(command)?.[1];
      if (command.startsWith('docker login'))
        await run(`echo ${getSecret('PULL_PASSWORD')} | ${command} -u you --password-stdin`);
      else if (image === undefined) await run(command);
      else {
        // Debian 12 has only the old builder, which cannot push.
        await run(hasBuildx ? command : `docker build --tag ${image} .; docker push ${image}`);
        // The node shares the engine that has built the image, but must pull the image itself.
        await run(`docker rmi --no-prune ${image}`);
      }
    };

    // `getCommands` selects the guide's commands by their heading. Step 1 creates the project.
    await runGuideCommand(getCommands(/^1/)[1] as string);
    packBuild(join(project, PACKED_FILE));
    writeFileSync(join(project, 'secrets.env'), SECRETS);
    editFile(join(project, 'hello.yaml'), (text) =>
      text
        .replaceAll('registry.example', REGISTRY)
        // By default, each new instance is watched for ten seconds.
        .replaceAll('replicas: 2', '$&\n    update: { minHealthyTime: 1s }'),
    );

    // The agent starts in the node's network, in place of the guide's cluster.
    const { settings, machines } = parse(readFileSync(join(project, 'cluster.yaml'), 'utf8'));
    const dataDir = join(folder, 'agent');
    const agentFile = join(folder, 'agent.yaml');
    const own = { dataDir, listen: `${node.address}:7101` };
    writeFileSync(agentFile, JSON.stringify({ ...settings, ...machines.a1.settings, ...own }));

    const inNode = ['--target', `${node.engine.pid}`, '--net', process.execPath, CLI];
    const agent = spawn('nsenter', [...inNode, 'agent', '--config', agentFile, '--tls'], {
      // The node must not find the user's login to the registry.
      env: { ...env, HOME: join(folder, 'global') },
    });
    t.teardown(() => void agent.kill('SIGKILL'));

    let log = '';
    for (const stream of [agent.stdout, agent.stderr])
      stream.on('data', (chunk) => {
        log += chunk;
      });
    await waitFor(
      'the agent',
      () => /^agent \S+ serves/m.test(log),
      () => log,
    );
    await run(`quorate login ${node.address}:7101 --token-file ${dataDir}/agent/token`);

    const visit = () =>
      pebble.request('https://hello.example/?name=Ada').then(
        ({ status, body }) => `${status} ${body}`,
        (error: Error) => error.message,
      );
    /** The response that `visit` must return for this greeting. */
    const greet = (text: string): string => {
      const signature = createHmac('sha256', getSecret('SIGNING_KEY')).update(text).digest('hex');
      return `200 ${JSON.stringify({ text, signature })}`;
    };
    const [first, second] = [greet('Hello, Ada!'), greet('Welcome, Ada!')];

    // Steps 3 to 5 deploy the first release.
    for (const command of getCommands(/^[345]/)) await runGuideCommand(command);
    let seen = '';
    const isServed = async (): Promise<boolean> => {
      seen = await visit();
      return seen === first;
    };
    await waitFor('the first release', isServed, () => seen);

    // The second release changes the greeting, and is deployed while a visitor keeps calling.
    editFile(join(project, 'handlers.mjs'), (text) => text.replace('Hello', 'Welcome'));
    const [build = '', deploy = ''] = getCommands(/^Each later release/);
    await runGuideCommand(build);

    const responses = new Set<string>();
    let isDeploying = true;
    const deployed = runGuideCommand(deploy).finally(() => {
      isDeploying = false;
    });
    const visitor = (async () => {
      while (isDeploying) {
        responses.add(await visit());
        await sleep(systemClock, VISIT_EVERY_MS);
      }
    })();
    await Promise.all([deployed, visitor]);

    t.equal(await visit(), second);
    t.same([...responses], [first, second], 'no request has failed during the deploy');
    if (!t.passing())
      process.stderr.write(`${log}\n${await run('quorate services traefik.proxy')}`);
  });
