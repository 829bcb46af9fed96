/** What the steps that read a definition file (definition-file.ts) know about its fields. */

/** Fields whose value is a command: a list of words, or one line of plain words. */
export const COMMAND_FIELDS = ['run', 'command', 'entrypoint', 'argv'];
/** Maps whose values are texts, even if YAML reads numbers or booleans: `DEBUG: true`. */
export const TEXT_MAPS = ['env', 'labels', 'headers', 'containerLabels', 'sysctls'];
/** The fields at the top of a file that map ids to definitions. */
export const SECTIONS = ['services', 'queues', 'schedules', 'volumes'];
