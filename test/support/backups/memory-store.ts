import type { ObjectStore } from '../../../src/backups/object-store.ts';

const AGE_HEADER = 'age-encryption.org/v1\n--- mac\n';

/**
 * A bucket for tests in virtual time, which cannot reach a real store. It takes no parts, so the
 * completion of an upload creates an object that has only the right size and the look of an age file.
 */
export function createMemoryStore(objects: Map<string, Uint8Array>): ObjectStore {
  const unsupported = () => Promise.reject(new Error('this store takes no multipart uploads'));
  return {
    name: 'the store in memory',
    async *list(prefix) {
      for (const [key, { length }] of objects)
        if (key.startsWith(prefix)) yield { key, bytes: length };
    },
    async get(key) {
      const bytes = objects.get(key);
      if (bytes === undefined) return null;
      return (async function* () {
        yield bytes;
      })();
    },
    put: async (key, { bytes }) => void objects.set(key, Buffer.from(bytes)),
    delete: async (key) => void objects.delete(key),
    async probeDeletion(key) {
      objects.delete(key);
      return { keepsData: false };
    },
    createUpload: unsupported,
    uploadPart: unsupported,
    completeUpload: async (key, _uploadId, _etags, bytes) =>
      void objects.set(key, Buffer.alloc(bytes, AGE_HEADER)),
    abortUploads: unsupported,
    signPart: unsupported,
    signDownload: unsupported,
    close() {},
  };
}
