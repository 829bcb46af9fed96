import { type ChildProcessByStdio, spawn } from 'node:child_process';
import type { Writable } from 'node:stream';

/** Sends the state of the process to systemd, for a unit with Type=notify: sd_notify(3). */
export interface ServiceManager {
  /**
   * Reports what the process does now. The first call also reports that it has started, even if it
   * does not serve yet. Otherwise a manager that waits for others would block a script that starts
   * them one after the other.
   */
  status(text: string): void;
  /**
   * Reports that the process is stopping. For as long as the event loop runs, systemd's
   * TimeoutStopSec is extended, because the process has its own deadline for stopping.
   */
  stopping(): void;
}

const EXTEND_EVERY_MS = 60_000;

const SILENT: ServiceManager = { status() {}, stopping() {} };

/**
 * Node.js has no unix datagram sockets, so `systemd-notify` sends the messages. A small shell
 * starts it, because a fork of a manager with gigabytes of memory would block its event loop. The
 * unit needs NotifyAccess=all, because the messages come from a child process.
 */
export function serviceManager(environment = process.env): ServiceManager {
  const {
    NOTIFY_SOCKET: socket,
    WATCHDOG_USEC: watchdogUs = '0',
    WATCHDOG_PID: watched = String(process.pid),
  } = environment;
  if (socket === undefined || socket === '') return SILENT;

  // The shell gets our stderr as descriptor 3. Node.js would make an inherited descriptor 2
  // blocking for this process too, and a log line would then freeze it while the journal is stuck.
  const script = 'while read -r message; do systemd-notify "$message"; done 2>&3';
  const env = { PATH: environment['PATH'], NOTIFY_SOCKET: socket };
  const shell = spawn('/bin/sh', ['-c', script], {
    stdio: ['pipe', 'ignore', 'ignore', 2],
    env,
  }) as ChildProcessByStdio<Writable, null, null>;
  // If the shell cannot be started, systemd ends the service after TimeoutStartSec, and logs that.
  shell.on('error', () => {});
  shell.stdin.on('error', () => {});
  // The shell must not keep this process alive after a failed start.
  shell.unref();

  const report = (message: string): void => void shell.stdin.write(`${message}\n`);
  const watchdogMs = watched === String(process.pid) ? Number(watchdogUs) / 1000 : 0;
  let started = false;
  return {
    status(text) {
      if (!started) {
        report('READY=1');
        // A timer feeds the watchdog, so that systemd restarts a process whose event loop is
        // blocked.
        if (watchdogMs > 0) setInterval(() => report('WATCHDOG=1'), watchdogMs / 3).unref();
      }
      started = true;
      report(`STATUS=${text}`);
    },
    stopping() {
      report('STOPPING=1');
      const extend = (): void => {
        const message = `EXTEND_TIMEOUT_USEC=${3 * EXTEND_EVERY_MS * 1000}`;
        spawn('systemd-notify', [message], { stdio: 'ignore', env }).on('error', () => {});
      };
      setInterval(extend, EXTEND_EVERY_MS).unref();

      // This process waits until the shell has sent STOPPING=1 and has ended. That is why `extend`
      // cannot use the shell.
      shell.ref();
      shell.stdin.end();
    },
  };
}
