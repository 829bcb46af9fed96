import { type Static, Type } from 'typebox';
import { APPLICATION_PATTERN } from '../../model/application.js';
import { APPLICATION_SECRET_PATTERN, MAX_SECRET_NAMES } from '../../model/secret.js';
import { Closed, closed, Nullable } from './common.js';

export const ApplicationName = Type.String({ pattern: APPLICATION_PATTERN });
export const ApplicationSecretName = Type.String({ pattern: APPLICATION_SECRET_PATTERN });

export const SecretViewSchema = Type.Object({
  application: Type.String(),
  name: Type.String(),
  version: Type.Integer({ description: 'The version that new work gets' }),
  previousVersion: Nullable(Type.Integer({ description: 'The version that was current before' })),
  storedVersions: Type.Array(Type.Integer(), {
    description: 'Those whose values are kept. Empty after a restore without the recovery key',
  }),
  updatedAt: Type.Number({ description: 'Milliseconds since 1970' }),
  usedBy: Type.Array(Type.String(), { description: 'What keeps it from being removed' }),
  outdatedServices: Type.Array(Type.String(), {
    description: 'The services that have another version until their next apply or restart',
  }),
});
/** A secret of an application. No response has its value. */
export type SecretView = Static<typeof SecretViewSchema>;

export const SecretsResponseSchema = Type.Object({
  secrets: Type.Array(SecretViewSchema),
  revision: Type.Integer(),
});

export const SetSecretsBodySchema = Closed({
  application: ApplicationName,
  values: Type.Unsafe<Readonly<Record<string, string>>>(
    Type.Record(ApplicationSecretName, Type.String(), {
      ...closed,
      maxProperties: MAX_SECRET_NAMES,
      writeOnly: true,
      description: 'By name. Each is a text of at most 64 KiB, without NUL',
    }),
  ),
});

export const SetSecretsResultSchema = Type.Object({
  ...SecretsResponseSchema.properties,
  changed: Type.Array(Type.String(), { description: 'The names that had another value, or none' }),
  warnings: Type.Array(
    Type.Object({ code: Type.Enum(['secretsNotBackedUp']), text: Type.String() }),
  ),
});
/** The secrets that were set, and which of them have changed. */
export type SetSecretsResult = Static<typeof SetSecretsResultSchema>;

export const RevertSecretBodySchema = Closed({
  version: Type.Integer({
    minimum: 1,
    maximum: Number.MAX_SAFE_INTEGER,
    description: 'One of its storedVersions, usually its previousVersion',
  }),
});
