import { Type } from 'typebox';
import { ALERT_KINDS, type AlertCode } from '../../model/alert-kinds.ts';
import { Nullable } from './common.ts';

export const AlertSchema = Type.Object({
  code: Type.Unsafe<AlertCode>(Type.Enum(Object.keys(ALERT_KINDS))),
  subject: Nullable(
    Type.String({
      description: 'What the alert is about. An alert is identified by its `code` and its subject',
    }),
  ),
  level: Type.Enum(['bad', 'warn']),
  text: Type.String(),
  about: Nullable(
    Type.String({
      description:
        'The address of the dashboard page that has the details, without the leading slash',
    }),
  ),
});

export const AlertsSchema = Type.Array(AlertSchema, {
  description: "The problems that need somebody's attention, with the worst first",
});

export const AlertsResponseSchema = Type.Object({ alerts: AlertsSchema });
