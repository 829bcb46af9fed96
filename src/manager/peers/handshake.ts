/**
 * The first exchange on a connection between managers. The side that connects sends `hello`, and
 * the other side answers with `welcome` or `rejection`. These frames come from a peer that is not
 * trusted yet, so every field is checked by a function such as `asName`, which returns null for an
 * invalid value.
 */
import { type LogIndex, type ServerId, serverId } from '../../../raft/ids.ts';
import { isId } from '../../model/ids.ts';
import { tryParseObject } from '../../shared/try-read.ts';
import type { Addresses, KnownBook } from '../membership/known-managers.ts';
import { type BootRecord, MAX_EARLIER_BOOTS, type SeenBoots } from './copied-disks.ts';
import { MAX_HANDSHAKE_BYTES } from './frames.ts';

/** A connection is for Raft messages in one direction, or for one snapshot. */
export type ConnectionPurpose = 'messages' | 'snapshot';

/** What each side sends about itself. The other side checks it (check-peer.ts). */
export interface Handshake {
  readonly clusterId: string;
  readonly serverId: ServerId;
  readonly name: string;
  /**
   * The sender's current *boot*. Each start of a manager has a rising number and a random nonce, by
   * which peers recognize an old copy of its disk. `earlier` has the nonces of previous boots.
   */
  readonly start: BootRecord;
  /** The newest cluster version that the sender's build knows. */
  readonly maxVersion: number;
  /** The sender's current addresses, which may be newer than the address book. */
  readonly addresses: Addresses;
  /** The sender's newest committed address book. A returning manager finds the others with it. */
  readonly book: KnownBook;
}

/** The first frame of the side that connects. */
export interface Hello extends Handshake {
  readonly purpose: ConnectionPurpose;
  readonly to: ServerId;
  /** Only on macOS and Windows, without TLS (shared/local-tokens.ts). */
  readonly localToken?: string | undefined;
}

export type RejectionCode =
  | 'badMagic'
  | 'version'
  | 'badHello'
  | 'wrongCluster'
  | 'wrongServer'
  | 'unknownPeer'
  | 'otherUser'
  | 'managerRemoved'
  | 'staleTimeline'
  | 'timelineConflict'
  | 'diskRolledBack'
  | 'diskCopied'
  | 'diskUnproven'
  | 'versionTooOld'
  | 'certificateMissing'
  | 'certificateUntrusted'
  | 'certificateExpired'
  | 'certificateNotYetValid'
  | 'stillConnected'
  | 'shuttingDown';

/**
 * Rejections that stop a manager for good, even if only one peer sends them. Otherwise peers that
 * do not know the reason yet would go on counting the votes of a stale disk.
 */
const FATAL_CODES = [
  'managerRemoved',
  'staleTimeline',
  'diskRolledBack',
  'diskCopied',
  'versionTooOld',
] as const satisfies readonly RejectionCode[];
export type FatalCode = (typeof FATAL_CODES)[number];
export const isFatal = (code: string): code is FatalCode =>
  (FATAL_CODES as readonly string[]).includes(code);

/** The response to a rejected connection. `text` says what to do about it. */
export interface HandshakeRejection {
  readonly code: string;
  readonly text: string;
}

export const encodeJson = (value: unknown): Uint8Array =>
  Buffer.from(JSON.stringify(value), 'utf8');

type Raw = { readonly [key: string]: unknown };
const asObject = (value: unknown): Raw | null =>
  typeof value === 'object' && value !== null && !Array.isArray(value) ? (value as Raw) : null;

/** Returns null if the bytes are not a JSON object. */
export function decodeJson(payload: Uint8Array): Raw | null {
  return tryParseObject(Buffer.from(payload.buffer, payload.byteOffset, payload.length).toString());
}

const MAX_SERVER_ID = 0x7fff_ffff;
const MAX_SHORT_LENGTH = 300;

const asServer = (value: unknown): ServerId | null =>
  typeof value === 'number' && Number.isInteger(value) && value >= 1 && value <= MAX_SERVER_ID
    ? serverId(value)
    : null;
const asName = (value: unknown): string | null =>
  typeof value === 'string' && isId(value) ? value : null;
export const isCount = (value: unknown): value is number =>
  Number.isSafeInteger(value) && (value as number) >= 0;
const asCount = (value: unknown): number | null => (isCount(value) ? value : null);
const asShortString = (value: unknown): string | null =>
  typeof value === 'string' && value.length <= MAX_SHORT_LENGTH ? value : null;
