import { type ManagerOptions, parseManagerOptions } from '../manager/options.ts';

/**
 * Adds an agent's defaults to the flags of a manager: it requires tokens, and has peers only over
 * TLS, because without TLS the peer port checks no credential. Rejects with ConfigError.
 */
export async function toAgentFlags(given: ManagerOptions): Promise<ManagerOptions> {
  // PERF: a process that only joins a single agent never needs the code for storage.
  const flags =
    given.initialCluster === undefined
      ? given
      : await (await import('../manager/stored-name.ts')).withMemberName(given);
  if (flags.insecure === true) return flags;
  const { settings, expected } = parseManagerOptions({ ...flags, tokens: true });
  const tls = settings.tls === true || expected.length > 1;
  return { ...flags, tokens: true, tls, isAlone: !tls };
}
