import type { Assignment } from '../../protocol/schemas/workers.ts';

/** The task's W3C trace context, in the environment variables that OpenTelemetry specifies. */
export function toTraceVariables({ headers = {} }: Assignment): Record<string, string> {
  const variables: Record<string, string> = {};
  for (const name of ['traceparent', 'tracestate', 'baggage']) {
    const value = headers[name];
    if (value !== undefined) variables[name.toUpperCase()] = value;
  }
  return variables;
}
