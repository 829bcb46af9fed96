import { formatExactDuration } from '../../model/text/durations.ts';

/**
 * A dump has written nothing for too long. Its task fails at once, so that the alert is not hours
 * late.
 */
export class IdleDumpError extends Error {
  constructor(timeoutMs: number) {
    super(
      `the dump has written nothing for ${formatExactDuration(timeoutMs)}, and was ended. It may have waited for a lock. If the command needs more time, raise idleTimeout in the volume's backup`,
    );
  }
}

/** A dump has failed while its service was being deployed. Such an attempt does not count. */
export class DumpInterruptedError extends Error {
  constructor(service: string) {
    super(`a deploy of service ${service} has interrupted the dump`);
  }
}
