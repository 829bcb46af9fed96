/** 32-bit FNV-1a with a final mix. Ids are ASCII. */
export function hashString(id: string): number {
  let hash = 0x811c9dc5;
  for (let index = 0; index < id.length; index++)
    hash = Math.imul(hash ^ id.charCodeAt(index), 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  return (hash ^ (hash >>> 13)) >>> 0;
}

/** Id tables are sharded, because doubling a table of a million ids would take 0.1 s. */
export const SHARDS = 64;

/** The highest six bits select the shard; the lowest bits select the slot. */
export const shardIndex = (hash: number): number => hash >>> 26;
