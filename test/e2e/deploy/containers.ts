import { spawnSync } from 'node:child_process';
import { chmodSync, cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseAllDocuments } from 'yaml';
import { CANNOT_RUN } from '../../runner/checks/part.ts';
import { packageRoot } from '../../support/package-root.ts';
import { Engine, must } from './engine.ts';
import { commandsUnder } from './page.ts';
import { type EnvVar, resolveEnv } from './pod-env.ts';
import { allocate, forkUntilRejected } from './workloads.ts';

/**
 * Long tests that run the commands of docs/operations/setup.md for containers, or for Kubernetes
 * (`containers.ts kubernetes`), and then restart all managers. No real Kubernetes is used. The
 * manifest's pods run as containers with the same image, commands, variables, names and volumes,
 * and a script imitates `kubectl`.
 */

const deploy = join(packageRoot(), 'deploy');
const WAIT_MS = 180_000;

interface Container {
  readonly command?: readonly string[];
  readonly args?: readonly string[];
  readonly env?: readonly EnvVar[];
}
interface StatefulSet {
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly spec: {
    readonly serviceName: string;
    readonly replicas: number;
    readonly template: {
      readonly spec: {
        readonly initContainers?: readonly Container[];
        readonly containers: readonly Container[];
      };
    };
  };
}

class Terminal {
  readonly folder: string;
  readonly #env: NodeJS.ProcessEnv;

  constructor(engine: Engine) {
    const bin = join(engine.folder, 'bin');
    this.folder = join(engine.folder, 'work');
    mkdirSync(bin);
    cpSync(join(deploy, 'container'), this.folder, { recursive: true });
    cpSync(join(deploy, 'kubernetes'), this.folder, { recursive: true });

    const program = (name: string, script: string): void => {
      writeFileSync(join(bin, name), `#!/bin/sh\n${script}\n`);
      chmodSync(join(bin, name), 0o755);
    };
    const real = (name: string): string => must('sh', ['-c', `command -v ${name}`]).trim();
    // The package comes from here, not from the registry, and Debian's compose is a program of its
    // own.
    program(
      'npm',
      `exec sh '${packageRoot()}/test/e2e/deploy/pack-offline.sh' ${real('npm')} '${packageRoot()}'`,
    );
    program(
      'docker',
      `[ "$1" = compose ] || exec ${real('docker')} "$@"\nshift; [ "$1" = exec ] && { shift; set -- exec -T "$@"; }\nexec docker-compose "$@"`,
    );
    program(
      'kubectl',
      `case "$1 $2" in
'apply -f') ;;
'exec quorate-0') shift; [ "$2" = -c ] && { pod=$1; shift 3; set -- "$pod" "$@"; }; pod=$1; shift 2; exec docker exec "$pod" "$@" ;;
'wait --for=condition=ready') for try in $(seq 120); do docker exec quorate-0 sh -c "$READY" && exit; sleep 1; done; docker logs --tail 20 quorate-0; exit 1 ;;
'create secret') shift 4; for file; do docker cp "\${file#--from-file=}" quorate-0:/etc/quorate/token/ || exit; done; docker exec --user root quorate-0 chmod -R a+r /etc/quorate/token ;;
*) echo "kubectl $*: not known here" >&2; exit 1 ;;
esac`,
    );

    // Imitates the pod's readiness probe, once its second container runs.
    const ask =
      "fetch('https://127.0.0.1:7101/readyz').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))";
    const ready = `[ "$(cat /proc/1/comm)" = tini ] && NODE_TLS_REJECT_UNAUTHORIZED=0 node --no-warnings -e "${ask}"`;
    this.#env = { ...engine.env, PATH: `${bin}:${process.env['PATH']}`, READY: ready };
  }

