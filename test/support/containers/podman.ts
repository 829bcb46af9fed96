import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, realpathSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

/** The real path of `podman` on the PATH, or null. */
export function findPodman(): string | null {
  const paths = (process.env['PATH'] ?? '').split(':').map((each) => join(each, 'podman'));
  const found = paths.find((path) => existsSync(path));
  return found === undefined ? null : realpathSync(found);
}

/**
 * Writes the configuration of a Podman that keeps its data in `folder`. Returns the command that
 * serves its API, which must run in a mount namespace of its own. If `socket` is null, Podman must
 * inherit its socket, as it does under systemd.
 */
export function configurePodman(folder: string, socket: string | null, firewall: string): string[] {
  const podman = findPodman() as string;
  const prefix = dirname(dirname(podman));
  const at = (name: string): string => join(folder, name);
  writeFileSync(
    at('containers.conf'),
    `[containers]
init_path = "/usr/bin/docker-init"
default_ulimits = []
[network]
network_config_dir = "${at('networks')}"
firewall_driver = "${firewall}"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
runtime = "runc"
tmp_dir = "${at('exec')}"
conmon_path = ["${prefix}/bin/conmon"]
helper_binaries_dir = ["${prefix}/lib/podman", "${prefix}/libexec/podman", "${prefix}/bin"]
`,
  );

  mkdirSync(at('.config/containers'), { recursive: true });
  writeFileSync(
    at('.config/containers/policy.json'),
    '{"default":[{"type":"insecureAcceptAnything"}]}',
  );

  // Podman writes to these directories whatever its configuration says.
  const hide = 'mkdir -p $d; [ -e $d/.private ] || { mount -t tmpfs none $d; touch $d/.private; }';
  return [
    'sh',
    '-ec',
    `for d in /run /var/lib/containers; do ${hide}; done; echo $$ > ${at('pid')}; exec env "$@"`,
    'sh',
    `PATH=${prefix}/bin:${process.env['PATH']}`,
    `HOME=${folder}`,
    `CONTAINERS_CONF=${at('containers.conf')}`,
    // Or else it would find the logins of the tests by itself.
    `DOCKER_CONFIG=${at('no-logins')}`,
    ...[podman, '--root', at('data'), '--runroot', at('run')],
    ...['system', 'service', '--time', '0'],
    ...(socket === null ? [] : [`unix://${socket}`]),
  ];
}

/** Podman's Docker API insists on TLS. Returns the `tls` of a registry that this Podman trusts. */
export function trustRegistry(folder: string, address: string) {
  const trusted = join(folder, '.config/containers/certs.d', address);
  mkdirSync(trusted, { recursive: true });
  const [certificate, key] = [join(trusted, 'ca.crt'), join(folder, 'registry.key')];
  const request =
    'req -x509 -nodes -newkey ed25519 -subj /CN=test -addext subjectAltName=IP:127.0.0.1';
  if (!existsSync(key))
    execFileSync('openssl', [...request.split(' '), '-out', certificate, '-keyout', key], {
      stdio: 'ignore',
    });
  return { certificate, key };
}
