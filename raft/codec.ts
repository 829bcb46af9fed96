/*
 * This file encodes entries and messages for the disk and the network. All values are big-endian. A
 * number of type `n` takes 8 bytes and is at most 2^53 - 1.
 *
 *     entry          version u8 | kind u8 | index n | term n | length u32 | data
 *     message        version u8 | type u8 | from u32 | to u32 | term n |
 *                    the fields of that type, in the order of message.ts
 *     configuration  flags u8 | voters | outgoing (flag 1) | learners |
 *                    next voters, next learners (flag 2) | book, length u32 (flag 4)
 *
 * Each list in a configuration is a count (u16) followed by the ids (u32). An older reader will
 * reject a configuration with flags that it does not know.
 *
 * A boolean is one byte, 0 or 1. The encoding has no checksum, because the storage and the
 * transport add their own checksums. Decoding either returns exactly what was encoded, or throws a
 * DecodeError.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import { type Configuration, ENTRY_KINDS, type Entry, type EntryKind } from './entry.ts';
import type { LogIndex, ServerId, Term } from './ids.ts';
import { unreachable } from './invariant.ts';
import { MESSAGE_TYPES, type Message } from './message.ts';

export const CODEC_VERSION = 2;

export type DecodeErrorCode = 'truncated' | 'trailing' | 'version' | 'type' | 'range' | 'order';

export class DecodeError extends Error {
  readonly code: DecodeErrorCode;
  constructor(code: DecodeErrorCode, message: string) {
    super(message);
    this.name = 'DecodeError';
    this.code = code;
  }
}

const ENTRY_HEADER_BYTES = 22;
const MESSAGE_HEADER_BYTES = 18;
/** Flags of a configuration. */
const JOINT = 1;
const WAITING = 2;
const BOOK = 4;
const UTF8_ENCODER = new TextEncoder();
const UTF8_DECODER = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
/** The upper 32 bits of 2^53 - 1. */
const MAX_HIGH_BITS = 0x1fffff;
const TWO_32 = 0x1_0000_0000;
/**
 * PERF: data below this size is copied next to its header, because writev is slow when it gets many
 * small chunks.
 */
const MAX_COPY_BYTES = 1024;
/** The approximate limit of a chunk of copied data. */
const COPY_CHUNK_BYTES = 256 * 1024;

export function encodeEntry(entry: Entry): Uint8Array {
  const out = new Uint8Array(encodedEntryBytes(entry));
  encodeEntryInto(entry, out, 0);
  return out;
}

export const encodedEntryBytes = ({ data }: Entry): number => ENTRY_HEADER_BYTES + data.length;

/** Encodes an entry into `out` at `offset`. The buffer must have enough space for the entry. */
export function encodeEntryInto(entry: Entry, out: Uint8Array, offset: number): void {
  const writer = new Writer(out, offset);
  writer.entryHeader(entry);
  writer.bytes(entry.data);
}

/**
 * Decodes one entry. The entry's data shares its memory with `bytes`, so the caller must not reuse
 * that buffer (trap A51).
 */
export function decodeEntry(bytes: Uint8Array): Entry {
  const reader = new Reader(bytes);
  const entry = reader.entry();
  reader.end();
  return entry;
}

export function encodeConfiguration(configuration: Configuration): Uint8Array {
  const writer = new Writer(configurationBytes(configuration));
  writer.configuration(configuration);
  return writer.out;
}

/** Decodes a configuration without validating it. Use validateConfiguration for that. */
export function decodeConfiguration(bytes: Uint8Array): Configuration {
  const reader = new Reader(bytes);
  const configuration = reader.configuration();
  reader.end();
  return configuration;
}

/**
 * Encodes a message as the chunks for one call of writev. Large data is not copied into the chunks,
 * so the caller must not change that data afterwards.
 */
export function encodeMessage(message: Message): Uint8Array[] {
  const chunks: Uint8Array[] = [];
  const entries = message.type === 'appendRequest' ? message.entries : [];

  // Each pass fills one chunk. A large entry ends that chunk with its header, and the entry's data
  // follows as a chunk of its own.
  let next = 0;
  do {
    const isFirstChunk = next === 0;
    const prefixBytes = isFirstChunk ? MESSAGE_HEADER_BYTES + bodyBytes(message) : 0;
    const writer = new Writer(chunkBytes(entries, next, prefixBytes));
    chunks.push(writer.out);
    if (isFirstChunk) {
      writer.head(message);
      writer.body(message);
    }

    for (; next < entries.length && !writer.isFull; next += 1) {
      const entry = entries[next] as Entry;
      writer.entryHeader(entry);
      if (entry.data.length > MAX_COPY_BYTES) chunks.push(entry.data);
      else writer.bytes(entry.data);
    }
  } while (next < entries.length);
  return chunks;
}

