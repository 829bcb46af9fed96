import { type Static, Type } from 'typebox';
import { APPLICATION_PATTERN } from '../../model/application.ts';
import { APPLICATION_SECRET_PATTERN, MAX_SECRET_NAMES } from '../../model/secret.ts';
import { Closed, closed, Nullable } from './common.ts';

export const ApplicationName = Type.String({ pattern: APPLICATION_PATTERN });
export const ApplicationSecretName = Type.String({ pattern: APPLICATION_SECRET_PATTERN });

export const SecretViewSchema = Type.Object({
  application: Type.String(),
  name: Type.String(),
  version: Type.Integer({
    description: 'The current version, which new tasks and new versions of services will get',
  }),
  previousVersion: Nullable(
    Type.Integer({ description: 'The version that was in use before the current version' }),
  ),
  storedVersions: Type.Array(Type.Integer(), {
    description:
      'The versions whose values are still stored. The list is empty after a restore without the recovery key',
  }),
  updatedAt: Type.Number({
    description: 'When the secret was last changed, in milliseconds since 1970',
  }),
  usedBy: Type.Array(Type.String(), {
    description: 'What uses the secret. A secret cannot be removed while it is in use',
  }),
  outdatedServices: Type.Array(Type.String(), {
    description:
      'The services that use a different version of the secret, and will keep doing so until you apply or restart them',
  }),
});
/**
 * A secret of an application. No response has its value.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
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
      description:
        'The values by name. Each value is a text of at most 64 KiB that contains no NUL character',
    }),
  ),
});

export const SetSecretsResultSchema = Type.Object({
  ...SecretsResponseSchema.properties,
  changed: Type.Array(Type.String(), {
    description: 'The names of the secrets that are new or have a new value',
  }),
  warnings: Type.Array(
    Type.Object({ code: Type.Enum(['secretsNotBackedUp']), text: Type.String() }),
  ),
});
/**
 * The secrets that were set, and which of them have changed.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type SetSecretsResult = Static<typeof SetSecretsResultSchema>;

export const RevertSecretBodySchema = Closed({
  version: Type.Integer({
    minimum: 1,
    maximum: Number.MAX_SAFE_INTEGER,
    description:
      "The version to restore, which must be in the secret's `storedVersions`. Usually you want its `previousVersion`",
  }),
});