  /** Runs a shell command. Throws if it fails. */
  type(line: string): string {
    process.stdout.write(`$ ${line}\n`);
    return must('bash', ['-c', line], { env: this.#env, cwd: this.folder });
  }

  async until(what: string, line: string, wanted: (output: string) => boolean): Promise<void> {
    const startedMs = performance.now();
    for (;;) {
      const { stdout, stderr } = spawnSync('bash', ['-c', line], {
        env: this.#env,
        cwd: this.folder,
        encoding: 'utf8',
      });
      if (wanted(stdout)) break;
      if (performance.now() - startedMs > WAIT_MS)
        throw new Error(`no ${what} within ${WAIT_MS / 1000} s: ${line} said\n${stdout}${stderr}`);
      await new Promise((resolve) => setTimeout(resolve, 500));
    }
    process.stdout.write(
      `${what}: after ${((performance.now() - startedMs) / 1000).toFixed(1)} s\n`,
    );
  }
}

const voters = (output: string): number =>
  output.match(/"role":"(?:leader|follower)"/g)?.length ?? 0;
const ready = (output: string): number => output.match(/"state":"ready"/g)?.length ?? 0;

/** Programs are unprivileged, and cannot take their worker down. */
function checkIsolation(terminal: Terminal): void {
  const cases: readonly (readonly [flags: string, script: string, expected: RegExp])[] = [
    ['', 'touch file && echo $(id -un) $HOME', /^quorate-task \/tmp\/quorate-/m],
    ['', 'ls /data /run/secrets', /(Permission denied.*){2}/s],
    ['', `${allocate(1500)} | cat`, /outOfMemory/],
    ['', forkUntilRejected(2500), /^20[0-4]\d/m],
    ['--timeout 5s', '(trap "sleep 1; echo saved; exit" TERM; sleep 500 & wait) | cat', /^saved$/m],
    ['', 'echo others: $(ls -d /tmp/quorate-* | grep -vc $PWD)', /others: 0/],
  ];
  for (const [flags, script, expected] of cases) {
    const output = terminal.type(
      `docker compose exec m1 quorate run --max-attempts 1 ${flags} -- sh -c '${script.replaceAll("'", "'\\''")}' 2>&1 || true`,
    );
    if (!expected.test(output)) throw new Error(`expected ${expected}, got: ${output}`);
  }

  const restarts = terminal.type(
    "docker inspect --format '{{.RestartCount}}' $(docker compose ps --quiet worker)",
  );
  if (restarts !== '0\n0\n') throw new Error(`workers were restarted: ${restarts}`);
}

async function compose(terminal: Terminal): Promise<void> {
  const output = commandsUnder('Containers').map((line) => terminal.type(line));
  if (!output.at(-1)?.endsWith('hello\n'))
    throw new Error(`the last command of the page said ${output.at(-1)}`);

  await terminal.until(
    'two workers',
    'docker compose exec m2 quorate nodes --json',
    (output) => ready(output) === 2,
  );
  checkIsolation(terminal);

  for (const off of ['stop', 'kill']) {
    const before = terminal.type('docker compose exec m2 quorate tasks --json').trim();
    terminal.type(`docker compose ${off} m1 m2 m3`);
    terminal.type('docker compose start m1 m2 m3');
    await terminal.until(
      'three managers',
      'docker compose exec m3 quorate managers --json',
      (output) => voters(output) === 3,
    );
    const after = terminal.type('docker compose exec m3 quorate tasks --json').trim();
    if (after !== before)
      throw new Error(`before the managers were off: ${before}\nafter: ${after}`);
    terminal.type('docker compose exec m1 quorate run -- true');
  }

  terminal.type('docker compose down --volumes');
}

/**
 * Starts the manifest's pods as containers. A pod's first container starts before its second, as in
 * Kubernetes.
 */
function startPods(terminal: Terminal): void {
  terminal.type('docker network create --subnet 10.99.0.0/24 pods');
  const manifests = parseAllDocuments(
    readFileSync(join(terminal.folder, 'quorate.yaml'), 'utf8'),
  ).map((document) => document.toJS() as StatefulSet);

  let address = 10;
  for (const { metadata, spec } of manifests.filter(({ kind }) => kind === 'StatefulSet')) {
    const { initContainers = [], containers } = spec.template.spec;
    const [{ args = [], env = [] }] = containers as [Container];
    const waitScript =
      initContainers[0]?.command?.at(-1) ??
      'until [ -s /etc/quorate/token/worker ]; do sleep 1; done';
    for (let at = 0; at < spec.replicas; at += 1) {
      address += 1;
      const name = `${metadata.name}-${at}`;
      const flags = [
        '--name',
        name,
        '--hostname',
        name,
        '--network',
        'pods',
        '--ip',
        `10.99.0.${address}`,
        '--network-alias',
        `${name}.${spec.serviceName}.default.svc`,
        '--memory',
        '1g',
      ];

      const fields = {
        'metadata.name': name,
        'metadata.namespace': 'default',
        'status.podIP': `10.99.0.${address}`,
      };
      for (const variable of Object.entries(resolveEnv(env, fields)))
        flags.push('--env', variable.join('='));
      // One worker opts in to programs; the other runs as shipped.
      if (name === 'quorate-worker-1') flags.push('--env', 'QUORATE_ALLOW=exec');
      flags.push('--cap-drop', 'ALL', '--security-opt', 'no-new-privileges');
      flags.push(
        '--volume',
        `${name}:/data`,
        '--volume',
        'tokens:/etc/quorate/token',
        '--entrypoint',
        'sh',
      );

      const quoted = [
        ...flags,
        'quorate',
        '-c',
        `${waitScript}; exec tini -- quorate "$@"`,
        'sh',
        ...args,
      ].map((word) => `'${word}'`);
      terminal.type(`docker run --detach ${quoted.join(' ')}`);
    }
  }
}

async function kubernetes(terminal: Terminal): Promise<void> {
  for (const line of commandsUnder('Containers').slice(0, 2)) terminal.type(line);
  startPods(terminal);
  for (const line of commandsUnder('Kubernetes')) terminal.type(line);

  const check = async (): Promise<void> => {
    await terminal.until(
      'three managers',
      'kubectl exec quorate-0 -- quorate managers --json',
      (output) => voters(output) === 3,
    );
    const offered = /"capacity":\{"cpuMillis":\d+,"memoryMiB":1024,/g;
    await terminal.until(
      'two workers that offer what their containers may use, only one of them for programs',
      'kubectl exec quorate-0 -- quorate nodes --json',
      (output) =>
        ready(output) === 2 &&
        output.match(offered)?.length === 2 &&
        output.match(/"programs":true/g)?.length === 1,
    );
    terminal.type('kubectl exec quorate-0 -- quorate run -- true');
  };

  await check();

  terminal.type('docker kill quorate-0 quorate-1 quorate-2');
  terminal.type('docker start quorate-0 quorate-1 quorate-2');
  await check();
}

const missing = Engine.missing();
if (missing !== null) {
  process.stderr.write(`${missing}\n`);
  process.exitCode = CANNOT_RUN;
} else {
  const engine = new Engine();
  try {
    await engine.started();
    engine.importBase('node:26-bookworm-slim');
    const terminal = new Terminal(engine);
    await (process.argv[2] === 'kubernetes' ? kubernetes : compose)(terminal);
  } finally {
    engine.close();
  }
}