/**
 * The exact size of the chunk whose first entry is `entries[from]`. PERF: each chunk is measured
 * first, so that it is allocated once.
 */
function chunkBytes(entries: readonly Entry[], from: number, prefixBytes: number): number {
  let size = prefixBytes;
  for (let i = from; i < entries.length && size < COPY_CHUNK_BYTES; i += 1) {
    const { data } = entries[i] as Entry;
    size += ENTRY_HEADER_BYTES;
    if (data.length > MAX_COPY_BYTES) break;
    size += data.length;
  }
  return size;
}

/**
 * Decodes exactly one message. The data of its entries are views of `bytes`, which the caller must
 * not change or reuse (trap A51).
 */
export function decodeMessage(bytes: Uint8Array): Message {
  const reader = new Reader(bytes);

  reader.version();
  const code = reader.u8();
  const type = MESSAGE_TYPES[code];
  if (type === undefined) throw new DecodeError('type', `unknown message type ${code}`);
  const from = reader.server();
  const to = reader.server();
  const term = reader.number() as Term;

  const message = decodeBody(reader, type, from, to, term);
  reader.end();
  return message;
}

function decodeBody(
  reader: Reader,
  type: Message['type'],
  from: ServerId,
  to: ServerId,
  term: Term,
): Message {
  switch (type) {
    case 'preVoteRequest':
      return { type, from, to, term, lastIndex: reader.index(), lastTerm: reader.term() };
    case 'voteRequest':
      return {
        type,
        from,
        to,
        term,
        lastIndex: reader.index(),
        lastTerm: reader.term(),
        transfer: reader.bool(),
      };
    case 'preVoteResponse':
    case 'voteResponse':
      return { type, from, to, term, granted: reader.bool() };
    case 'appendRequest': {
      const prevIndex = reader.index();
      const prevTerm = reader.term();
      const commit = reader.index();
      return {
        type,
        from,
        to,
        term,
        prevIndex,
        prevTerm,
        commit,
        entries: reader.entries(prevIndex),
      };
    }
    case 'appendResponse': {
      const accepted = reader.bool();
      const matchIndex = reader.index();
      const rejectedIndex = reader.index();
      return {
        type,
        from,
        to,
        term,
        accepted,
        matchIndex,
        rejectedIndex,
        hintIndex: reader.index(),
        hintTerm: reader.term(),
      };
    }
    case 'heartbeat':
      return {
        type,
        from,
        to,
        term,
        commit: reader.index(),
        commitTerm: reader.term(),
        round: reader.number(),
      };
    case 'heartbeatResponse':
      return { type, from, to, term, round: reader.number() };
    case 'installSnapshot':
      return {
        type,
        from,
        to,
        term,
        snapshot: {
          index: reader.index(),
          term: reader.term(),
          configuration: reader.configuration(),
        },
      };
    case 'timeoutNow':
    case 'membershipRequest':
      return { type, from, to, term };
    case 'readIndexRequest':
    case 'repairRequest':
      return { type, from, to, term, context: reader.number() };
    case 'readIndexResponse':
      return {
        type,
        from,
        to,
        term,
        context: reader.number(),
        granted: reader.bool(),
        index: reader.index(),
      };
    case 'repairResponse':
      return { type, from, to, term, context: reader.number(), lastIndex: reader.index() };
    case 'tailLost':
      return { type, from, to, term, lastIndex: reader.index() };
    case 'removed':
      return { type, from, to, term, index: reader.index(), indexTerm: reader.term() };
    default:
      return unreachable(type);
  }
}

/**
 * The size of a message's body in bytes, not counting its entries. It must match `Writer.body`: a
 * number takes 8 bytes, a boolean takes 1, and the count of entries takes 4.
 */
function bodyBytes(message: Message): number {
  switch (message.type) {
    case 'preVoteRequest':
      return 16;
    case 'voteRequest':
      return 17;
    case 'preVoteResponse':
    case 'voteResponse':
      return 1;
    case 'appendRequest':
      return 28;
    case 'appendResponse':
      return 33;
    case 'heartbeat':
      return 24;
    case 'repairResponse':
    case 'removed':
      return 16;
    case 'heartbeatResponse':
    case 'readIndexRequest':
    case 'repairRequest':
    case 'tailLost':
      return 8;
    case 'installSnapshot':
      return 16 + configurationBytes(message.snapshot.configuration);
    case 'timeoutNow':
    case 'membershipRequest':
      return 0;
    case 'readIndexResponse':
      return 17;
    default:
      return unreachable(message);
  }
}

