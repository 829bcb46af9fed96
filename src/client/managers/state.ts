/*
 * What a client knows about one manager. find-leader.ts keeps these records, and updates them after
 * calls and probes. A probe is a request that asks a manager who the leader is.
 */

import type { Problem } from '../../protocol/errors.ts';
import { getSocketPath } from '../transport/unix-socket.ts';

/** The time of something that has not happened. */
export const NEVER = Number.NEGATIVE_INFINITY;

const PROBE_TIMEOUT_MS = 1000;
const MAX_PROBE_TIMEOUT_MS = 4000;

export class ManagerState {
  readonly address: string;
  /** True if the user has given this address, and false if it was learned from a manager. */
  readonly isGiven: boolean;
  /** Whether a manager has named this address as that of a member of the cluster. */
  isNamed = false;
  /** Whether this address has ever answered a probe as a manager of this cluster. */
  hasAnswered = false;
  /** Whether the last response to a probe came from another cluster. */
  isForeign = false;
  /** How long the manager remembers a submit, or undefined if it has not said so yet. */
  retryWindowMs: number | undefined;
  /** The manager's last response or error, for error messages. */
  status = 'not asked yet';

  isProbing = false;
  probeTimeoutMs = PROBE_TIMEOUT_MS;
  /** The manager is not probed before this time. */
  nextProbeAt = 0;
  /** When the manager was last slow to respond to a probe. */
  slowAt = NEVER;

  /** When the last request ended without a response. NEVER if that request had a response. */
  unreachableAt = NEVER;
  /** Why the manager can never be reached, such as an untrusted certificate, or null. */
  permanentError: Problem | null = null;
  /** When a call last failed at this manager, and the highest known term at that time. */
  failedAt = NEVER;
  failedTerm = 0;

  constructor(address: string, isGiven: boolean) {
    this.address = address;
    this.isGiven = isGiven;
  }

  /** Whether the address may get calls. A learned address may be unreachable from this network. */
  get isUsable(): boolean {
    return this.isGiven || this.hasAnswered;
  }

  /** Whether the last request ended without a response. */
  get isSilent(): boolean {
    return this.unreachableAt !== NEVER;
  }

  get isResponsive(): boolean {
    return this.hasAnswered && !this.isSilent;
  }

  /** A network address that no manager has named as a member's may be that of a load balancer. */
  get mayBeProxy(): boolean {
    return !this.isNamed && getSocketPath(this.address) === null;
  }

  /** A slow manager gets a longer timeout, because each timeout costs it a new TLS handshake. */
  adaptProbeTimeout(tookMs: number): void {
    if (this.address.startsWith('https:'))
      this.probeTimeoutMs = Math.min(MAX_PROBE_TIMEOUT_MS, PROBE_TIMEOUT_MS + 4 * tookMs);
  }
}
