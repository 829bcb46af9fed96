/** What the steps that read a definition file (definition-file.ts) know about its fields. */

/** A map in the file. */
export type Fields = Readonly<Record<string, unknown>>;

/** Fields whose value is a command: a list of words, or one line of plain words. */
export const COMMAND_FIELDS = ['run', 'command', 'entrypoint', 'argv'];
/** Maps whose values are texts, even if YAML reads numbers or booleans: `DEBUG: true`. */
export const TEXT_MAPS = ['env', 'labels', 'headers', 'containerLabels', 'sysctls'];
/** The fields at the top of a file that map ids to definitions. */
export const SECTIONS = ['services', 'queues', 'schedules', 'volumes'];

export const isFields = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/** Converts each field of a map. Any other value is returned unchanged. */
export const mapFields = (
  value: unknown,
  convert: (field: unknown, key: string) => unknown,
): unknown =>
  isFields(value)
    ? Object.fromEntries(Object.entries(value).map(([key, field]) => [key, convert(field, key)]))
    : value;
