/**
 * The last case of systemd-cases.ts: one container under Docker with control groups of version 2,
 * as on most servers. Three workers in turn measure the container and continue its log.
 */

import type { QuorateClient } from '../../../src/client/index.ts';
import type { Test } from '../../support/exact-tap.ts';
import { eventually, type Guest } from './guest.ts';

const DROP_INS = '/etc/systemd/system/quorate-worker.service.d';
const CPU_LIMIT_MILLIS = 100;
/**
 * Holds 16 MiB of its own and 8 MiB of shared memory. Cached files fill the rest of the memory
 * limit, and must not count. A loop uses all the CPU time that the container may use.
 */
const PROGRAM = `
dd if=/dev/zero bs=16M count=1 | sleep 9999 &
dd if=/dev/zero of=/dev/shm/shared bs=1M count=8 2>/dev/null
dd if=/dev/zero of=/cached bs=1M count=60 conv=fsync 2>/dev/null
while :; do :; done &
n=0; while :; do n=$((n+1)); echo $n; sleep 5; done`;

/** Expects a worker that runs as the user `quorate-worker`, and leaves a worker that runs as root. */
export async function checkContainers(t: Test, guest: Guest, client: QuorateClient): Promise<void> {
  const getUsage = async () => (await client.cluster.getUsage({ serviceId: 'busy' })).tasks[0];
  const countStatsCalls = async (): Promise<number> =>
    Number(await guest.sh('journalctl --unit docker | grep -c "Calling GET .*/stats" || true'));
  const readLines = async (): Promise<string[]> => {
    let log = '';
    for await (const { bytes } of client.logs((await getUsage())?.id ?? '')) log += bytes;
    return log.split('\n').slice(0, -1);
  };
  const restartWorker = (dropIn: string) =>
    guest.sh(`printf '[Service]\\n${dropIn}\\n' > ${DROP_INS}/user.conf
      systemctl daemon-reload
      systemctl restart quorate-worker`);

  /** Returns how often the worker asked Docker for statistics while it was measuring. */
  async function checkWorker(name: string): Promise<number> {
    const callsBefore = await countStatsCalls();
    // The log grows only when the new worker has adopted the container.
    let firstLines: number | undefined;
    await eventually(`the log grows under ${name}`, async () => {
      const { length } = await readLines();
      firstLines ??= length;
      return length > firstLines + 2;
    });

    const oldMeasuredAt = (await getUsage())?.measuredAt;
    await eventually(`${name} reports a container that is at its CPU limit`, async () => {
      const { cpuMillis, measuredAt } = (await getUsage()) ?? {};
      return measuredAt !== oldMeasuredAt && Math.abs((cpuMillis ?? 0) - CPU_LIMIT_MILLIS) <= 20;
    });
    const calls = (await countStatsCalls()) - callsBefore;

    const stats = await guest.sh("docker stats --no-stream --format '{{.MemUsage}} {{.CPUPerc}}'");
    const [usedMiB = 0, limitMiB] = stats.match(/[\d.]+(?=MiB)/g)?.map(Number) ?? [];
    const usage = await getUsage();
    const seen = `${usage?.memoryMiB} MiB and ${usage?.cpuMillis} millicores; docker stats: ${stats}`;
    t.ok(Math.abs((usage?.memoryMiB ?? 0) - usedMiB) < 2, `${name} reports ${seen}`);
    t.ok(usedMiB > 24 && usedMiB < 40, 'shared memory counts, and cached files do not');
    t.match(usage, { memoryLimitMiB: limitMiB, cpuLimitMillis: CPU_LIMIT_MILLIS });

    const lines = await readLines();
    t.strictSame(
      lines,
      lines.map((_, index) => String(index + 1)),
      'no line is lost or repeated',
    );
    return calls;
  }

  // With `debug`, Docker writes each request to the journal.
  await guest.sh(`mkdir -p /etc/docker image/bin
    echo '{ "debug": true }' > /etc/docker/daemon.json
    systemctl start docker
    cp /bin/busybox image/bin/
    for name in sh dd sleep; do ln -s busybox image/bin/$name; done
    tar -C image -c . | docker import - busybox
    usermod --append --groups docker quorate-worker
    sed -i 's/^allow:.*/allow: [exec, container]/' /etc/quorate/worker.yaml`);
  t.equal(
    await guest.sh("docker info --format '{{.CgroupVersion}} {{.CgroupDriver}}'"),
    '2 systemd',
  );

  const hardened = 'User=quorate-worker\\nPrivateTmp=yes\\nProtectControlGroups=yes';
  await restartWorker(hardened);
  await client.services.upsert('busy', {
    image: 'busybox',
    command: ['sh', '-c', PROGRAM],
    resources: { memory: '64MiB', cpu: CPU_LIMIT_MILLIS / 1000 },
  });
  t.equal(await checkWorker('a worker without root'), 0, 'Docker is not asked for statistics');

  const container = await guest.sh('docker ps --quiet --no-trunc');
  const charged = await guest.sh(
    `cat /sys/fs/cgroup/system.slice/docker-${container}.scope/memory.current`,
  );
  t.ok(Number(charged) > 50 * 2 ** 20, `with cached files, the group has ${charged} bytes`);

  await restartWorker(`${hardened}\\nProtectProc=invisible`);
  t.ok((await checkWorker('a worker that sees no processes')) > 0, 'only this worker asks Docker');

  await restartWorker('');
  t.equal(await checkWorker('the shipped unit'), 0, 'Docker is not asked for statistics');
  t.equal(await guest.sh('docker ps --quiet --no-trunc'), container, 'the container has stayed');
}
