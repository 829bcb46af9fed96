import { Type } from 'typebox';
import { ALERT_KINDS, type AlertCode } from '../../model/alert-kinds.js';
import { Nullable } from './common.js';

export const AlertSchema = Type.Object({
  code: Type.Unsafe<AlertCode>(Type.Enum(Object.keys(ALERT_KINDS))),
  subject: Nullable(
    Type.String({ description: 'What is affected. With `code`, it identifies the alert' }),
  ),
  level: Type.Enum(['bad', 'warn']),
  text: Type.String(),
  about: Nullable(
    Type.String({
      description: 'The page of the dashboard with details: its address without the first slash',
    }),
  ),
});

export const AlertsSchema = Type.Array(AlertSchema, {
  description: 'Problems that need a person, worst first',
});

export const AlertsResponseSchema = Type.Object({ alerts: AlertsSchema });
