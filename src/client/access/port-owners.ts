/** A row reads `SLOT: ADDRESS:PORT REMOTE STATE QUEUES TIMER RETRANSMITS USER ...`. See proc_net(5). */
const LISTENING_SOCKET = /^ *\d+: \w+:(\w+) \S+ 0A \S+ \S+ \S+ +(\d+)/gm;

/** The user ids of the sockets that listen on this TCP port, or null on a system other than Linux. */
export async function listPortOwners(port: number): Promise<number[] | null> {
  if (process.platform !== 'linux') return null;

  const { readFile } = process.getBuiltinModule('node:fs/promises');
  // A kernel without IPv6 lacks the second table.
  const tables = await Promise.all(
    ['tcp', 'tcp6'].map((name) => readFile(`/proc/net/${name}`, 'latin1').catch(() => '')),
  );
  return [...tables.join('').matchAll(LISTENING_SOCKET)].flatMap(([, hexPort = '', user]) =>
    Number.parseInt(hexPort, 16) === port ? Number(user) : [],
  );
}
