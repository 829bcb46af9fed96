/**
 * Log entries and state records are one version byte, then JSON in UTF-8, then the inputs of
 * handlers as plain text. Values that every task writes are arrays in a fixed order, which take a
 * third of the bytes of objects. A reader rejects a version that it does not know.
 */
export class CodecError extends Error {
  readonly code: 'unknownVersion' | 'unknownCommand' | 'damaged' | 'unwritable';
  constructor(code: CodecError['code'], message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'CodecError';
    this.code = code;
  }
}

/** Allocates a separate buffer: a long-lived slice of Node's pool would retain the whole pool. */
export function encodeVersioned(version: number, text: string): Uint8Array {
  const bytes = Buffer.allocUnsafeSlow(1 + Buffer.byteLength(text));
  bytes[0] = version;
  bytes.write(text, 1);
  return bytes;
}

const decoder = new TextDecoder();

/** Parses the JSON after the version byte. Throws CodecError, which names `label`. */
export function parseVersioned(bytes: Uint8Array, version: number, label: string): unknown {
  if (bytes[0] !== version) {
    throw new CodecError(
      'unknownVersion',
      `A ${label} has version ${bytes[0]}, this build reads version ${version}: run the build that wrote it`,
    );
  }

  try {
    return JSON.parse(decoder.decode(bytes.subarray(1)));
  } catch (error) {
    throw new CodecError(
      'damaged',
      `A ${label} of ${bytes.length} bytes is not JSON: the data is damaged`,
      { cause: error },
    );
  }
}

/** A Buffer over the same memory. */
export const asBuffer = (bytes: Uint8Array): Buffer =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
