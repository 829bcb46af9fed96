/** A name server (RFC 1035) whose answers can be slow, wrong or missing. */
import { createSocket, type RemoteInfo } from 'node:dgram';
import { once } from 'node:events';
import { isIPv6 } from 'node:net';

export interface NameRecord {
  /** Empty if there is no such name. */
  readonly addresses: readonly string[];
  /** Infinite if the server never answers. */
  readonly delayMs: number;
}

const HEADER_BYTES = 12;
const TYPE_A = 1;
const TYPE_AAAA = 28;
const CLASS_INTERNET = 1;
/** A response from a server that offers recursion. */
const RESPONSE_FLAGS = 0x8180;
const NO_SUCH_NAME = 3;
/** Stands for the name in the question. */
const POINTER_TO_QUESTION = 0xc000 | HEADER_BYTES;

/** Serves port 53. `findRecord` is asked when a query arrives. */
export async function startNameServer(
  address: string,
  findRecord: (name: string) => NameRecord,
): Promise<void> {
  const socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4');
  socket.on('message', (query: Buffer, sender: RemoteInfo) => {
    const { name, type, end } = parseQuestion(query);
    const record = findRecord(name);
    if (record.delayMs === Number.POSITIVE_INFINITY) return;

    const response = encodeResponse(query.subarray(0, end), type, record);
    // Sending fails if the machine has lost its address in the meantime.
    setTimeout(() => socket.send(response, sender.port, sender.address, () => {}), record.delayMs);
  });
  socket.bind(53, address);
  await once(socket, 'listening');
}

function parseQuestion(query: Buffer): { name: string; type: number; end: number } {
  const labels: string[] = [];
  let offset = HEADER_BYTES;
  for (let length = query.readUInt8(offset); length > 0; length = query.readUInt8(offset)) {
    labels.push(query.toString('latin1', offset + 1, offset + 1 + length));
    offset += 1 + length;
  }
  // The name ends with a zero, which is followed by the type and the class.
  return { name: labels.join('.'), type: query.readUInt16BE(offset + 1), end: offset + 5 };
}

function encodeResponse(query: Buffer, type: number, { addresses }: NameRecord): Buffer {
  const matching = addresses.filter((address) => type === (isIPv6(address) ? TYPE_AAAA : TYPE_A));
  const flags = RESPONSE_FLAGS | (addresses.length === 0 ? NO_SUCH_NAME : 0);
  const header = encodeWords([query.readUInt16BE(0), flags, 1, matching.length, 0, 0]);

  const timeToLive = [0, 0];
  const answers = matching
    .map(encodeAddress)
    .flatMap((bytes) => [
      encodeWords([POINTER_TO_QUESTION, type, CLASS_INTERNET, ...timeToLive, bytes.length]),
      bytes,
    ]);
  return Buffer.concat([header, query.subarray(HEADER_BYTES), ...answers]);
}

function encodeAddress(address: string): Buffer {
  if (!isIPv6(address)) return Buffer.from(address.split('.').map(Number));

  const [head = [], tail = []] = address.split('::').map((part) => part.split(':'));
  const zeros = new Array<string>(8 - head.length - tail.length).fill('0');
  return encodeWords([...head, ...zeros, ...tail].map((word) => Number.parseInt(word, 16)));
}

const encodeWords = (words: readonly number[]): Buffer =>
  Buffer.from(words.flatMap((word) => [word >> 8, word & 0xff]));
