/*
 * Finds the programs that a handler thread has started, so that they can end with their thread.
 * Linux lists the children of each thread. A program whose parent has ended is on no such list, but
 * it has usually inherited the thread's tag in its environment. Other systems have no /proc, and
 * nothing is found there.
 */
import { tryReadDirectory, tryReadFile } from '../../../shared/try-read.js';

/** The environment variable that holds the tag. */
export const THREAD_TAG = 'QUORATE_HANDLER_THREAD';

/** The id by which Linux knows the calling thread, or null on other systems. */
export const readOwnThreadId = (): string | null =>
  tryReadFile('/proc/thread-self/stat')?.split(' ')[0] ?? null;

/** Returns the pids of the children that one thread of a process has started. */
export const listChildren = (pid: string, threadId: string): string[] =>
  tryReadFile(`/proc/${pid}/task/${threadId}/children`)?.match(/\d+/g) ?? [];

/** Kills these children of a thread, all programs with its tag, and the descendants of both. */
export function killPrograms(tag: string, children: readonly string[]): void {
  const hasTag = (pid: string) =>
    /^\d+$/.test(pid) && tryReadFile(`/proc/${pid}/environ`)?.includes(`${THREAD_TAG}=${tag}`);
  const pids = new Set([...children, ...tryReadDirectory('/proc').filter(hasTag)]);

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