/** Makes a peer's text safe for the log. */
const asText = (value: unknown): string =>
  typeof value === 'string'
    ? value.replace(/[^\x20-\x7e]/g, '?').slice(0, MAX_HANDSHAKE_BYTES)
    : '';

function asBoot(value: unknown, asNonce: (value: unknown) => string | null): BootRecord | null {
  const raw = asObject(value);
  const number = asCount(raw?.number);
  const nonce = asNonce(raw?.nonce);
  if (number === null || nonce === null) return null;
  if (raw?.earlier === undefined) return { number, nonce };

  const earlier = asObject(raw.earlier);
  if (earlier === null) return null;
  const entries = Object.entries(earlier);
  const isEarlierBoot = ([key, earlierNonce]: [string, unknown]): boolean =>
    /^[1-9]\d*$/.test(key) && Number(key) < number && asName(earlierNonce) !== null;
  const isValid = entries.length <= MAX_EARLIER_BOOTS && entries.every(isEarlierBoot);
  return isValid ? { number, nonce, earlier: earlier as Record<number, string> } : null;
}

/** Checks the fields that are read before the peer is known to be a member. */
function isAddressBook(raw: Raw | null): boolean {
  const timeline = asObject(raw?.timeline);
  return (
    asCount(timeline?.number) !== null &&
    asShortString(timeline?.nonce) !== null &&
    asServer(raw?.nextId) !== null &&
    Array.isArray(raw?.managers) &&
    raw.managers.every((entry) => asServer(asObject(entry)?.id) !== null)
  );
}

function asAddresses(value: unknown): Addresses | null {
  const raw = asObject(value);
  const peer = asShortString(raw?.peer);
  const api = asShortString(raw?.api);
  return peer === null || api === null ? null : { peer, api };
}

function asKnownBook(value: unknown): KnownBook | null {
  const raw = asObject(value);
  const index = asCount(raw?.index);
  const text = raw?.text;
  if (index === null || typeof text !== 'string') return null;

  // The text is empty if the sender knows no address book yet.
  const isValid = text === '' || isAddressBook(decodeJson(Buffer.from(text)));
  return isValid ? { index: index as LogIndex, text } : null;
}

/** Returns null if any field is missing or invalid. */
function parseHandshake(raw: Raw | null): Handshake | null {
  const clusterId = asName(raw?.clusterId);
  const server = asServer(raw?.serverId);
  const name = asName(raw?.name);
  if (clusterId === null || server === null || name === null) return null;

  const start = asBoot(raw?.start, asName);
  const maxVersion = asCount(raw?.maxVersion);
  const addresses = asAddresses(raw?.addresses);
  const book = asKnownBook(raw?.book);
  if (start === null || maxVersion === null || addresses === null || book === null) return null;

  return { clusterId, serverId: server, name, start, maxVersion, addresses, book };
}

export function decodeHello(payload: Uint8Array): Hello | null {
  const raw = decodeJson(payload);
  const handshake = parseHandshake(raw);
  const to = asServer(raw?.to);
  if (handshake === null || to === null) return null;
  if (raw?.purpose !== 'messages' && raw?.purpose !== 'snapshot') return null;
  const localToken = asShortString(raw.localToken);
  return { ...handshake, purpose: raw.purpose, to, ...(localToken !== null && { localToken }) };
}

/** Managers share the newest boot that they have seen of each server. */
export const encodeBoots = (seen: SeenBoots): Uint8Array => encodeJson(Object.fromEntries(seen));

/** Returns null if the bytes are invalid. */
export function decodeBoots(payload: Uint8Array): SeenBoots | null {
  const raw = decodeJson(payload);
  if (raw === null) return null;

  const seen = new Map<ServerId, BootRecord>();
  for (const [key, value] of Object.entries(raw)) {
    const server = asServer(Number(key));
    // Here the nonce may also be the mark for a copied disk (DIVERGED in copied-disks.ts).
    const start = asBoot(value, asShortString);
    if (server === null || start === null) return null;
    seen.set(server, start);
  }
  return seen;
}

export const decodeWelcome = (payload: Uint8Array): Handshake | null =>
  parseHandshake(decodeJson(payload));

export function decodeRejection(payload: Uint8Array): HandshakeRejection {
  const raw = decodeJson(payload);
  return { code: asText(raw?.code) || 'unknown', text: asText(raw?.text) };
}
