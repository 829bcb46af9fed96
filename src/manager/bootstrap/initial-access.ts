/**
 * `quorate init` creates the first credentials of a cluster before there is a log. They wait in the
 * data directory until the manager leads, and can commit them.
 */
import type { CertificateAuthority, Token } from '../../model/access/credentials.ts';
import type { Command } from '../../model/command.ts';
import type { WallTime } from '../../model/time.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import type { Random } from '../../shared/random.ts';
import { readSecret, removeSecret, writeSecret } from '../keys/secrets.ts';
import { newToken } from '../keys/token.ts';
import type { Replica } from '../replica/replica.ts';

const FIRST_TOKEN = 'first-token';
const FIRST_RECOVERY_KEY = 'first-recovery-key';
const RETRY_MS = 100;
/** An upper bound on the size of the commands. */
const COMMAND_BYTES = 4096;

/** Creates and returns a new cluster's admin token. The directory stores only its hash. */
export function createInitialToken(
  random: Random,
  directory: string,
  cluster: { readonly clusterId: string; readonly caFingerprint: string | null },
  nowMs: WallTime,
): string {
  const { text, token } = newToken(random, cluster, {
    role: 'admin',
    name: 'first',
    createdAt: nowMs,
    expiresAt: null,
  });
  writeSecret(directory, FIRST_TOKEN, token);
  return text;
}

/** Stores a new cluster's public recovery key, with which backups encrypt the CA. */
export const saveInitialRecoveryKey = (directory: string, publicKey: string): void =>
  writeSecret(directory, FIRST_RECOVERY_KEY, publicKey);

export interface InitialAccess {
  /** Whether the token with this id is the first token, and not committed yet. */
  isPending(id: string): boolean;
  /** Stops trying. The next start tries again. */
  close(): void;
}

/**
 * Commits the CA, token and recovery key from `quorate init` as soon as this manager leads. They
 * share one entry, so that no backup has the token without the CA that it names.
 */
export function commitInitialAccess(
  replica: Replica,
  directory: string,
  ca: CertificateAuthority | undefined,
  clock: Clock,
): InitialAccess {
  let timer: Timer | null = null;
  let token = readSecret<Token>(directory, FIRST_TOKEN);
  const publicKey = readSecret<string>(directory, FIRST_RECOVERY_KEY);

  const commands: Command[] = [];
  // The token's file exists only until the commit, so it also shows that the CA is uncommitted.
  // `after` names the previous CA, and the first CA has none.
  if (token !== null && ca !== undefined) commands.push({ type: 'addCa', ca, after: null });
  if (token !== null) commands.push({ type: 'putToken', token });
  if (publicKey !== null) commands.push({ type: 'setRecoveryKey', publicKey });

  const poll = async (): Promise<void> => {
    if (replica.leadership !== null) {
      const outcomes = await replica.propose(commands, COMMAND_BYTES).catch(() => []);
      const isCommitted = outcomes.length > 0;
      if (isCommitted) {
        removeSecret(directory, FIRST_TOKEN);
        removeSecret(directory, FIRST_RECOVERY_KEY);
        token = null;
        return;
      }
    }
    if (!replica.isStopping) timer = clock.after(RETRY_MS, () => void poll());
  };

  if (commands.length > 0) void poll();
  return { isPending: (id) => token?.id === id, close: () => timer?.cancel() };
}