function configurationBytes({ voters, outgoing, learners, next, book }: Configuration): number {
  let bytes = 1 + listBytes(voters) + listBytes(learners);
  if (outgoing !== null) bytes += listBytes(outgoing);
  if (next !== null) bytes += listBytes(next.voters) + listBytes(next.learners);
  if (book !== '') bytes += 4 + UTF8_ENCODER.encode(book).length;
  return bytes;
}

const listBytes = (list: readonly ServerId[]): number => 2 + 4 * list.length;

/**
 * Returns the kind of an encoded entry without decoding it, or null if the bytes are not an entry.
 */
export function entryKind(bytes: Uint8Array): EntryKind | null {
  const code = bytes[1];
  if (bytes[0] !== CODEC_VERSION || code === undefined) return null;
  return ENTRY_KINDS[code] ?? null;
}

/** Writes to a buffer, from offset `offset` on. */
class Writer {
  readonly out: Uint8Array;
  readonly #view: DataView;
  #offset: number;

  constructor(sizeOrBuffer: number | Uint8Array, offset = 0) {
    this.out = typeof sizeOrBuffer === 'number' ? new Uint8Array(sizeOrBuffer) : sizeOrBuffer;
    this.#view = new DataView(this.out.buffer, this.out.byteOffset, this.out.byteLength);
    this.#offset = offset;
  }

  get isFull(): boolean {
    return this.#offset === this.out.length;
  }

  u8(value: number): void {
    this.#view.setUint8(this.#offset, value);
    this.#offset += 1;
  }

  u16(value: number): void {
    if (value > 0xffff) throw new RangeError(`a list of ${value} servers cannot be encoded`);
    this.#view.setUint16(this.#offset, value);
    this.#offset += 2;
  }

  u32(value: number): void {
    this.#view.setUint32(this.#offset, value);
    this.#offset += 4;
  }

  number(value: number): void {
    this.#view.setUint32(this.#offset, Math.floor(value / TWO_32));
    this.#view.setUint32(this.#offset + 4, value >>> 0);
    this.#offset += 8;
  }

  bool(value: boolean): void {
    this.u8(value ? 1 : 0);
  }

  bytes(data: Uint8Array): void {
    this.out.set(data, this.#offset);
    this.#offset += data.length;
  }

  entryHeader(entry: Entry): void {
    this.u8(CODEC_VERSION);
    this.u8(ENTRY_KINDS.indexOf(entry.kind));
    this.number(entry.index);
    this.number(entry.term);
    this.u32(entry.data.length);
  }

  servers(list: readonly ServerId[]): void {
    this.u16(list.length);
    for (const server of list) this.u32(server);
  }

  configuration({ voters, outgoing, learners, next, book }: Configuration): void {
    let flags = 0;
    if (outgoing !== null) flags |= JOINT;
    if (next !== null) flags |= WAITING;
    if (book !== '') flags |= BOOK;
    this.u8(flags);

    this.servers(voters);
    if (outgoing !== null) this.servers(outgoing);
    this.servers(learners);
    if (next !== null) {
      this.servers(next.voters);
      this.servers(next.learners);
    }

    if (book === '') return;
    const text = UTF8_ENCODER.encode(book);
    this.u32(text.length);
    this.bytes(text);
  }

  head(message: Message): void {
    this.u8(CODEC_VERSION);
    this.u8(MESSAGE_TYPES.indexOf(message.type));
    this.u32(message.from);
    this.u32(message.to);
    this.number(message.term);
  }

  body(message: Message): void {
    switch (message.type) {
      case 'preVoteRequest':
        this.number(message.lastIndex);
        this.number(message.lastTerm);
        return;
      case 'voteRequest':
        this.number(message.lastIndex);
        this.number(message.lastTerm);
        this.bool(message.transfer);
        return;
      case 'preVoteResponse':
      case 'voteResponse':
        this.bool(message.granted);
        return;
      case 'appendRequest':
        this.number(message.prevIndex);
        this.number(message.prevTerm);
        this.number(message.commit);
        this.u32(message.entries.length);
        return;
      case 'appendResponse':
        this.bool(message.accepted);
        this.number(message.matchIndex);
        this.number(message.rejectedIndex);
        this.number(message.hintIndex);
        this.number(message.hintTerm);
        return;
      case 'heartbeat':
        this.number(message.commit);
        this.number(message.commitTerm);
        this.number(message.round);
        return;
      case 'heartbeatResponse':
        this.number(message.round);
        return;
      case 'installSnapshot':
        this.number(message.snapshot.index);
        this.number(message.snapshot.term);
        this.configuration(message.snapshot.configuration);
        return;
      case 'timeoutNow':
      case 'membershipRequest':
        return;
      case 'readIndexRequest':
      case 'repairRequest':
        this.number(message.context);
        return;
      case 'readIndexResponse':
        this.number(message.context);
        this.bool(message.granted);
        this.number(message.index);
        return;
      case 'repairResponse':
        this.number(message.context);
        this.number(message.lastIndex);
        return;
      case 'tailLost':
        this.number(message.lastIndex);
        return;
      case 'removed':
        this.number(message.index);
        this.number(message.indexTerm);
        return;
      default:
        unreachable(message);
    }
  }
}

/** Reads values from a buffer. Reading past the end of the buffer throws a DecodeError. */
class Reader {
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  #offset = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }

