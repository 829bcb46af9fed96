/*
 * Finds the programs that a handler thread has started, so that they can end with their thread.
 * Linux lists the children of each thread. A program whose parent has ended is on no such list, but
 * it has usually inherited the tag of its attempt in its environment. A daemon that an earlier
 * attempt has started has another tag, and lives on. Other systems have no /proc, and nothing is
 * found there.
 */
import { readlinkSync } from 'node:fs';
import { tryReadDirectory, tryReadFile } from '../../../shared/try-read.ts';

/** The environment variable that holds the tag. */
export const ATTEMPT_TAG = 'QUORATE_ATTEMPT_TAG';

/** The id by which Linux knows the calling thread, or null on other systems. */
export const readOwnThreadId = (): string | null =>
  tryReadFile('/proc/thread-self/stat')?.split(' ')[0] ?? null;

/** Returns the pids of the children that one thread of a process has started. */
export const listChildren = (pid: string, threadId: string): string[] =>
  tryReadFile(`/proc/${pid}/task/${threadId}/children`)?.match(/\d+/g) ?? [];

/**
 * Whether a child is meant to outlive its parent. Puppeteer detaches its browser too, but keeps a
 * pipe to the browser's stderr. Node.js makes its pipes from sockets.
 */
function isDaemon(pid: string): boolean {
  const isDetached = tryReadFile(`/proc/${pid}/status`)?.includes(`\nNSsid:\t${pid}\n`) === true;
  try {
    return isDetached && !readlinkSync(`/proc/${pid}/fd/2`).startsWith('socket:');
  } catch {
    // The program has closed its stderr.
    return true;
  }
}

/**
 * Kills all programs with an attempt's tag, those children of its thread that are no daemons, and
 * the descendants of both.
 */
export function killPrograms(tag: string, children: readonly string[]): void {
  const hasTag = (pid: string) =>
    /^\d+$/.test(pid) && tryReadFile(`/proc/${pid}/environ`)?.includes(`${ATTEMPT_TAG}=${tag}\0`);
  const tagged = tryReadDirectory('/proc').filter(hasTag);
  const pids = new Set([...tagged, ...children.filter((pid) => !isDaemon(pid))]);

  // The loop also visits the descendants that it adds.
  for (const pid of pids) {
    for (const threadId of tryReadDirectory(`/proc/${pid}/task`)) {
      for (const child of listChildren(pid, threadId)) pids.add(child);
    }
    try {
      process.kill(Number(pid), 'SIGKILL');
    } catch {
      // The program has already ended, or belongs to another user.
    }
  }
}
