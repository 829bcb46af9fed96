import { type LogIndex, type ServerId, serverId } from '../../../raft/ids.js';
import { isId } from '../../model/ids.js';
import type { Addresses, KnownBook } from '../members/members.js';
import { HANDSHAKE_BYTES_MAX } from './frames.js';
import { MAX_EARLIER_STARTS, type SeenStarts, type Start } from './starts.js';

/** A connection is for Raft messages in one direction, or for one snapshot. */
export type Purpose = 'messages' | 'snapshot';

/** What each side sends about itself. The other side checks it (check-peer.ts). */
export interface Handshake {
  readonly clusterId: string;
  readonly serverId: ServerId;
  readonly name: string;
  readonly start: Start;
  /** The newest cluster version that its build knows. */
  readonly knows: number;
  /** Its current addresses, which may be newer than the address book. */
  readonly at: Addresses;
  /**
   * The newest committed address book that it knows, so that a manager that was away finds the
   * others.
   */
  readonly book: KnownBook;
}

/** The first frame of the side that connects. */
export interface Hello extends Handshake {
  readonly purpose: Purpose;
  readonly to: ServerId;
}

export type RefusalCode =
  | 'badMagic'
  | 'version'
  | 'badHello'
  | 'wrongCluster'
  | 'wrongServer'
  | 'unknownPeer'
  | 'managerOut'
  | 'eraOver'
  | 'eraConflict'
  | 'diskRolledBack'
  | 'diskCopied'
  | 'diskUnproven'
  | 'versionTooOld'
  | 'certificateMissing'
  | 'certificateForeign'
  | 'certificateTime'
  | 'stillConnected'
  | 'shuttingDown';

/**
 * A manager that is refused with one of these codes stops for good. One such answer is enough:
 * other managers may not know that its disk is an old copy, and would count its votes.
 */
const FINAL = [
  'managerOut',
  'eraOver',
  'diskRolledBack',
  'diskCopied',
  'versionTooOld',
] as const satisfies readonly RefusalCode[];
export type FinalCode = (typeof FINAL)[number];
export const isFinal = (code: string): code is FinalCode =>
  (FINAL as readonly string[]).includes(code);

/** The answer to a refused connection. `text` says what to do about it. */
export interface Refusal {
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
  try {
    return asObject(
      JSON.parse(Buffer.from(payload.buffer, payload.byteOffset, payload.length).toString('utf8')),
    );
  } catch {
    return null;
  }
}

const asServer = (value: unknown): ServerId | null =>
  typeof value === 'number' && Number.isInteger(value) && value >= 1 && value <= 0x7fffffff
    ? serverId(value)
    : null;
const asName = (value: unknown): string | null =>
  typeof value === 'string' && isId(value) ? value : null;
const asCount = (value: unknown): number | null =>
  typeof value === 'number' && Number.isSafeInteger(value) && value >= 0 ? value : null;
const asShort = (value: unknown): string | null =>
  typeof value === 'string' && value.length <= 300 ? value : null;
const asText = (value: unknown): string =>
  typeof value === 'string'
    ? value.replace(/[^\x20-\x7e]/g, '?').slice(0, HANDSHAKE_BYTES_MAX)
    : '';

function asStart(value: unknown, asWord: (value: unknown) => string | null): Start | null {
  const raw = asObject(value);
  const number = asCount(raw?.number);
  const word = asWord(raw?.word);
  if (number === null || word === null) return null;
  if (raw?.earlier === undefined) return { number, word };
  const earlier = asObject(raw.earlier);
  if (earlier === null) return null;
  const entries = Object.entries(earlier);
  const isValid =
    entries.length <= MAX_EARLIER_STARTS &&
    entries.every(
      ([key, each]) => /^[1-9]\d*$/.test(key) && Number(key) < number && asName(each) !== null,
    );
  return isValid ? { number, word, earlier: earlier as Record<number, string> } : null;
}

/** Returns null if any field is missing or invalid. */
function cardOf(raw: Raw | null): Handshake | null {
  const clusterId = asName(raw?.clusterId);
  const server = asServer(raw?.serverId);
  const name = asName(raw?.name);
  const start = asStart(raw?.start, asName);
  // Builds without cluster versions omit it.
  const knows = raw?.knows === undefined ? 1 : asCount(raw.knows);
  const at = asObject(raw?.at);
  const peer = asShort(at?.peer);
  const api = asShort(at?.api);
  const book = asObject(raw?.book);
  const index = asCount(book?.index);
  const text =
    typeof book?.text === 'string' &&
    (book.text === '' || decodeJson(Buffer.from(book.text)) !== null)
      ? book.text
      : null;
  if (
    clusterId === null ||
    server === null ||
    name === null ||
    start === null ||
    knows === null ||
    peer === null ||
    api === null
  )
    return null;
  if (index === null || text === null) return null;
  return {
    clusterId,
    serverId: server,
    name,
    start,
    knows,
    at: { peer, api },
    book: { index: index as LogIndex, text },
  };
}

export function decodeHello(payload: Uint8Array): Hello | null {
  const raw = decodeJson(payload);
  const card = cardOf(raw);
  const to = asServer(raw?.to);
  if (card === null || to === null || (raw?.purpose !== 'messages' && raw?.purpose !== 'snapshot'))
    return null;
  return { ...card, purpose: raw.purpose, to };
}

/** Managers share the newest start that they have seen of each server. */
export const encodeStarts = (met: SeenStarts): Uint8Array => encodeJson(Object.fromEntries(met));

/** Returns null if the bytes are invalid. */
export function decodeStarts(payload: Uint8Array): SeenStarts | null {
  const met = new Map<ServerId, Start>();
  for (const [key, value] of Object.entries(decodeJson(payload) ?? { none: null })) {
    const server = asServer(Number(key));
    const start = asStart(value, asShort);
    if (server === null || start === null) return null;
    met.set(server, start);
  }
  return met;
}

export const decodeWelcome = (payload: Uint8Array): Handshake | null => cardOf(decodeJson(payload));

export function decodeRefusal(payload: Uint8Array): Refusal {
  const raw = decodeJson(payload);
  return { code: asText(raw?.code) || 'unknown', text: asText(raw?.text) };
}