  #take(count: number): number {
    const offset = this.#offset;
    if (count > this.#bytes.length - offset)
      throw new DecodeError(
        'truncated',
        `${count} bytes are needed at ${offset}, ${this.#bytes.length - offset} are left`,
      );
    this.#offset = offset + count;
    return offset;
  }

  end(): void {
    if (this.#offset !== this.#bytes.length)
      throw new DecodeError(
        'trailing',
        `${this.#bytes.length - this.#offset} bytes are left over at ${this.#offset}`,
      );
  }

  u8(): number {
    return this.#view.getUint8(this.#take(1));
  }

  u32(): number {
    return this.#view.getUint32(this.#take(4));
  }

  version(): void {
    const version = this.u8();
    if (version !== CODEC_VERSION)
      throw new DecodeError(
        'version',
        `version ${version} is not known here, only ${CODEC_VERSION}`,
      );
  }

  number(): number {
    const offset = this.#take(8);
    const high = this.#view.getUint32(offset);
    if (high > MAX_HIGH_BITS)
      throw new DecodeError('range', `the number at ${offset} is beyond 2^53 - 1`);
    return high * TWO_32 + this.#view.getUint32(offset + 4);
  }

  index(): LogIndex {
    return this.number() as LogIndex;
  }

  term(): Term {
    return this.number() as Term;
  }

  bool(): boolean {
    const value = this.u8();
    if (value > 1) throw new DecodeError('range', `a boolean is 0 or 1, not ${value}`);
    return value === 1;
  }

  server(): ServerId {
    const value = this.u32();
    if (value < 1 || value > 0x7fffffff)
      throw new DecodeError('range', `${value} is not a server id`);
    return value as ServerId;
  }

  servers(): ServerId[] {
    const count = this.#view.getUint16(this.#take(2));
    if (count * 4 > this.#bytes.length - this.#offset)
      throw new DecodeError(
        'truncated',
        `a list of ${count} servers does not fit into what is left`,
      );
    const list: ServerId[] = [];
    for (let i = 0; i < count; i += 1) list.push(this.server());
    return list;
  }

  configuration(): Configuration {
    const flags = this.u8();
    if (flags > JOINT + WAITING + BOOK)
      throw new DecodeError('range', `unknown configuration flags ${flags}`);

    const voters = this.servers();
    const outgoing = (flags & JOINT) === 0 ? null : this.servers();
    const learners = this.servers();
    const next =
      (flags & WAITING) === 0 ? null : { voters: this.servers(), learners: this.servers() };
    return {
      voters,
      outgoing,
      learners,
      next,
      book: (flags & BOOK) === 0 ? '' : this.text(),
    };
  }

  text(): string {
    const length = this.u32();
    if (length === 0) throw new DecodeError('range', 'an empty text must be left out');
    const offset = this.#take(length);
    try {
      return UTF8_DECODER.decode(this.#bytes.subarray(offset, offset + length));
    } catch {
      throw new DecodeError('range', 'a text is not UTF-8');
    }
  }

  entry(): Entry {
    this.version();
    const code = this.u8();
    const kind = ENTRY_KINDS[code];
    if (kind === undefined) throw new DecodeError('type', `unknown entry kind ${code}`);

    const index = this.index();
    const term = this.term();
    if (index < 1 || term < 1)
      throw new DecodeError(
        'range',
        `an entry has index and term of 1 or more, not ${index} and ${term}`,
      );

    const length = this.u32();
    const offset = this.#take(length);
    return {
      index,
      term,
      kind,
      data: new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset + offset, length),
    };
  }

  entries(prevIndex: LogIndex): Entry[] {
    const count = this.u32();
    if (count * ENTRY_HEADER_BYTES > this.#bytes.length - this.#offset)
      throw new DecodeError('truncated', `${count} entries do not fit into what is left`);

    const list: Entry[] = [];
    for (let i = 0; i < count; i += 1) {
      const entry = this.entry();
      if (entry.index !== prevIndex + 1 + i)
        throw new DecodeError(
          'order',
          `entry ${entry.index} found instead of ${prevIndex + 1 + i}`,
        );
      list.push(entry);
    }
    return list;
  }
}
