/**
 * Runs bash scripts as root on a machine, through the system's `ssh` or on this computer.
 *
 * The command line is always the same. The script follows on stdin, ended by a zero byte, so a
 * token in a script appears neither in `ps` nor in the log of sudo. The rest of stdin belongs to
 * the script. A script that waits for the end of its stdin ends with this process, however that
 * dies.
 */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { type Readable, Transform, type Writable } from 'node:stream';
import { text } from 'node:stream/consumers';

/** Login scripts may print to stdout, so the output of a script begins after this line. */
const MARKER = 'quorate-script-begins\n';
/** Reads the script from stdin, and runs it. `AS_ROOT` gets this text as its argument `$0`. */
const READER = `IFS= read -r -d "" script && echo ${MARKER.trim()} && eval "$script"`;
const AS_ROOT = 'if [ "$(id -u)" = 0 ]; then exec bash -c "$0"; else exec sudo -n bash -c "$0"; fi';
/** Makes a script stop at its first error, and shields it from the login's QUORATE_* variables. */
const PRELUDE = `set -eu -o pipefail; umask 022; cd /
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
unset "\${!QUORATE_@}"
`;
/** `ssh` exits with this code if it has no connection. */
export const SSH_FAILED = 255;
const MAX_STDERR_CHARS = 4000;

export interface Ended {
  readonly code: number | null;
  /** The end of what the script or `ssh` has printed on stderr. */
  readonly stderr: string;
}

/** One running script. */
export interface Session {
  readonly stdin: Writable;
  readonly stdout: Readable;
  /** Never rejects. */
  readonly ended: Promise<Ended>;
  kill(): void;
}

export interface Shell {
  open(script: string): Session;
  /**
   * Ends all scripts, and opens a new connection. Resolves with null, or with the message of `ssh`.
   */
  reconnect(): Promise<string | null>;
  close(): void;
}

export async function runScript(
  shell: Shell,
  script: string,
  input?: Readable,
): Promise<Ended & { readonly stdout: string }> {
  const session = shell.open(script);
  if (input === undefined) session.stdin.end();
  else input.on('error', session.kill).pipe(session.stdin);
  const [stdout, ended] = await Promise.all([text(session.stdout), session.ended]);
  input?.destroy();
  return { ...ended, stdout };
}

/** Resolves with undefined if the script ends without printing anything. */
export async function readFirstLine({ stdout }: Session): Promise<string | undefined> {
  const lines = createInterface(stdout)[Symbol.asyncIterator]();
  const { value } = await lines.next();
  return value;
}

function toSession(child: ChildProcessWithoutNullStreams): Session {
  let stderr = '';
  child.stderr.setEncoding('utf8').on('data', (more: string) => {
    stderr = (stderr + more).slice(-MAX_STDERR_CHARS);
  });

  // The exit code says why a script has stopped reading.
  child.stdin.on('error', () => {});

  return {
    stdin: child.stdin,
    stdout: child.stdout.pipe(skipToMarker()),
    ended: new Promise((resolve) => {
      child.once('error', ({ message }) => resolve({ code: SSH_FAILED, stderr: message }));
      child.once('close', (code) => resolve({ code, stderr }));
    }),
    kill() {
      child.stdin.destroy();
      child.kill();
    },
  };
}

function skipToMarker(): Transform {
  /** The output so far, or null once the marker has been found. */
  let before: Buffer | null = Buffer.alloc(0);
  return new Transform({
    transform(chunk: Buffer, _encoding, done) {
      if (before === null) return done(null, chunk);

      before = Buffer.concat([before, chunk]);
      const at = before.indexOf(MARKER);
      if (at < 0) return done();

      const rest = before.subarray(at + MARKER.length);
      before = null;
      done(null, rest);
    },
  });
}

function openScript(command: string, args: readonly string[], script: string): Session {
  const session = toSession(spawn(command, args));
  session.stdin.write(`${PRELUDE}${script}\0`);
  return session;
}

export const localShell: Shell = {
  open: (script) => openScript('sh', ['-c', AS_ROOT, READER], script),
  reconnect: async () => null,
  close() {},
};

/** These options override the user's configuration, which is meant for interactive sessions. */
const SSH_OPTIONS = [
  'RequestTTY=no',
  'RemoteCommand=none',
  'ClearAllForwardings=yes',
  'ConnectTimeout=15',
  'ServerAliveInterval=5',
  'ServerAliveCountMax=6',
  'ControlPersist=no',
];

/**
 * Opens one connection, which all scripts share through the socket at `controlPath`, so that a
 * password or a smart card is asked for only once. Without a path, each script connects by itself.
 * Resolves with the message of `ssh` if it fails.
 */
export async function connect(
  destination: string,
  { controlPath, mayAsk }: { readonly controlPath: string | null; readonly mayAsk: boolean },
): Promise<Shell | string> {
  // The master is the `ssh` process that owns the shared connection.
  const toArgs = (command: string, { isMaster }: { isMaster: boolean }): string[] => {
    const args = SSH_OPTIONS.flatMap((option) => ['-o', option]);
    if (!mayAsk) args.push('-o', 'BatchMode=yes');
    if (controlPath !== null)
      args.push('-o', `ControlMaster=${isMaster ? 'yes' : 'no'}`, '-S', controlPath);
    return [...args, '--', destination, command];
  };

  const sessions = new Set<Session>();
  const track = (session: Session): Session => {
    sessions.add(session);
    void session.ended.then(() => sessions.delete(session));
    return session;
  };

  const shell: Shell = {
    open(script) {
      const args = toArgs(`sh -c '${AS_ROOT}' '${READER}'`, { isMaster: false });
      return track(openScript('ssh', args, script));
    },
    async reconnect() {
      shell.close();
      // The previous connection must have given up its socket.
      await Promise.all([...sessions].map(({ ended }) => ended));

      // The empty line shows that the connection works, and `cat` keeps the connection open.
      const args = toArgs(`echo ${MARKER.trim()}; echo; cat`, { isMaster: true });
      const { stdout, ended } = track(toSession(spawn('ssh', args)));
      return Promise.race([once(stdout, 'data').then(() => null), ended.then(summarize)]);
    },
    close() {
      for (const session of sessions) session.kill();
    },
  };

  const failure = await shell.reconnect();
  return failure ?? shell;
}

/** Whether `connect` has failed because it was not allowed to ask for a host key or a password. */
export const hasLackedAnswer = (failure: string): boolean =>
  /verification failed|(permission|access) denied/i.test(failure);

/** The last lines of stderr, which hold the reason. */
export function summarize({ code, stderr }: Ended): string {
  if (stderr.includes('REMOTE HOST IDENTIFICATION HAS CHANGED'))
    return 'its host key has changed. If you have reinstalled the machine, remove the old key with ssh-keygen -R';
  const lines = stderr.split(/[\r\n]+/).filter((line) => line.trim() !== '');
  return lines.slice(-2).join(' ') || `exit code ${code}`;
}
