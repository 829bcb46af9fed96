/** The JSON Schema that `quorate apply --schema` prints, with which editors can check a file. */
import { type Fields, mapFields } from '../../../client/short-forms.ts';
import { COMMAND_FIELDS, SECTIONS } from './fields.ts';

const COMMAND_SCHEMA = { type: ['array', 'string'], description: 'The program and its arguments' };
const HANDLER_FIELDS = {
  name: { type: 'string', description: 'The handler to run, in place of run' },
  input: { description: "The handler's input" },
};
const ENV_FILE_SCHEMA = {
  type: ['array', 'string'],
  description: 'Files with lines of NAME=VALUE, which are added to env',
};
const SEND_SCHEMA = {
  type: ['array', 'string'],
  description: 'Files and folders to send, relative to this file',
};

/** Takes the schema of the API's request, and adds the forms that only a file may have. */
export function formatFileSchema(schema: object): string {
  const $schema = 'http://json-schema.org/draft-07/schema#';
  // This makes a deep copy, and calls `widenKeyword` at every level.
  const root = JSON.parse(JSON.stringify({ $schema, ...schema }, widenKeyword));

  // The file, and each of its definitions, may have fields that begin with `x-`.
  const definitions = SECTIONS.flatMap((name) =>
    Object.values(root.properties[name]?.patternProperties ?? {}),
  );
  for (const map of [root, ...definitions]) map.patternProperties = { '^x-': {} };

  const services = root.properties.services?.patternProperties ?? {};
  for (const { properties } of Object.values<{ properties: object }>(services))
    Object.assign(properties, { envFile: ENV_FILE_SCHEMA });
  return JSON.stringify(root, null, 2);
}

function widenKeyword(keyword: string, value: unknown): unknown {
  // A file may say `run` instead of `command`, and `name` instead of `run`, so both are optional.
  if (keyword === 'required' && Array.isArray(value))
    return value.filter((name) => name !== 'command' && name !== 'run');
  return keyword === 'properties' ? widenProperties(value as Fields) : value;
}

function widenProperties(properties: Fields): Fields {
  // An entry in the `files` of a service may name a `source` from which its content is read.
  const isFileOfService = 'target' in properties && 'content' in properties;
  if (isFileOfService) return { source: { type: 'string' }, ...properties };

  const widened = mapFields(properties, (schema, name) =>
    COMMAND_FIELDS.includes(name) ? { anyOf: [schema, COMMAND_SCHEMA] } : schema,
  ) as Fields;
  const send = 'archive' in properties && { send: SEND_SCHEMA };
  const isTask = 'run' in properties;
  if (isTask) return { ...HANDLER_FIELDS, ...send, ...widened };

  // The `run` of a container has a `type`, and keeps its `command`.
  const takesRun = 'command' in properties && !('type' in properties);
  return takesRun ? { run: COMMAND_SCHEMA, ...widened } : { ...send, ...widened };
}
